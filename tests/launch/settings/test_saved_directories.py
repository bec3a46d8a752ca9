"""A single node does not start empty while the directory that it saved in `--data` lacks its data."""

import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

from blumfeld.cli.main import cli
from blumfeld.env.environment import Env
from blumfeld.launch.settings.planning import StartOptions, saved_plan
from blumfeld.launch.settings.resolution import resolve
from blumfeld.node.formatting import format_directory
from blumfeld.node.plan import PlanError
from blumfeld.storage.directories.checkpoint import RECOVERY_POINTS
from blumfeld.testing import Cluster
from tests.launch.brokers import contents, failed_start_output, running

GUIDE = Path(__file__).parents[3] / "docs" / "guides" / "operations.md"
SAVED = ("log.dirs=DISK",)


@pytest.fixture(autouse=True)
def in_scratch(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def start(data="shop", node_id=None, **options):
    """Choose and format the directories as `up` does, and return the first one with the warnings."""
    resolved = resolve(StartOptions(data=data, port=0, **options), {}, node_id=node_id)
    with saved_plan(resolved.plan, resolved.cluster_directory, None):
        format_directory(resolved.plan, resolved.node_id, resolved.config, Env.real())
    return Path(resolved.config.log_dirs[0]).resolve().relative_to(Path.cwd()).as_posix(), resolved.saved.warnings


STARTS = {
    "saved": start,
    "repeated": lambda: start(settings=SAVED),
    "extended": lambda: start(settings=("log.dirs=./DISK/,second",)),
    "node": lambda: start(node_id=1),
    "grow": lambda: start(brokers=3, grow=True),
    "Cluster": lambda: Cluster(data="shop"),
}
REPLACEMENTS = {
    "absent": lambda: None,
    "mount point": lambda: Path("DISK").mkdir(),
    "another cluster": lambda: start("other", settings=SAVED),
}


@pytest.mark.quick_sample(one_in=10)
@pytest.mark.parametrize("how", STARTS)
@pytest.mark.parametrize("replacement", REPLACEMENTS)
def test_a_start_without_the_disk_is_refused_until_it_returns(tmp_path, how, replacement):
    start(settings=SAVED)
    shutil.move("DISK", "away")
    REPLACEMENTS[replacement]()
    before = contents(tmp_path)
    with pytest.raises(ValueError, match=r"DISK, the saved log\.dirs of .*--set log\.dirs=PATH.*--unset log\.dirs"):
        STARTS[how]()
    assert contents(tmp_path) == before
    shutil.copytree("away", "DISK", dirs_exist_ok=True)
    assert start() == ("DISK", [])


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(
    ("options", "used"),
    [
        ({"settings": ("log.dirs=moved",)}, "moved"),
        ({"settings": ("log.dirs=DISK/unused",)}, "DISK/unused"),
        ({"unset": ("log.dirs",)}, "shop/1"),
    ],
)
def test_the_advised_options_apply_to_later_starts(options, used):
    start(settings=SAVED)
    shutil.move("DISK", "moved")
    assert start(**options) == start() == (used, [])


@pytest.mark.parametrize("transfer", [shutil.move, shutil.copytree])
def test_data_inside_the_data_directory_is_used_with_a_warning(transfer):
    start(settings=SAVED)
    transfer("DISK", "shop/1")
    used, (warning,) = start()
    assert used == "shop/1"
    assert "--unset log.dirs" in warning
    assert start(unset=("log.dirs",)) == ("shop/1", [])


def test_growing_needs_the_data_inside_the_data_directory():
    start(settings=SAVED)
    with pytest.raises(PlanError, match=r"Move the contents of .*DISK.* to .*shop.1 first"):
        start(brokers=3, grow=True)
    shutil.move("DISK", "shop/1")
    assert start(brokers=3, grow=True) == ("shop/1", [])


def test_a_node_of_a_larger_cluster_starts_on_a_new_disk():
    start(brokers=3)
    shutil.rmtree("shop/1")
    assert start(node_id=1) == ("shop/1", [])


def test_a_first_start_that_could_not_format_the_disk_can_be_repeated():
    plan = resolve(StartOptions(data="shop", port=0, settings=SAVED), {}).plan
    with pytest.raises(PermissionError), saved_plan(plan, "shop", None, OSError):
        raise PermissionError
    assert start(settings=SAVED) == ("DISK", [])


def served(tmp_path, *arguments):
    with running(tmp_path, *arguments) as broker:
        return [record.value for record in broker.kafka.consume("orders")]


def blumfeld(*arguments):
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_a_lost_metadata_directory_is_refused_and_can_be_rebuilt(tmp_path):
    with running(tmp_path, "--data", "shop", "--set", "metadata.log.dir=DISK") as broker:
        broker.kafka.produce(broker.kafka.topic("orders"), "tea")
    shutil.rmtree("DISK")
    before = contents(tmp_path)
    assert "`blumfeld recover quorum`" in failed_start_output("--data", "shop")
    assert contents(tmp_path) == before
    blumfeld("recover", "quorum", "--data", "shop", "--execute")
    assert served(tmp_path, "--data", "shop") == [b"tea"]


@pytest.mark.slow
@pytest.mark.parametrize("is_copy", [False, True], ids=["restore", "beside the original"])
def test_the_documented_backup_is_restored_without_the_live_directory(tmp_path, is_copy):
    with running(tmp_path, "--data", "shop", "--set", f"log.dirs={tmp_path}/DISK") as broker:
        broker.kafka.produce(broker.kafka.topic("orders"), "tea")
    live = contents(tmp_path / "DISK")
    shutil.copytree("shop", "shop-restored")
    back_up, unpack = re.findall(r"`([^`\n]*LOGS\.tar\.gz -C [^`\n]*)`", GUIDE.read_text())
    for command in (back_up, *unpack.split("&&")):
        subprocess.run(shlex.split(command), check=True)
    if is_copy:
        blumfeld("recover", "copy", "--data", "shop-restored", "--execute")
    assert served(tmp_path, "--data", "shop-restored", "--unset", "log.dirs") == [b"tea"]
    assert contents(tmp_path / "DISK") == live


@pytest.mark.parametrize(("lost", "can_recover"), [(["DISK"], True), (["DISK", "second"], False)])
def test_a_recovery_is_advised_only_if_a_log_directory_remains(lost, can_recover):
    start(settings=("log.dirs=DISK,second",))
    shutil.copytree("DISK", "second")  # only a running node formats its other directories
    for directory in lost:
        shutil.rmtree(directory)
    with pytest.raises(PlanError, match="To start empty on purpose") as refusal:
        start()
    assert ("`blumfeld recover quorum`" in str(refusal.value)) == can_recover


def test_a_node_that_has_run_does_not_start_without_its_metadata_directory():
    start(settings=("metadata.log.dir=DISK",))
    Path("shop/1", RECOVERY_POINTS).touch()
    with pytest.raises(PlanError, match=r"the saved metadata\.log\.dir .*`blumfeld recover quorum`"):
        start()
