"""The agents of a soak, and what each must show."""

import random
import subprocess
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

from agents import CLUSTER, Cluster

from .network import Host

# The first nodes never restart, so that a leak adds up in them.
LONG_LIVED = 3
FLAGS = (
    "--listen=0.0.0.0:7280,[::]:7280",
    "--log-format=json",
    # With the defaults, dead nodes and tombstones would rightly pile up for hours.
    "--dead-node-grace-period=2min",
    "--marked-for-deletion-grace-period=30s",
)


@dataclass
class Node:
    name: str
    host: Host
    # What its acknowledged writes and deletions have left.
    keys: dict[str, str] = field(default_factory=dict)
    # Its latest certificate lasts at least until then, and all earlier ones end before.
    certified_until: datetime | None = None
    is_running: bool = False


class Harness:
    def __init__(self, cluster: Cluster, binary: Path, size: int, seed: int) -> None:
        self.cluster = cluster
        self.binary = binary
        self.rng = random.Random(seed)
        self.counts: Counter[str] = Counter()
        self.nodes: list[Node] = []
        # In this episode: the nodes that have stopped, and those behind the partition.
        self.stopped: set[str] = set()
        self.split_off: set[str] = set()

        cluster.output(binary, "cert", "ca", "--cluster", CLUSTER)
        hosts = [Host(number) for number in range(1, size + 1)]
        # One seed is long-lived, and the other is not.
        self.seeds = f"{hosts[0].ipv4},{hosts[-1].ipv4}"
        for host in hosts:
            host.create()
            self.add(host)

    def add(self, host: Host) -> None:
        """Starts a node with a new name."""
        self.counts["names"] += 1
        node = Node(f"node-{self.counts['names']}", host)
        self.nodes.append(node)
        self.certify(node)
        self.start(node)

    def certify(self, node: Node) -> None:
        """Issues a certificate that lasts longer than all before."""
        self.counts["certificates"] += 1
        hours = 1_000 + self.counts["certificates"]
        node.certified_until = datetime.now(UTC) + timedelta(hours=hours, minutes=-1)
        flags = (f"--cluster={CLUSTER}", f"--valid={hours}h")
        self.cluster.output(self.binary, "cert", "issue", *flags, node.name)

    def start(self, node: Node) -> None:
        flags = (*FLAGS, f"--seeds={self.seeds}", f"--state-dir={node.name}.state")
        self.cluster.start(self.binary, node.name, *flags, namespace=node.host.name)
        node.is_running = True

    def process(self, node: Node) -> subprocess.Popen[str]:
        return self.cluster.agents[node.name].process

    def kill(self, node: Node) -> None:
        process = self.cluster.agents.pop(node.name).process
        if process.poll() is not None:
            raise RuntimeError(f"{node.name} has ended by itself, with code {process.returncode}")
        process.kill()
        process.communicate()

    def change(self, node: Node, values: dict[str, str], deleted: list[str]) -> None:
        """Writes one batch, and records it once the agent has acknowledged it."""
        self.cluster.request(node.name, "/v1/keys", {"set": values, "delete": deleted})
        node.keys.update(values)
        for key in deleted:
            del node.keys[key]
        self.counts["writes"] += len(values)
        self.counts["bytes"] += sum(map(len, values.values()))
        self.counts["deletions"] += len(deleted)
