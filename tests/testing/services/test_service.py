"""The processes, variables, output and failures of a program of `run`."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import suppress
from urllib.request import urlopen

import psutil
import pytest

from blumfeld.node.ports import free_port
from blumfeld.testing import Cluster, Kafka, ServiceFailed
from blumfeld.testing.services.output import MAX_BYTES
from tests.helpers.waiting import wait_until

pytestmark = pytest.mark.slow

FAILING = ["sh", "-c", "echo out; echo oops >&2; exit 3"]
FAILURE = "exited with code 3. Its last lines:\n  out\n  oops"


def output_of(runner, command, **arguments):
    service = runner.run(command, **arguments)
    assert service.wait() == 0, service.output
    return service.output


def printed_pid(service):
    wait_until(lambda: service.output.endswith("\n"))
    return int(service.output)


def has_exited(pid):
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() == psutil.STATUS_ZOMBIE
    return True


def start_failed(kafka):
    service = kafka.run(FAILING)
    wait_until(lambda: "exited" in repr(service))
    return service


def test_python_and_its_scripts_need_no_activated_environment(blumfeld, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", os.defpath)
    monkeypatch.setenv("REMOVED", "1")
    code = "import os, sys; print(sys.prefix, os.getcwd(), os.getenv('N'), os.getenv('REMOVED'))"
    found = output_of(blumfeld, ["python", "-c", code], cwd=tmp_path, env={"N": 1, "REMOVED": None})
    assert found == f"{sys.prefix} {tmp_path} 1 None\n"
    assert output_of(blumfeld, "blumfeld --version").startswith("blumfeld")


def test_a_missing_program_is_named(blumfeld):
    with pytest.raises(FileNotFoundError, match=r"cannot start `no-such --flag`: No such file.* in PATH"):
        blumfeld.run("no-such --flag")


@pytest.mark.full
def test_the_variables_are_those_of_blumfeld_run():
    dump = [sys.executable, "-c", "import json, os; print(json.dumps(dict(os.environ)))"]
    run = [sys.executable, "-m", "blumfeld", "run", "--user", "ana:secret", "--registry", "--", *dump]
    # Without `env`, the child also inherits LINES and COLUMNS, which readline sets outside `os.environ`.
    expected = json.loads(subprocess.check_output(run, env=os.environ))
    with Cluster(user="ana:secret", registry=True) as cluster:
        found = json.loads(output_of(cluster, dump))
        assert expected.keys() <= found.keys()
        assert found["SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO"] == cluster.registry.user_info
        cluster.kafka.topic("orders")
        assert "orders" in output_of(
            cluster, ["sh", "-c", "kafka-topics --list --bootstrap-server $KAFKA_BOOTSTRAP_SERVERS"]
        )


def test_output_is_unbuffered_bounded_and_need_not_be_text(blumfeld):
    code = (
        f"import os, time; print('x' * {3 * MAX_BYTES}); os.write(1, b'\\xff'); print('end', end=''); time.sleep(100)"
    )
    service = blumfeld.run(["python", "-c", code])
    blumfeld.wait_until(lambda: service.output.endswith("x\n\ufffdend"))
    assert len(service.output) == MAX_BYTES


def test_stop_kills_a_program_that_ignores_sigterm_with_its_descendants(blumfeld):
    child = "import subprocess; print(subprocess.Popen(['sleep', '100'], start_new_session=True).pid)"
    service = blumfeld.run(["sh", "-c", 'trap "" TERM; python -c "$0"; exec sleep 100', child])
    pid = printed_pid(service)
    assert service.stop(timeout=0.1) == -9
    assert has_exited(pid)
    blumfeld.wait_until(lambda: True)


def test_an_exit_with_code_0_is_no_failure_and_ends_the_descendants(blumfeld):
    pid = printed_pid(blumfeld.run(["sh", "-c", "sleep 100 & echo $!"]))
    blumfeld.wait_until(lambda: has_exited(pid))


def test_wait_leaves_the_program_running_after_its_timeout(blumfeld):
    service = blumfeld.run(["sh", "-c", "echo $$; exec sleep 100"])
    with pytest.raises(TimeoutError, match=r"Timed out after 0.05 s waiting until `sh .*` exits"):
        service.wait(0.05)
    with pytest.raises(RuntimeError, match="is still running"):
        service.start()
    os.kill(printed_pid(service), 9)
    with pytest.raises(ServiceFailed, match=r"was ended by SIGKILL \(exit code -9\)"):
        blumfeld.wait_until(lambda: False, timeout=100)


def test_a_failure_fails_every_wait_and_assertion_of_every_client(blumfeld):
    blumfeld.produce("a", "x")
    service = start_failed(blumfeld)
    service.stop()  # too late to make the exit expected
    with blumfeld.with_timeout(timeout_s=100) as copy, Kafka(blumfeld.bootstrap_servers) as own:
        for kafka in (blumfeld, blumfeld.cluster.kafka, copy, own):
            for timeout in (0, 100):
                for name, *arguments in [
                    ("assert_produced", "a", "x"),
                    ("assert_not_produced", "a", "y"),
                    ("assert_committed", "group", "a"),
                    ("assert_consumed", "group", "a"),
                    ("assert_consumed", "group", "missing"),
                    ("wait_for_assignment", "group"),
                    ("wait_until_consumed", "group", "a"),
                    ("wait_until", lambda: True),
                    ("consume", "a"),
                ]:
                    with pytest.raises(ServiceFailed, match=FAILURE):
                        getattr(kafka, name)(*arguments, timeout=timeout)
    assert service.wait() == 3
    blumfeld.assert_produced("a", "x")


def test_a_failure_outlasts_its_block_until_it_is_reported(blumfeld):
    with start_failed(blumfeld):
        pass
    with pytest.raises(ServiceFailed, match=FAILURE):
        blumfeld.wait_until(lambda: True)
    blumfeld.wait_until(lambda: True)


def test_a_start_waits_for_its_port_which_must_be_free(blumfeld, tmp_path):
    port = free_port("127.0.0.1")
    service = blumfeld.run(f"python -m http.server --bind 127.0.0.1 {port}", port=port, cwd=tmp_path)
    urlopen(f"http://127.0.0.1:{port}").close()
    with pytest.raises(RuntimeError, match="accepts connections before the program has started"):
        blumfeld.run("true", port=port)
    service.kill()
    with pytest.raises(TimeoutError, match=f"listens on port {port}: .*timeout="):
        blumfeld.run("sleep 100", port=port, timeout=0)
    service.start()
    urlopen(f"http://127.0.0.1:{port}").close()


def test_aio_runs_a_program(blumfeld):
    service = asyncio.run(blumfeld.aio.run(["sh", "-c", "echo $KAFKA_BOOTSTRAP_SERVERS"]))
    assert (service.wait(), service.output) == (0, f"{blumfeld.bootstrap_servers}\n")


def test_a_cluster_stops_its_programs():
    with Cluster() as cluster:
        pid = printed_pid(cluster.run(["sh", "-c", "echo $$; exec sleep 100"]))
    assert has_exited(pid)


@pytest.mark.parametrize(
    ("option", "end"), [("start_new_session=True", "pass"), ("start_new_session=False", "os.kill(os.getpid(), 9)")]
)
def test_no_process_outlives_the_tests(blumfeld, option, end, tmp_path):
    program = f"import subprocess; child = subprocess.Popen(['sleep', '100'], {option}); print(child.pid); child.wait()"
    tests = (
        f"import os, blumfeld.testing; kafka = blumfeld.testing.Kafka({blumfeld.bootstrap_servers!r})\n"
        f"service = kafka.run(['python', '-c', {program!r}])\n"
        f"kafka.wait_until(lambda: '\\n' in service.output); print(service.output, flush=True); {end}"
    )
    done = subprocess.run([sys.executable, "-c", tests], stdout=subprocess.PIPE, env={**os.environ, "TMPDIR": tmp_path})
    wait_until(lambda: has_exited(int(done.stdout)))
