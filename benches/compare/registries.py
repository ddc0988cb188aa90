"""Runs agents of chitchat or Consul, and registers web servers with them, for `discovery.py`."""

import base64
import json
import os
import subprocess
from abc import ABC, abstractmethod
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import programs
from idle_agents import wait_for

Process = subprocess.Popen[bytes]


def address(host: int) -> str:
    return f"127.0.0.{10 + host}"


def check_url(host: int) -> str:
    return f"http://{address(host)}:8080/"


class Registry(ABC):
    """A cluster with the default settings and encrypted gossip.

    It checks servers every second, with a timeout of 5 s.
    """

    def __init__(self, cleanup: ExitStack) -> None:
        self.cleanup = cleanup
        self.agents: dict[int, Process] = {}
        self.secret = base64.b64encode(os.urandom(32)).decode()

    def spawn(self, command: list[str], output: Path = Path(os.devnull)) -> Process:
        environment = os.environ | {
            "CHITCHAT_SECRET": self.secret,
            "XDG_STATE_HOME": os.getcwd(),
            # The handler prints a time with a decimal point.
            "LC_ALL": "C",
        }
        with output.open("wb") as file:
            process = subprocess.Popen(
                command, env=environment, stdout=file, stderr=subprocess.DEVNULL
            )
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)
        return process

    @abstractmethod
    def start_agents(self, hosts: list[int]) -> None:
        """Returns once they have joined."""

    @abstractmethod
    def serve(self, host: int, command: list[str], output: Path) -> Process:
        """Starts a server, and registers it."""

    @abstractmethod
    def stop(self, host: int, server: Process) -> None:
        """Stops a server as a deploy would."""

    @abstractmethod
    def follow(self, host: int, handler: list[str]) -> None:
        """Runs the handler whenever the list of healthy servers changes."""

    @abstractmethod
    def servers_in(self, document: Any) -> set[str]:
        """Returns the addresses in the handler's input."""


class Chitchat(Registry):
    def command(self, host: int, subcommand: str) -> list[str]:
        return [programs.agent(), subcommand, "--socket", f"{host}.sock"]

    def start_agents(self, hosts: list[int]) -> None:
        for host in hosts:
            flags = (
                f"--config /dev/null --cluster bench --node n{host} --admin-socket {host}.sock "
                f"--listen {address(host)}:7280 --seeds {address(hosts[-1])}:7280"
            )
            self.agents[host] = self.spawn([programs.agent(), "agent", *flags.split()])

        def is_ready(host: int) -> bool:
            return subprocess.run(self.command(host, "ready"), capture_output=True).returncode == 0

        wait_for(lambda: all(map(is_ready, hosts)), "all agents are ready", pause=0.2)

    def serve(self, host: int, command: list[str], output: Path) -> Process:
        hold = [*self.command(host, "hold"), "service/web", address(host)]
        return self.spawn([*hold, "--check", check_url(host), "--", *command], output)

    def stop(self, host: int, server: Process) -> None:
        server.terminate()

    def follow(self, host: int, handler: list[str]) -> None:
        self.spawn([*self.command(host, "values"), "service/web", "--exec", *handler])

    def servers_in(self, document: Any) -> set[str]:
        return {entry["value"] for entry in document["values"]}


class Consul(Registry):
    """Has a single Consul server, on a host of its own."""

    def request(self, host: int, method: str, path: str, body: object = None) -> bool:
        connection = HTTPConnection(address(host), 8500, timeout=30)
        try:
            connection.request(method, f"/v1/{path}", json.dumps(body) if body else None)
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def start_agents(self, hosts: list[int]) -> None:
        leader = max(hosts) + 1
        for host in [leader, *hosts]:
            role = "-server -bootstrap" if host == leader else f"-retry-join {address(leader)}"
            flags = (
                f"-node n{host} -data-dir consul-{host} -bind {address(host)} {role} "
                f"-client {address(host)} -encrypt {self.secret} -hcl disable_update_check=true "
                "-retry-interval 1s -disable-host-node-id"
            )
            self.agents[host] = self.spawn([programs.consul(), "agent", *flags.split()])

        def is_ready(host: int) -> bool:
            return self.request(host, "GET", "catalog/nodes")

        wait_for(lambda: all(map(is_ready, hosts)), "all agents are ready", pause=0.2)

    def serve(self, host: int, command: list[str], output: Path) -> Process:
        server = self.spawn(command, output)
        check = {"HTTP": check_url(host), "Interval": "1s", "Timeout": "5s"}
        self.request(host, "PUT", "agent/service/register", {"Name": "web", "Check": check})
        return server

    def stop(self, host: int, server: Process) -> None:
        self.request(host, "PUT", "agent/service/deregister/web")
        server.terminate()

    def follow(self, host: int, handler: list[str]) -> None:
        flags = f"-http-addr {address(host)}:8500 -type service -service web -passingonly=true"
        self.spawn([programs.consul(), "watch", *flags.split(), "-shell=false", *handler])

    def servers_in(self, document: Any) -> set[str]:
        return {entry["Node"]["Address"] for entry in document}
