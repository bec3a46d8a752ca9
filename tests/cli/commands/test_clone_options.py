"""Where `blumfeld clone` puts its copy, and which options of `blumfeld up` it accepts. No cluster is contacted."""

from __future__ import annotations

import errno
import io
import json
import os
import shlex
import signal
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.commands import clone, up
from blumfeld.cli.servers.up_options import UpOptions
from blumfeld.cli.servers.up_plan import load_seed
from blumfeld.launch.seed.seed_file import Seed, read_seed

ACL = "ann --cluster"


@pytest.fixture
def run(tmp_path, monkeypatch):
    """A function that returns the result of the command, and what each target has received."""

    def client_command(function):
        def call(bootstrap, seeds=None, seed=None, **_):
            if seeds is None:
                targets[bootstrap] = seed.acls
            else:
                seeds.append((Seed(acls=[ACL]), None))

        return call

    def start(seed_file, brokers, **_):
        targets[f"{brokers} new brokers"] = json.loads(Path(seed_file).read_text()).get("acls", [])

    def run(line):
        result = CliRunner().invoke(clone.command, shlex.split(line), catch_exceptions=False)
        return result, targets | {path.name: json.loads(path.read_text())["acls"] for path in tmp_path.iterdir()}

    targets = {}
    monkeypatch.setattr(clone, "client_command", client_command)
    monkeypatch.setattr(up.command, "callback", start)
    monkeypatch.chdir(tmp_path)
    return run


@pytest.mark.parametrize(
    ("options", "targets"),
    [
        ("--brokers 2", {"2 new brokers": []}),
        ("--brokers 3 --user ann:a", {"3 new brokers": [ACL]}),
        ("--brokers 3 --oauth", {"3 new brokers": [ACL]}),
        ("--to target.invalid:1", {"target.invalid:1": [ACL]}),
        ("--save file", {"file": [ACL]}),
        ("--save file --to target.invalid:1", {"file": [ACL], "target.invalid:1": [ACL]}),
    ],
)
def test_the_copy_goes_to_each_target_and_has_acls_unless_a_new_cluster_is_open(run, options, targets):
    result, found = run(f"source.invalid:1 {options}")
    assert (result.exit_code, found) == (0, targets), result.output
    assert ("Warning" in result.stderr) == ([] in targets.values())


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("-d", "cannot run in the background"),
        ("--seed file", "No such option"),
        ("--detached-log file", "No such option"),
        ("--save file --brokers 2", "--brokers applies only to a new cluster"),
        ("--to target.invalid:1 --tls", "--tls applies only to a new cluster"),
    ],
)
def test_an_option_of_up_that_cannot_apply_is_refused(run, options, message):
    result, found = run(f"source.invalid:1 {options}")
    assert (result.exit_code, message in result.stderr, found) == (2, True, {}), result.output


@pytest.mark.parametrize("name", ["seed", "seed.json", "seed.yaml", "seed.toml", "SEED.TOML"])
def test_a_saved_copy_is_a_seed_under_any_name(run, name):
    run(f"source.invalid:1 --save {name}")
    assert read_seed(name) == Seed(acls=[ACL])


def test_a_saved_copy_above_the_limit_of_a_seed_causes_a_warning(run, monkeypatch):
    monkeypatch.setattr("blumfeld.launch.seed.seed_file.MAX_FILE_BYTES", 10)
    result, _ = run("source.invalid:1 --save file")
    assert result.exit_code == 0
    assert "--seed cannot load file" in result.stderr


@pytest.fixture(params=[signal.SIGINT, signal.SIGTERM])
def interrupt(request):
    """A function that sends this process a signal, whose handler raises KeyboardInterrupt."""
    previous = signal.signal(request.param, signal.default_int_handler)
    yield lambda *_, **__: signal.raise_signal(request.param)
    signal.signal(request.param, previous)


def test_a_signal_while_the_copy_is_encoded_keeps_the_older_file(run, interrupt, monkeypatch):
    Path("file").write_text('{"acls": ["older"]}')
    monkeypatch.setattr(clone.json, "dump", interrupt)
    result, files = run("source.invalid:1 --save file")
    assert result.exit_code != 0
    assert files == {"file": ["older"]}


def test_a_signal_waits_until_an_opened_file_is_whole(run, interrupt, monkeypatch):
    def open_and_interrupt(path, *arguments, **options):
        Path(path).write_text("")
        interrupt()
        return open(path, *arguments, **options)

    monkeypatch.setattr(clone, "open", open_and_interrupt, raising=False)
    result, files = run("source.invalid:1 --save file")
    assert result.exit_code != 0
    assert files == {"file": [ACL]}


@pytest.fixture
def full_disk(monkeypatch):
    """A disk on which no write can pass a file's 30th byte. Clear the returned list to fail all later writes."""
    later_limits = [30]
    limit = 30

    class File(io.FileIO):
        def write(self, data):
            nonlocal limit
            if super().write(data[: max(limit - self.tell(), 0)]) < len(data):
                limit = sum(later_limits)
                raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(clone, "open", File, raising=False)
    return later_limits


@pytest.mark.parametrize("size", [20, 40, 400])
def test_a_full_disk_keeps_the_older_file(run, full_disk, size):
    older = '{"acls": ["older"]}'.ljust(size)
    Path("file").write_text(older)
    result, _ = run("source.invalid:1 --save file")
    assert result.exit_code == 1
    assert "file: No space left on device. The file is unchanged." in result.stderr
    assert Path("file").read_text() == older


def test_a_full_disk_leaves_no_new_file(run, full_disk):
    result, files = run("source.invalid:1 --save file")
    assert result.exit_code == 1
    assert files == {}


@pytest.mark.skipif(sys.platform == "win32", reason="Windows normalizes a path before it opens the file")
@pytest.mark.parametrize("path", ["file/", "missing/../file"])
def test_a_path_that_cannot_be_opened_removes_no_file(run, path):
    Path("file").write_text('{"acls": ["older"]}')
    result, files = run(f"source.invalid:1 --save {path}")
    assert result.exit_code != 0
    assert files == {"file": ["older"]}


def test_a_file_that_cannot_be_restored_is_reported(run, full_disk):
    Path("file").write_text("older" * 100)
    full_disk.clear()
    assert "The file is damaged" in CliRunner().invoke(clone.command, "source.invalid:1 --save file").stderr


@pytest.mark.parametrize("size", [0, 1, 400])
def test_a_saved_copy_replaces_a_file_of_any_size(run, size):
    Path("file").write_text("x" * size)
    assert run("source.invalid:1 --save file")[1] == {"file": [ACL]}


@pytest.mark.skipif(sys.platform == "win32", reason="needs links and modes")
def test_a_saved_file_keeps_its_links_and_its_mode(run):
    Path("file").touch(0o600)
    Path("file").write_text("older")
    os.link("file", "hard")
    os.symlink("file", "soft")
    _, files = run("source.invalid:1 --save soft")
    assert files == {"file": [ACL], "hard": [ACL], "soft": [ACL]}
    assert Path("file").stat().st_mode & 0o777 == 0o600


@pytest.mark.skipif(sys.platform == "win32", reason="needs a named pipe")
def test_a_signal_ends_the_wait_for_the_reader_of_a_pipe(run, interrupt, monkeypatch):
    def wait_for_reader(*_):
        interrupt()
        opened.append("pipe")
        return io.BytesIO()

    opened = []
    os.mkfifo("pipe")
    monkeypatch.setattr(clone, "open", wait_for_reader, raising=False)
    assert CliRunner().invoke(clone.command, "source.invalid:1 --save pipe").exit_code != 0
    assert not opened, "the signal was delayed"


def test_a_new_cluster_does_not_report_the_missing_schemas_again(run, monkeypatch):
    def start(**options):
        _, seed = load_seed(UpOptions(*map(options.get, UpOptions._fields)))
        seeds.append(seed)

    seeds = []
    monkeypatch.setattr(up.command, "callback", start)
    run("source.invalid:1")
    assert seeds[0].has_reported_missing_schemas
