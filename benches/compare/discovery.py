#!/usr/bin/env python3
"""Times how soon a reader's list of servers follows what happens to one of them. Prints JSON.

Usage: discovery.py chitchat|consul ROUNDS, in a network namespace of its own.

Each host is an address on loopback. Three run a web server, and a fourth runs the reader.
"""

import json
import os
import random
import signal
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack, chdir
from pathlib import Path

from idle_agents import wait_for
from registries import Chitchat, Consul, Process, Registry, address

SUBJECT, STEADY, READER = 1, (2, 3), 4
WITHOUT_SUBJECT = {address(host) for host in STEADY}
WITH_SUBJECT = WITHOUT_SUBJECT | {address(SUBJECT)}

# It takes a while to start, and then notes its process id and when it began to listen.
SERVER = """
import http.server, os, random, sys, time
time.sleep(0.5 + random.random())
server = http.server.ThreadingHTTPServer((sys.argv[1], 8080), http.server.SimpleHTTPRequestHandler)
print(os.getpid(), time.time(), flush=True)
server.serve_forever()
"""

# It appends the time of its start and its input to a file.
HANDLER = ["bash", "-c", r"""echo "$EPOCHREALTIME $(tr -d '\n')" >>lists"""]


class Server:
    def __init__(self, registry: Registry, host: int) -> None:
        self.notes = Path(f"server-{host}.out")
        command = [sys.executable, "-c", SERVER, address(host)]
        self.process: Process = registry.serve(host, command, self.notes)

        wait_for(lambda: self.notes.read_text().endswith("\n"), "the server listens")
        pid, listens_at = self.notes.read_text().split()
        self.listens_at = float(listens_at)
        # Unlike a process id, this cannot come to mean another process.
        self.handle = os.pidfd_open(int(pid))
        registry.cleanup.callback(self.kill)

    def signal(self, number: int) -> None:
        signal.pidfd_send_signal(self.handle, number)

    def kill(self) -> None:
        if self.process.poll() is None:
            self.signal(signal.SIGKILL)
            self.process.wait()


class Measurement:
    def __init__(self, registry: Registry) -> None:
        self.registry = registry
        self.milliseconds: dict[str, list[float]] = defaultdict(list)

    def lists(self) -> list[tuple[float, set[str]]]:
        """Returns when each run of the handler began, and the servers that it received."""
        lines = (line.split(" ", 1) for line in Path("lists").read_text().split("\n")[:-1])
        return [(float(at), self.registry.servers_in(json.loads(text))) for at, text in lines]

    def first_list(self, expected: set[str], since: float) -> float:
        """Waits for a list, and returns its time."""

        def times() -> list[float]:
            return [at for at, servers in self.lists() if at >= since and servers == expected]

        wait_for(lambda: bool(times()), f"the list has {sorted(expected)}", pause=0.2)
        return times()[0]

    def start(self) -> Server:
        started_at = time.time()
        server = Server(self.registry, SUBJECT)
        listed_at = self.first_list(WITH_SUBJECT, started_at)
        self.milliseconds["start"].append((listed_at - server.listens_at) * 1e3)
        return server

    def time_removal(self, event: str, cause: Callable[[], None]) -> None:
        # The event must not be in step with checks or gossip.
        time.sleep(0.5 + random.random())
        if self.lists()[-1][1] != WITH_SUBJECT:
            sys.exit(f"the server is not listed before the event {event}")

        caused_at = time.time()
        cause()
        self.milliseconds[event].append(
            (self.first_list(WITHOUT_SUBJECT, caused_at) - caused_at) * 1e3
        )

    def time_pause(self, event: str, send_signal: Callable[[int], None]) -> None:
        self.time_removal(event, lambda: send_signal(signal.SIGSTOP))

        resumed_at = time.time()
        send_signal(signal.SIGCONT)
        self.first_list(WITH_SUBJECT, resumed_at)

    def run_round(self) -> None:
        server = self.start()
        self.time_removal("stop", lambda: self.registry.stop(SUBJECT, server.process))
        server.process.wait()

        server = self.start()
        self.time_pause("hang", server.signal)
        self.time_pause("lost host", self.registry.agents[SUBJECT].send_signal)
        time.sleep(3)

        self.time_removal("crash", lambda: server.signal(signal.SIGKILL))
        server.process.wait()

    def figures(self, rounds: int) -> dict[str, float]:
        Path("lists").touch()
        self.registry.start_agents([SUBJECT, *STEADY, READER])
        for host in STEADY:
            Server(self.registry, host)
        self.registry.follow(READER, HANDLER)
        complete_at = self.first_list(WITHOUT_SUBJECT, since=0)

        # A failure detector starts with a cautious estimate.
        time.sleep(10)
        for _ in range(rounds):
            self.run_round()

        if any(at > complete_at and not servers >= WITHOUT_SUBJECT for at, servers in self.lists()):
            sys.exit("a list lacked a healthy server")
        summaries: dict[str, Callable[[list[float]], float]] = {
            "mean": statistics.fmean,
            "minimum": min,
            "maximum": max,
        }
        return {
            f"{event}, {name}": round(summarize(values), 1)
            for event, values in self.milliseconds.items()
            for name, summarize in summaries.items()
        }


def main() -> None:
    subject, rounds = sys.argv[1], int(sys.argv[2])

    with tempfile.TemporaryDirectory() as directory, chdir(directory), ExitStack() as cleanup:
        registry = Consul(cleanup) if subject == "consul" else Chitchat(cleanup)
        print(json.dumps(Measurement(registry).figures(rounds)))


if __name__ == "__main__":
    main()
