"""Tests of the main features on any platform. They import only the installed package and its clients."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest
from confluent_kafka import Producer
from freezegun import freeze_time

import blumfeld
from blumfeld.client.errors import RequestFailed
from blumfeld.env.disk import RealDisk
from blumfeld.testing import Cluster

BLUMFELD = [sys.executable, "-m", "blumfeld"]
TIMEOUT_S = 90
FREQUENT_CLEANUP = {
    "log.retention.check.interval.ms": 100,
    "log.cleaner.backoff.ms": 100,
    "log.segment.delete.delay.ms": 100,
}


def wait_until(condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)
    return result


def run(*arguments, **options):
    done = subprocess.run([*BLUMFELD, *arguments], capture_output=True, text=True, timeout=TIMEOUT_S, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextmanager
def up(directory, *arguments):
    """Run `blumfeld up`, yield its ready file's content, and check that it stops cleanly."""
    ready, log = directory / "ready.json", directory / "up.log"
    command = [*BLUMFELD, "up", "--port", "0", "--ready-file", str(ready), "--stop-with-stdin", *arguments]
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output)
    try:
        wait_until(lambda: ready.exists() or process.poll() is not None)
        yield json.loads(ready.read_text())
        process.stdin.close()
        assert process.wait(TIMEOUT_S) == 0
        assert not ready.exists()
        assert not re.search("Traceback|Windows drive", log.read_text(errors="replace"))
    finally:
        process.stdin.close()
        process.kill()
        process.wait()
        print(log.read_text(errors="replace"))


@contextmanager
def open_file_limit(minimum):
    """Raise this process's soft limit on open files for a while. The brokers of other tests inherit the original."""
    if sys.platform == "win32":
        yield
        return
    import resource

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != resource.RLIM_INFINITY and soft < minimum:
        resource.setrlimit(resource.RLIMIT_NOFILE, (minimum, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def values(kafka, topic):
    return [record.value for record in kafka.consume(topic)]


def test_the_installed_package_is_tested():
    assert "site-packages" in blumfeld.__file__


def test_the_fixture_example_of_the_readme(kafka, tmp_path, monkeypatch):
    readme = Path(__file__).with_name("README.md").read_text("utf-8")
    files = dict(re.findall(r"```python\n# (\w+\.py)\n(.*?)```", readme, re.DOTALL))
    (tmp_path / "kitchen.py").write_text(files["kitchen.py"])
    monkeypatch.chdir(tmp_path)
    names = {}
    exec(files["test_kitchen.py"], names)
    names["test_an_order_is_served"](kafka)


def test_a_pipe_from_consume_to_produce_changes_no_value(kafka):
    kafka.produce("original", "Müller 5 € 上海")
    servers = ("-b", kafka.bootstrap_servers)
    printed = run("consume", "original", "--from-start", *servers, encoding="utf-8")
    run("produce", "copy", *servers, input=printed, encoding="utf-8")
    assert values(kafka, "copy") == values(kafka, "original")


def test_a_group_prints_each_record_once_into_pipes(kafka):
    lines = [f"{number:04} {'x' * 200}\n" for number in range(1000)]
    lines[300] = f"{'long' * 50_000}\n"  # more than a pipe holds
    topic, servers = kafka.topic("lines", partitions=1), ("-b", kafka.bootstrap_servers)
    run("produce", topic, *servers, input="".join(lines))
    consume = ("consume", topic, "--group", "readers", "--from-start", *servers)
    assert run(*consume, "-n", "600") == "".join(lines[:600])
    assert run(*consume, "-n", "400") == "".join(lines[600:])


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no background clusters")
def test_a_background_cluster_is_found_and_stopped(tmp_path, monkeypatch):
    for name in ("XDG_STATE_HOME", "XDG_RUNTIME_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    data, ready_file = ("--data", str(tmp_path / "data")), tmp_path / "ready.json"
    run("up", "-d", "--port", "0", "--ready-file", str(ready_file), *data)
    ready = json.loads(ready_file.read_text())
    try:
        run("produce", "greetings", "-b", ready["bootstrap_servers"], input="hello\n")
        assert ready["bootstrap_servers"] in run("status", *data)
        assert ready["bootstrap_servers"] in run("logs", *data)
        run("down", *data)
    except BaseException:
        os.kill(ready["pid"], signal.SIGKILL)
        raise
    assert list(tmp_path.rglob(".kafka_cleanshutdown"))
    assert "No cluster is running" in run("status", *data)


@pytest.mark.skipif(sys.platform != "win32", reason="other systems have background clusters")
@pytest.mark.parametrize("command", ["up -d --port 0", "status", "logs", "down"])
def test_windows_refuses_the_commands_for_background_clusters(command):
    done = subprocess.run([*BLUMFELD, *command.split()], capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode != 0
    assert re.search("Error: .*Windows", done.stderr), done.stderr


def test_the_commands_of_the_readme_and_the_console(tmp_path):
    (tmp_path / "lines").write_bytes(b"from a file\n")
    with up(tmp_path, "--console", "0", "--data", str(tmp_path / "données")) as ready:
        servers = ("-b", ready["bootstrap_servers"])
        run("produce", "greetings", *servers, input="hello\n")
        with (tmp_path / "lines").open() as file:
            run("produce", "greetings", *servers, stdin=file)
        assert run("consume", "greetings", "--from-start", "-n", "2", *servers) == "hello\nfrom a file\n"
        with build_opener(ProxyHandler({})).open(f"{ready['console']}/topics", timeout=TIMEOUT_S) as page:
            assert b"greetings" in page.read()


def test_run_starts_three_brokers_and_stops_them(tmp_path):
    script = "import os, sys; print(os.environ['KAFKA_BOOTSTRAP_SERVERS']); sys.exit(7)"
    command = [*BLUMFELD, "run", "--brokers", "3", "--data", str(tmp_path), "--port", "0", "--", sys.executable]
    done = subprocess.run([*command, "-c", script], capture_output=True, text=True, timeout=TIMEOUT_S)
    assert (done.returncode, done.stdout.count("127.0.0.1:")) == (7, 3), done.stderr
    assert len(list(tmp_path.glob("*/.kafka_cleanshutdown"))) == 3


def test_three_brokers_survive_a_kill_and_a_pause():
    with Cluster(brokers=3, timeout_s=TIMEOUT_S) as cluster:
        kafka = cluster.kafka
        topic = kafka.topic("orders")
        kafka.produce(topic, "before")
        leader = cluster.brokers[kafka.leaders(topic)[0]]
        leader.kill()
        kafka.produce(topic, "after")
        leader.restart()
        kafka.wait_until(lambda: len(kafka.isr(topic)) == 3)
        assert values(kafka, topic) == [b"before", b"after"]
        leader.pause()
        leader.pause()
        time.sleep(0.1)  # signals are delivered asynchronously
        with socket.create_connection((leader.host, leader.port), 0.3) as connection:
            connection.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))  # ApiVersions
            with pytest.raises(TimeoutError):
                connection.recv(1)
            leader.resume()
            connection.settimeout(TIMEOUT_S)
            assert connection.recv(1)


def test_retention_compaction_and_deletion_survive_restarts(tmp_path):
    with Cluster(data=tmp_path, config=FREQUENT_CLEANUP, timeout_s=TIMEOUT_S) as cluster:
        kafka = cluster.kafka
        expiring = kafka.topic("expiring", config={"segment.bytes": 1 << 20, "retention.bytes": 1})
        compact = {"segment.bytes": 1 << 20, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
        compacted = kafka.topic("compacted", config=compact)
        for number in range(6):
            for topic in (expiring, compacted):
                kafka.produce(topic, bytes([number]) * 600_000, key="key")
        kafka.wait_until(lambda: len(values(kafka, compacted)) == 2)
        kafka.wait_until(lambda: len(list(tmp_path.rglob("expiring-0/*.log*"))) == 1)
        unusual = [kafka.topic("aux.events"), kafka.topic("x" * 249)]  # a device name and a long path on Windows
        for topic in unusual:
            kafka.produce(topic, "kept")
        cluster.snapshot()
        kafka.produce(compacted, "discarded", key="other")
        cluster.restore()
        kafka.delete_topic(expiring)
        kafka.wait_until(lambda: not [name for _, names, _ in os.walk(tmp_path) for name in names if expiring in name])
        for stop in (cluster.kill, cluster.broker.stop):
            stop()
            cluster.start()
            assert [value[0] for value in values(kafka, compacted)] == [4, 5]
            assert [values(kafka, topic) for topic in unusual] == [[b"kept"]] * 2
        assert cluster.broker.stop() == 0
        assert not re.search("ERROR|Traceback", cluster.logs)


def test_a_directory_is_removed_after_another_handle_to_it_closes(tmp_path):
    (tmp_path / "log").mkdir()
    (tmp_path / "log" / "segment").touch()
    with os.scandir(tmp_path / "log") as listing:  # Windows cannot remove a directory while it is being listed.
        closing = threading.Timer(0.2, listing.close)
        closing.start()
        RealDisk().remove_tree(str(tmp_path / "log"))
        closing.join()
    assert not list(tmp_path.iterdir())


def test_topics_that_differ_only_in_case(tmp_path):
    with Cluster(data=tmp_path / "data", timeout_s=TIMEOUT_S) as cluster:
        kafka = cluster.kafka
        kafka.produce(kafka.topic("t"), "lower")
        if (tmp_path / "DATA").exists():
            with pytest.raises(RequestFailed, match="case-insensitive"):
                kafka.topic("T")
        else:
            kafka.produce(kafka.topic("T"), "upper")
        assert values(kafka, "t") == [b"lower"]


def test_open_files_can_be_renamed_replaced_and_removed(tmp_path):
    disk = RealDisk()
    disk.make_directories(f"{tmp_path}/old")
    files = {name: disk.open(f"{tmp_path}/old/{name}", create=True) for name in "abc"}
    for name, file in files.items():
        file.append(name.encode())
    disk.rename(f"{tmp_path}/old", f"{tmp_path}/new")
    disk.rename(f"{tmp_path}/new/a", f"{tmp_path}/new/b")
    disk.remove(f"{tmp_path}/new/c")
    disk.open(f"{tmp_path}/new/c", create=True, exclusive=True).close()
    for name, file in files.items():
        file.append(b"!")
        file.sync()
        assert file.read_at(0, 9) == f"{name}!".encode()
        file.close()
    assert {name: disk.read_file(f"{tmp_path}/new/{name}") for name in disk.list(f"{tmp_path}/new")} == {
        "b": b"a!",
        "c": b"",
    }


def test_a_broker_serves_more_connections_than_one_select_call_accepts(kafka):
    host, port = kafka.bootstrap_servers.split(":")
    with open_file_limit(1024), ExitStack() as stack:
        connections = []
        for _ in range(600):
            connections.append(stack.enter_context(socket.create_connection((host, int(port)), TIMEOUT_S)))
            connections[-1].sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))  # ApiVersions
            assert connections[-1].recv(1)


def test_tls_and_oauth_with_frozen_time_and_a_proxy(monkeypatch):
    proxied = []
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        threading.Thread(target=lambda: _record_connection(proxy, proxied), daemon=True).start()
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.setenv(name, "")
        for name in ("http_proxy", "HTTP_PROXY"):
            monkeypatch.setenv(name, f"http://127.0.0.1:{proxy.getsockname()[1]}")
        with ExitStack() as stack:
            with freeze_time("2020-01-01"):
                cluster = stack.enter_context(Cluster(tls=True, sasl="OAUTHBEARER", timeout_s=TIMEOUT_S))
                topic = cluster.kafka.topic("orders")
                with pytest.raises(TimeoutError):
                    cluster.kafka.wait_until(lambda: False, timeout=0.1)
                with pytest.raises(AssertionError):
                    cluster.kafka.assert_produced(topic, value="missing", timeout=0.1)
            producer = Producer(cluster.clients.confluent)
            producer.produce(topic, b"encrypted")
            assert producer.flush(TIMEOUT_S) == 0
            del producer
            assert values(cluster.kafka, topic) == [b"encrypted"]
        assert not proxied


def _record_connection(listener, connections):
    try:
        connection, address = listener.accept()
    except OSError:
        return
    connections.append(address)
    connection.close()
