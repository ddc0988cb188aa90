"""What is measured: the cases of each section, their subjects, and their schedule."""

import dataclasses
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import programs
from runner import Job

# The flags of `chitchat-benches` for each subject. iroh-gossip has a program of its own.
SUBJECTS = {
    "udp": "--subject chitchat --transport udp",
    "quic": "--subject chitchat --transport quic",
    "fast": f"--subject chitchat --transport quic --push-bytes-per-second {4 << 20}",
    "original": "--subject original --transport udp",
    "original-v1": "--subject original-v1 --transport udp",
    "memberlist": "--subject memberlist --transport udp",
    "foca": "--subject foca --transport udp",
}

# "iroh" is tuned, and "iroh-default" keeps its defaults. benches/README.md explains the settings.
IROH_SUBJECTS = ("iroh", "iroh-default")
IROH_STREAM_WINDOW = 8 << 20

# A write that has not reached all nodes after so many seconds is undelivered.
COOL_DOWN = 60

# A value of chitchat 0.13 must fit in a datagram.
MAX_ORIGINAL_BYTES = 64_000


@dataclass(frozen=True)
class Load:
    """A cluster whose nodes all write. Times are in seconds, except the round trip."""

    nodes: int
    writes_per_second: float
    start_after: int
    warm_up: int
    length: int
    value_bytes: int = 20
    round_trip_ms: int = 0
    loss: float = 0

    @property
    def name(self) -> str:
        if not self.round_trip_ms:
            return f"{self.nodes} nodes, {self.writes_per_second} writes/s"
        return f"{self.nodes} nodes, {self.value_bytes} bytes{' with loss' if self.loss else ''}"

    def shrunk(self) -> "Load":
        return dataclasses.replace(
            self, nodes=3, writes_per_second=3, start_after=3, warm_up=1, length=1
        )

    def command(self, subject: str, seed: int) -> tuple[str, str]:
        rate = self.writes_per_second / self.nodes
        shared = (
            f"--value-bytes {self.value_bytes} --round-trip {self.round_trip_ms} "
            f"--loss {self.loss} --start-after {self.start_after} --warm-up {self.warm_up} "
            f"--cool-down {COOL_DOWN} --seed {seed}"
        )
        if subject in IROH_SUBJECTS:
            settle_ms = 2_000 if self.round_trip_ms else 300
            own = f"{self.nodes} {rate} {self.length} --settle {settle_ms}"
            tuning = f" {self.iroh_tuning()}" if subject == "iroh" else ""
            return programs.iroh(), f"{own}{tuning} {shared}"

        # A key must not be overwritten while its last value is still spreading.
        keys = max(10, round(rate * 2.5))
        own = (
            f"churn --json --secret --interval 500 --nodes {self.nodes} --writes {rate} "
            f"--keys {keys} --rounds {2 * self.length} {SUBJECTS[subject]}"
        )
        return programs.benches(), f"{own} {shared}"

    def iroh_tuning(self) -> str:
        shared = f"--active-view {self.nodes - 1} --stream-window {IROH_STREAM_WINDOW}"
        if not self.round_trip_ms:
            return f"{shared} --graft-timeout 1000 --dispatch-timeout 100"

        transfer_ms = 4 * self.round_trip_ms + self.value_bytes // 1_000
        return f"{shared} --graft-timeout {transfer_ms} --initial-window 38400"

    def suits(self, subject: str) -> bool:
        return subject != "original" or self.value_bytes <= MAX_ORIGINAL_BYTES


def on_loopback(nodes: int, writes_per_second: int) -> Load:
    return Load(nodes, writes_per_second, start_after=6, warm_up=2, length=3)


def on_long_links(value_bytes: int, length: int = 20, loss: float = 0) -> Load:
    return Load(
        nodes=20,
        writes_per_second=1,
        start_after=11,
        warm_up=20,
        length=length,
        value_bytes=value_bytes,
        round_trip_ms=50,
        loss=loss,
    )


RATES = [on_loopback(25, 25), on_loopback(25, 200), on_loopback(25, 400)]
HUNDRED = Load(100, 2, start_after=15, warm_up=4, length=10)
HUNDRED_APART = Load(100, 2, start_after=21, warm_up=3, length=8, value_bytes=100, round_trip_ms=50)
SIZES = [on_long_links(size) for size in (100, 30_000, 100_000)]
LOSSY = [on_long_links(size, loss=0.01) for size in (100, 30_000, 100_000)]
MEGABYTE = on_long_links(1_000_000, length=10)
# With loss, a link carries less than 1 MB per second, so more frequent writes would queue up.
# The length gives each node one write, so that all subjects make the same number.
LOSSY_MEGABYTE = dataclasses.replace(
    MEGABYTE, loss=0.01, writes_per_second=0.2, warm_up=15, length=100
)

# The runs of each subject on long links.
PAIRS = {"fast": 5, "iroh": 5, "iroh-default": 3, "quic": 3}


def alternate(loads: list[Load], runs: dict[str, int], gap: float, is_smoke: bool) -> list[Job]:
    """Returns so many `runs` of each subject, in turns, so that a disturbance affects all alike."""
    jobs = []
    for seed in range(1, 2 if is_smoke else max(runs.values()) + 1):
        for load in loads:
            for subject, count in runs.items():
                if seed <= count and load.suits(subject):
                    command = (load.shrunk() if is_smoke else load).command(subject, seed)
                    jobs.append(Job(load.name, subject, *command, gap))
    return jobs


def peers(is_smoke: bool) -> list[Job]:
    """These clusters are mostly idle. In this order, their simultaneous starts do not coincide."""
    size = "--nodes 100 --seconds 20 --starts 3 --writes 10 --deaths 3"
    if is_smoke:
        size = "--nodes 4 --seconds 1 --starts 1 --writes 1 --deaths 1"

    arguments = f"peers --json --interval 500 --pause 500 {size}"
    return [
        Job("peers", subject, programs.benches(), f"{arguments} {SUBJECTS[subject]}", gap=7)
        for subject in ("quic", "memberlist", "udp", "original-v1", "foca")
    ]


def writes(is_smoke: bool) -> list[Job]:
    """Latency on loopback is CPU time, so only one cluster writes at a time."""
    runs = {"fast": 3, "iroh": 3, "quic": 3, "udp": 1, "iroh-default": 1, "original": 1}
    return alternate(RATES, runs, gap=6, is_smoke=is_smoke)


def hundred(is_smoke: bool) -> list[Job]:
    """0.13.0 comes first, because it would disturb another cluster even while it rests."""
    once = {"original": 1, "udp": 1, "iroh": 1, "quic": 1, "fast": 1, "iroh-default": 1}
    runs = {"fast": 5, "iroh": 5, "iroh-default": 1, "quic": 1}
    return [
        *alternate([HUNDRED], once, gap=15, is_smoke=is_smoke),
        *alternate([HUNDRED_APART], runs, gap=16, is_smoke=is_smoke),
    ]


def sizes(is_smoke: bool) -> list[Job]:
    """These clusters mostly wait for the network, so about ten run at a time."""
    return [
        *alternate(SIZES, {**PAIRS, "quic": 5, "original": 3}, gap=5, is_smoke=is_smoke),
        *alternate(LOSSY, PAIRS, gap=5, is_smoke=is_smoke),
    ]


def megabyte(is_smoke: bool) -> list[Job]:
    """Each write keeps both cores busy for a moment, so only one cluster writes at a time.

    With loss, the links are the limit instead, so four clusters run at a time.
    """
    return [
        *alternate([MEGABYTE], PAIRS, gap=31, is_smoke=is_smoke),
        *alternate([LOSSY_MEGABYTE], dict.fromkeys(PAIRS, 3), gap=30, is_smoke=is_smoke),
    ]


def serf(is_smoke: bool) -> list[Job]:
    # The script finds the agent by itself, but must not be the one to build it.
    os.environ["CHITCHAT_AGENT"] = programs.agent()

    script = Path(__file__).resolve().with_name("idle_agents.py")
    size = "3 1" if is_smoke else "20 40"
    return [
        Job("idle agents", subject, str(script), f"{subject} {size}", gap=15)
        for _ in range(1 if is_smoke else 3)
        for subject in ("quic", "auto", "serf")
    ]


def consul(is_smoke: bool) -> list[Job]:
    os.environ["CHITCHAT_AGENT"] = programs.agent()
    os.environ["CONSUL"] = programs.consul()

    # Both clusters are almost idle once they have started, so they run at the same time.
    script = Path(__file__).resolve().with_name("discovery.py")
    return [
        Job("discovery", subject, str(script), f"{subject} {1 if is_smoke else 6}", gap=10)
        for subject in ("consul", "chitchat")
    ]


ALL: dict[str, Callable[[bool], list[Job]]] = {
    section.__name__: section for section in (writes, megabyte, sizes, hundred, peers, serf, consul)
}
DEFAULT = [name for name in ALL if name not in ("serf", "consul")]


def plan(name: str, is_smoke: bool) -> list[Job]:
    jobs = ALL[name](is_smoke)
    return [dataclasses.replace(job, gap=0.5) for job in jobs] if is_smoke else jobs
