"""`blumfeld crash-test`: the options of the command. `checks/crash/` does the work."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any, Final

import click

from blumfeld.cli.commands import run

if TYPE_CHECKING:
    from blumfeld.checks.crash.check import Check

TIMEOUT_S: Final = 30.0
_EXIT_SIGNALS: Final = [number for number in signal.Signals if number.name in ("SIGINT", "SIGTERM", "SIGHUP")]
_BROKER_OPTIONS: Final = ("port", "seed_file", "registry_at", "settings", "as_version", "users", "sasl", "tls")
_DEPENDENCY_OPTIONS: Final = ("postgres", "http", "http_response", "dependency", "allow_remote", "ignore_table")
_DEFAULT_SETTINGS: Final = ("num.partitions=2", "group.consumer.session.timeout.ms=45000")
"""Output topics get as many partitions as the input. A short session could expire on a busy machine."""


class _CrashTestCommand(click.Command):
    """The click command, which keeps the user's own words for the command that repeats a scenario."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        given = list(args)
        try:
            rest = super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.option_name not in ("--data", "--config"):
                raise
            ctx.fail(f"crash-test never uses your data, so it has no {error.option_name}. Use --seed and --set.")
        words = given[: len(given) - len(ctx.params.get("words") or ())]
        pairs = zip(["", *words], words, strict=False)
        skipped = ("--", "--json", "--scenario", "--report")
        ctx.meta["options"] = [
            w for before, w in pairs if w.partition("=")[0] not in skipped and before not in ("--scenario", "--report")
        ]
        return rest


@click.command("crash-test", cls=_CrashTestCommand, context_settings={"allow_interspersed_args": False})
@click.option(
    "--input",
    "inputs",
    metavar="TOPIC=FILE",
    multiple=True,
    required=True,
    help="Feed the records in FILE to TOPIC; repeatable. FILE has JSON values, or records as consume, kcat "
    "or rpk write them in JSON.",
)
@click.option(
    "--postgres",
    metavar="VAR",
    multiple=True,
    help="Give each run a copy of the PostgreSQL database in the variable VAR, compare its rows, and hold and fail "
    "its requests; repeatable. Also HOST_VAR:PORT_VAR:DATABASE_VAR.",
)
@click.option(
    "--http",
    metavar="VAR",
    multiple=True,
    help="Set VAR to the URL of a built-in endpoint, compare its writes, and hold and fail them; repeatable.",
)
@click.option("--http-response", metavar="BODY", help="The body with which --http answers, instead of {}.")
@click.option(
    "--dependency",
    metavar="VAR",
    multiple=True,
    help="Hold and fail the requests to the server whose address is in VAR; repeatable. Also HOST_VAR:PORT_VAR, or "
    "PORT=HOST:PORT for a service that connects to the first port.",
)
@click.option("--allow-remote", is_flag=True, help="Allow a --postgres or --dependency server on another machine.")
@click.option(
    "--probe",
    metavar="COMMAND",
    help="Shell command that prints the effects outside Kafka, such as database rows, one per line.",
)
@click.option("--reset", metavar="COMMAND", help="Shell command that clears the state outside Kafka before each run.")
@click.option("--exactly-once", is_flag=True, help="Also report duplicated effects.")
@click.option(
    "--ignore-topic",
    metavar="TOPIC",
    multiple=True,
    help="Do not compare this output topic, such as a log; repeatable.",
)
@click.option(
    "--ignore-table",
    metavar="TABLE",
    multiple=True,
    help="Do not compare this table of --postgres, such as one for locks or jobs; repeatable.",
)
@click.option(
    "--ignore-field",
    metavar="[TOPIC:]FIELD",
    multiple=True,
    help="Do not compare this field of the effects, such as value.attempts; repeatable.",
)
@click.option("--scenario", "scenarios", metavar="NAME,…", multiple=True, help="Run only these scenarios; repeatable.")
@click.option(
    "--accept",
    metavar="SCENARIO:KIND",
    multiple=True,
    help="Do not report this kind of finding in this scenario, such as tombstone:stuck; repeatable.",
)
@click.option(
    "--timeout",
    type=click.FloatRange(1, 3600),
    metavar="SECONDS",
    default=TIMEOUT_S,
    show_default=True,
    help="Time that the service may take to start, to make progress, or to exit after SIGTERM.",
)
@click.option("--strict", is_flag=True, help="Exit with 1 if something that applies to the service was not checked.")
@click.option(
    "--report",
    "report_path",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="Keep JUnit XML, the record of each run and the service's logs in DIR.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the report as JSON.")
@click.argument("words", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD…")
def command(
    inputs: Sequence[str],
    probe: str | None,
    reset: str | None,
    exactly_once: bool,
    ignore_topic: Sequence[str],
    ignore_field: Sequence[str],
    scenarios: Sequence[str],
    accept: Sequence[str],
    timeout: float,
    strict: bool,
    report_path: Path | None,
    as_json: bool,
    words: Sequence[str],
    **options: Any,
) -> None:
    """Find where the service CMD loses records or gets stuck, without any test code.

    CMD gets the same variables as under `blumfeld run`, such as $KAFKA_BOOTSTRAP_SERVERS, and is restarted if it exits.
    Two clean runs show its effects: the records that it writes to other topics, its rows in --postgres, its requests to
    --http, and the lines that --probe prints. Each scenario then runs it on a new broker, with one kind of fault. A
    small service takes about a minute.

    A line of FILE looks like {"key": "ana", "value": {"id": "o-1"}}. An input is lost if it is committed without its
    effects, and an effect is wrong if a fault changes its value. The service is stuck if it stops before its effects,
    and no-exit means that it outlives SIGTERM.

    The exit code is 3 if there are findings, 0 if there are none, and 1 if no scenario could be checked or the service
    reached the original database of --postgres.

    \b
    Scenarios:
      hold-output          Hold the output, and kill the service
      kill-before-commit   Kill it before an offset commit is applied
      kill-after-commit    Kill it after an offset commit is applied
      kill-before-txn-end  Kill it before a transaction is committed
      kill-after-txn-end   Kill it after a transaction is committed
      sigterm              Send SIGTERM while work is unfinished
      retry-output         Fail one output record retriably, and kill it
      reject-output        Reject one output record for good
      outage               Refuse connections for two seconds
      second-instance      Let a second instance join and leave
      hold-dependency      Hold a request to a database or API, and kill it
      fail-dependency      Let the database or API fail from a request on
      lose-reply           Apply a request, and drop the reply
      odd-input            tombstone, null-key, no-headers, invalid-json,
                           invalid-utf8, unknown-schema and empty-object

    \b
    Examples:
      blumfeld crash-test --input orders=orders.jsonl -- python billing.py
      blumfeld crash-test --input orders=in.jsonl --postgres DATABASE_URL --http PAYMENTS_URL -- ./billing
      blumfeld crash-test --input orders=in.jsonl --probe 'python rows.py' --reset 'rm -f db' -- npm start
    """
    if os.name != "posix":
        raise click.ClickException("crash-test needs POSIX signals and process groups. On Windows, run it under WSL.")
    from blumfeld.checks.crash import OriginalReached
    from blumfeld.checks.crash.baseline import Service
    from blumfeld.checks.crash.check import Check
    from blumfeld.checks.crash.report_directory import ReportDirectory
    from blumfeld.cli.common.option_values import parse_pair
    from blumfeld.cli.servers import crash_test_setup as setup
    from blumfeld.launch.processes.client_tools import install_client_tools

    selected, accepted = _parse_scenarios(scenarios or (), "--scenario"), _parse_accepted(accept)
    setup.refuse_data_directories(options["settings"])
    try:
        lines = [line for text in inputs for line in setup.read_input_file(*parse_pair(text))]
    except (ValueError, click.BadParameter) as error:
        raise click.BadParameter(str(error).replace("NAME=VALUE", "TOPIC=FILE"), param_hint="--input") from None
    if both := sorted({line.topic for line in lines} & {*ignore_topic}):
        raise click.BadParameter(f"{both[0]} is an input topic; name an output topic", param_hint="--ignore-topic")
    context = click.get_current_context()
    service = Service(words, probe, reset, exactly_once, timeout, ignore_topic, ignore_field)
    dependency_options = {name: options.pop(name) for name in _DEPENDENCY_OPTIONS}
    if any(dependency_options.values()):
        from blumfeld.cli.servers.crash_test_dependencies import with_dependencies

        service = context.with_resource(with_dependencies(service, **dependency_options))
    try:
        directory = ReportDirectory(report_path) if report_path else None
    except OSError as error:
        raise click.BadParameter(f"cannot write {error.filename}: {error.strerror}", param_hint="--report") from None
    for number in _EXIT_SIGNALS:
        signal.signal(number, _exit_once)
    with tempfile.TemporaryDirectory(prefix="blumfeld-") as temp_dir, asyncio.Runner() as runner:
        tools = install_client_tools(os.path.join(temp_dir, "bin"), os.environ)
        if shutil.which(words[0], path=tools["PATH"]) is None:
            raise click.ClickException(f"the command {words[0]!r} was not found or is not executable")
        check = Check(
            service,
            partitions=setup.partition_counts(lines),
            start_broker=partial(setup.start_broker, _up_options(options), temp_dir, tools, runner, set()),
            read_inputs=partial(setup.encode_inputs, lines),
            scenarios=selected,
            accepted=accepted,
            options=["blumfeld", "crash-test", *context.meta["options"]],
            show=partial(_show, err=as_json),
            keep=directory.add_run if directory else lambda label, ended: None,
        )
        report = check.report
        try:
            try:
                check.run()
            finally:
                _check_originals(check)
            code: object = report.exit_code(is_strict=strict)
        except OriginalReached as reached:
            check.show("stopped\n")
            report.keep_only_findings(selected, service.redact(str(reached)))
            code = report.exit_code(is_strict=strict)
        except SystemExit as signalled:
            check.show("interrupted\n")
            report.abandon(selected, "the crash test was interrupted")
            code = signalled.code
    click.echo(json.dumps(report.to_json(), indent=2) if as_json else "\n".join(report.lines()))
    if directory:
        directory.add_report(report, is_strict=strict)
    raise SystemExit(code)


command.params[-1:-1] = [option for option in run.command.params if option.name in _BROKER_OPTIONS]


def _check_originals(check: Check) -> None:
    """Raise `OriginalReached` if an original database has changed or no longer exists."""
    from blumfeld.checks.crash import NotChecked
    from blumfeld.checks.crash.report import CLEAN

    if (dependencies := check.service.dependencies) is not None:
        try:
            dependencies.require_unchanged(is_final=True)
        except NotChecked as reason:
            check.report.add_gap(CLEAN, check.service.redact(str(reason)))


def _show(text: str, *, err: bool) -> None:
    from blumfeld.env.printable import printable

    click.echo(printable(text.removesuffix("\n").expandtabs(4)), nl=text.endswith("\n"), err=err)


def _exit_once(number: int, frame: FrameType | None) -> None:
    """Exit through the code that stops the service, which a second signal must not interrupt."""
    for other in _EXIT_SIGNALS:
        signal.signal(other, lambda *_: None)
    sys.exit(run.SIGNALLED + number)


def _parse_scenarios(texts: Sequence[str], option: str) -> list[str]:
    """Return the named scenarios in the order in which they run, or all of them if none is named."""
    from blumfeld.checks.crash.inputs import ODD_INPUT, ODDITIES
    from blumfeld.checks.crash.scenarios import SCENARIOS

    names = {name.strip() for text in texts for name in text.split(",")}
    if unknown := sorted(names - {*SCENARIOS, ODD_INPUT}):
        known = ", ".join([*SCENARIOS, ODD_INPUT])
        raise click.BadParameter(f"unknown scenario {unknown[0]!r}; choose from {known}", param_hint=option)
    return [name for name in SCENARIOS if not names or name in names or (name in ODDITIES and ODD_INPUT in names)]


def _parse_accepted(texts: Sequence[str]) -> set[tuple[str, str]]:
    from blumfeld.checks.crash.verdict.outcome import KINDS

    accepted: set[tuple[str, str]] = set()
    for text in texts:
        names, _, kind = text.rpartition(":")
        if kind not in KINDS or not names:
            message = f"expected SCENARIO:KIND, got {text!r}; the kinds are {', '.join(KINDS)}"
            raise click.BadParameter(message, param_hint="--accept")
        accepted.update((name, kind) for name in _parse_scenarios([names], "--accept"))
    return accepted | {("empty-object", kind) for name, kind in accepted if name == "invalid-json"}


def _up_options(values: dict[str, Any]) -> list[str]:
    """Return the options for `blumfeld up`, from the parsed values of those that both commands have."""
    options = ["--default-profile", "test", *(f"--set={setting}" for setting in _DEFAULT_SETTINGS)]
    if values["port"] is None:
        options += ["--port", "0", "--free-registry-port"]
    for option in command.params:
        value = values.get(option.name or "")
        for item in value if isinstance(value, tuple) else [value]:
            if item is not None and item is not False:
                options.append(option.opts[0] if item is True else f"{option.opts[0]}={item}")
    return options
