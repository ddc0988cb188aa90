#!/usr/bin/env python3
"""Measures a cluster of idle agents, and then kills one. Prints the figures as JSON.

Usage: idle_agents.py quic|auto|serf NODES SECONDS, in a network namespace of its own.
"""

import base64
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import programs

FIRST_PORT = 7_000
FIRST_RPC_PORT = 8_000
TIMEOUT_SECONDS = 60

# How chitchat and Serf log that a member has joined, and that one has failed.
JOINED = re.compile(r"joined|EventMemberJoin")
FAILED = re.compile(r"marked dead|EventMemberFailed")

Agent = subprocess.Popen[bytes]


def start(subject: str, index: int, secret: str, log: Path) -> Agent:
    address = f"127.0.0.1:{FIRST_PORT + index}"
    seed = f"127.0.0.1:{FIRST_PORT}"
    if subject == "serf":
        program = "serf"
        flags = (
            f"-node n{index} -bind {address} -rpc-addr 127.0.0.1:{FIRST_RPC_PORT + index} "
            f"-encrypt {secret} -retry-join {seed} -retry-interval 1s"
        )
    else:
        program = programs.agent()
        flags = (
            f"--config /dev/null --cluster bench --node n{index} --transport {subject} "
            f"--listen {address} --seeds {seed} --admin-socket n{index}.sock"
        )

    environment = os.environ | {"CHITCHAT_SECRET": secret, "XDG_STATE_HOME": str(log.parent)}
    with log.open("wb") as output:
        command = [program, "agent", *flags.split()]
        return subprocess.Popen(
            command, cwd=log.parent, env=environment, stdout=output, stderr=output
        )


def wait_for(condition: Callable[[], bool], what: str, pause: float = 0.02) -> float:
    """Returns the seconds until the condition holds."""
    started_at = time.monotonic()
    while not condition():
        if time.monotonic() - started_at > TIMEOUT_SECONDS:
            sys.exit(f"timed out waiting until {what}")
        time.sleep(pause)
    return time.monotonic() - started_at


def cpu_ms(agents: list[Agent]) -> float:
    threads = [path for agent in agents for path in Path(f"/proc/{agent.pid}/task").iterdir()]
    return sum(int((path / "schedstat").read_text().split()[0]) for path in threads) / 1e6


def private_mib(agent: Agent) -> float:
    status = Path(f"/proc/{agent.pid}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0]) / 1_024


def loopback_bytes() -> int:
    return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])


def measure(agents: list[Agent], logs: list[Path], seconds: int) -> dict[str, float]:
    def have_joined() -> bool:
        return all(JOINED.search(log.read_text()) for log in logs)

    wait_for(have_joined, "all agents have joined")
    time.sleep(seconds / 2)

    cpu_before, bytes_before = cpu_ms(agents), loopback_bytes()
    time.sleep(seconds)
    figures = {
        "cpu_ms_per_node_s": (cpu_ms(agents) - cpu_before) / len(agents) / seconds,
        "wire_bytes_per_node_s": (loopback_bytes() - bytes_before) / len(agents) / seconds,
        "private_mib": sum(map(private_mib, agents)) / len(agents),
    }

    def have_detected() -> bool:
        return all(FAILED.search(log.read_text()) for log in logs[:-1])

    if any(FAILED.search(log.read_text()) for log in logs):
        sys.exit("a running agent was marked dead")
    agents[-1].kill()
    return figures | {"detection_s": wait_for(have_detected, "all have detected the crash")}


def main() -> None:
    subject, nodes, seconds = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
    secret = base64.b64encode(os.urandom(32)).decode()

    with tempfile.TemporaryDirectory() as directory:
        logs = [Path(directory, f"n{index}.log") for index in range(nodes)]
        agents = [start(subject, index, secret, log) for index, log in enumerate(logs)]
        try:
            figures = measure(agents, logs, seconds)
        finally:
            for agent in agents:
                agent.kill()
                agent.wait()

    print(json.dumps({name: round(figure, 3) for name, figure in figures.items()}))


if __name__ == "__main__":
    main()
