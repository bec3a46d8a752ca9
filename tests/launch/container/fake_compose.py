"""Translates the Compose commands of the containers guide into Bash commands that run local processes.

`python -m tests.launch.container.fake_compose STATE COMMAND...` prints them. The guide's shell evaluates them, so
it owns the processes. STATE is a directory with the image's scripts in `image/`, and a `hosts` file that is mounted at
/etc/hosts. Each service gets its own loopback address. A listener with a published port binds the host's port instead.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.launch.container.dockerfile import compose_services, dockerfile, image_environment


def start_command(service: dict[str, Any], address: str, home: Path) -> str:
    """Return the command that starts a service in the directory `home`."""
    variables = dict(service["environment"])
    if service.get("image") == "blumfeld:latest":
        published = {port.split(":")[-1]: int(port.split(":")[-2]) for port in service["ports"]}
        variables["KAFKA_LISTENERS"] = re.sub(
            r"//:(\d+)",
            lambda port: f"//127.0.0.1:{published[port[1]]}" if port[1] in published else f"//{address}:{port[1]}",
            variables["KAFKA_LISTENERS"],
        )
        paths = {"BLUMFELD_MOUNTED_DATA": home / "data", "BLUMFELD_READY_FILE": home / "ready"}
        variables = {**image_environment(), **paths, **variables}
        command = [str(home.parent / "image/usr/local/bin/container-entrypoint"), *service.get("command", [])]
    else:
        instructions = dict(dockerfile(Path(service["build"])))
        source, target = instructions["COPY"].split()
        shutil.copy(Path(service["build"], source), home / target)
        command = json.loads(instructions["CMD"])
    return shlex.join(["env", "-C", str(home), *(f"{name}={value}" for name, value in variables.items()), *command])


def translate(state: Path, arguments: list[str]) -> Iterator[str]:
    """Yield the Bash commands for one Compose command. The array `pids` holds the running services."""
    (file,) = Path().glob("*compose.y*ml")
    services = compose_services(file, os.environ)
    match arguments:
        case ["up", "-d", "--build"]:
            addresses = {name: f"127.0.1.{number}" for number, name in enumerate(services, 1)}
            hosts = {"localhost": "127.0.0.1", **addresses}
            (state / "hosts").write_text("".join(f"{address} {name}\n" for name, address in hosts.items()))
            yield "declare -gA pids=()"
            for name, service in services.items():
                assert set(service.get("depends_on", [])) <= set(services)
                home = state / f"container-{name}"
                home.mkdir()
                log = shlex.quote(f"{home}.log")
                yield f"{start_command(service, addresses[name], home)} >{log} 2>&1 & pids[{name}]=$!"
        case ["exec", "-T", name, *command] if name in services:
            path = f"PATH={state}/image/usr/bin:{os.environ['PATH']}"
            yield shlex.join(["env", path, f"KAFKA_BOOTSTRAP_SERVERS={name}:9092", "timeout", "90", *command])
        case ["stop", name]:
            yield f"kill ${{pids[{name}]}}; wait ${{pids[{name}]}}; unset 'pids[{name}]'"
        case ["down", "-v"]:  # The data is discarded, so a controlled shutdown would only take time.
            yield "kill -KILL ${pids[@]}; wait"
        case _:
            sys.exit(f"Cannot emulate `docker compose {shlex.join(arguments)}`. Add it to {__file__}.")


if __name__ == "__main__":
    print("\n".join(translate(Path(sys.argv[1]), sys.argv[2:])))
