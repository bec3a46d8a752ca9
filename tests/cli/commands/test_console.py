"""The start of `blumfeld console`. No cluster is contacted."""

import click
from click.testing import CliRunner

from blumfeld.cli.commands import console


def test_the_url_is_printed_only_when_a_signal_stops_the_console_cleanly(monkeypatch):
    async def serve(_, server_socket, stopping):
        server_socket.close()

    monkeypatch.setattr("blumfeld.launch.shutdown_signals.install_shutdown_handlers", lambda *_: click.echo("handlers"))
    monkeypatch.setattr("blumfeld.console.server.serve", serve)
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)
    result = CliRunner().invoke(console.command, ["cluster.invalid:1", "--port", "0"], catch_exceptions=False)
    assert result.stdout.startswith("handlers\nblumfeld console  http://")
