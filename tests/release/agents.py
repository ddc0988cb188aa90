"""Runs agents of any build on the loopback interface, and their commands."""

from __future__ import annotations

import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

CLUSTER = "prod"
# Seconds. Only for checks that hang.
PATIENCE = 120
ENVIRONMENT = {key: value for key, value in os.environ.items() if not key.startswith("CHITCHAT_")}


def until(what: str, holds: Callable[[], bool]) -> None:
    """Waits for a condition."""
    deadline = time.monotonic() + PATIENCE
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.2)


@dataclass
class Agent:
    """A running agent. `started` is what it printed at its start."""

    process: subprocess.Popen[str]
    started: dict[str, Any]

    @property
    def address(self) -> str:
        return str(self.started["listen"][0])


@dataclass
class Cluster:
    """Agents that share a folder for their certificates, sockets and logs."""

    folder: Path
    transport: str
    agents: dict[str, Agent] = field(default_factory=dict)
    processes: list[subprocess.Popen[str]] = field(default_factory=list)

    @property
    def environment(self) -> dict[str, str]:
        """Keeps the agents' default state directories out of the user's home."""
        return ENVIRONMENT | {"XDG_STATE_HOME": str(self.folder)}

    def run(self, binary: Path, *args: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command, which may fail."""
        return subprocess.run(
            [binary, *args],
            input=stdin,
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE,
            check=False,
        )

    def output(self, binary: Path, *args: str, stdin: str = "") -> str:
        """Runs a command, which must succeed."""
        ended = self.run(binary, *args, stdin=stdin)
        if ended.returncode != 0:
            raise RuntimeError(f"{binary} {' '.join(args)}: {ended.stderr}")
        return ended.stdout

    def spawn(
        self, name: str, binary: Path, *args: str, pipe: bool = False
    ) -> subprocess.Popen[str]:
        """Starts a process that ends with the cluster. Without `pipe`, it prints to its log."""
        with (self.folder / f"{name}.log").open("a") as log:
            process = subprocess.Popen(
                [binary, *args],
                cwd=self.folder,
                env=self.environment,
                stdout=subprocess.PIPE if pipe else log,
                stderr=log,
                text=True,
            )
        self.processes.append(process)
        return process

    def issue(self, binary: Path, *names: str) -> None:
        """Creates a CA, and certificates for these nodes."""
        self.output(binary, "cert", "ca", "--cluster", CLUSTER)
        self.output(binary, "cert", "issue", "--cluster", CLUSTER, *names)

    def start(self, binary: Path, name: str, *flags: str, namespace: str = "") -> Agent:
        """Starts an agent whose seeds are all running ones, in a network namespace if given."""
        seeds = [agent.address for agent in self.agents.values()]
        tls = f'[tls]\nca = "ca.pem"\ncert = "{name}/cert.pem"\nkey = "{name}/key.pem"'
        (self.folder / f"{name}.toml").write_text(f"""
            cluster = "{CLUSTER}"
            node = "{name}"
            transport = "{self.transport}"
            listen = ["127.0.0.1:0"]
            seeds = {json.dumps(seeds)}
            {tls if self.transport in ("auto", "quic", "tcp-tls") else "insecure = true"}
            [admin]
            socket = "{name}.sock"
        """)
        args = ["agent", "--json", "--config", f"{name}.toml", *flags]
        if namespace:
            args = ["netns", "exec", namespace, str(binary), *args]
        process = self.spawn(name, Path("ip") if namespace else binary, *args, pipe=True)
        assert process.stdout
        line = process.stdout.readline()
        if not line:
            raise RuntimeError(f"{binary} did not start as {name}")
        self.agents[name] = Agent(process, json.loads(line))
        return self.agents[name]

    def stop(self, name: str) -> None:
        """Makes an agent leave."""
        process = self.agents.pop(name).process
        process.terminate()
        process.communicate(timeout=PATIENCE)
        if process.returncode != 0:
            raise RuntimeError(f"{name} ended with code {process.returncode}")

    def request(self, name: str, path: str, body: object = None) -> Any:
        """Calls a route on an agent's socket, which must succeed. A body makes it a POST."""
        connection = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(PATIENCE)
            connection.sock.connect(str(self.folder / f"{name}.sock"))
            if body is None:
                connection.request("GET", path)
            else:
                connection.request("POST", path, json.dumps(body))
            response = connection.getresponse()
            if response.status != http.client.OK:
                raise RuntimeError(f"{path} of {name}: {response.read().decode()}")
            return json.load(response)

    def live_keys(self, name: str) -> dict[str, dict[str, str]]:
        """The keys of each node that is alive for this agent."""
        members = self.request(name, "/v1/nodes")
        return {n["node_id"]: n["keys"] for n in members["nodes"] if n["status"] == "alive"}


@contextmanager
def temporary_cluster(transport: str = "quic") -> Iterator[Cluster]:
    """A cluster without agents. Prints the ends of all logs after a failure."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder), transport)
        try:
            yield cluster
        except Exception:
            for log in sorted(cluster.folder.glob("*.log")):
                lines = log.read_text().splitlines()[-20:]
                print(f"--- {log.name}", *lines, sep="\n", file=sys.stderr)
            raise
        finally:
            for process in cluster.processes:
                process.kill()
                process.wait()
