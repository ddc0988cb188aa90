"""What must hold after each episode, and at the end."""

import json
import time
from collections import defaultdict
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from statistics import median

from .harness import LONG_LIVED, Harness, Node

# Seconds. The shortest quiet time lets failure detectors finish what a trouble has begun.
MIN_QUIET = 5
MAX_QUIET = 60

MEMORY = "private memory (KiB)"
DESCRIPTORS = "descriptors"
# Growth by this factor plus this amount is noise: allocators keep memory, and connections vary.
NOISE_FACTOR = 1.1
NOISE = {MEMORY: 2_048, DESCRIPTORS: 1}
# With fewer, a heap that is still filling would look like a leak.
MIN_EPISODES = 20


class Violation(Exception):
    """A check has failed."""


def differences(harness: Harness, reader: Node) -> Iterator[str]:
    members = harness.cluster.request(reader.name, "/v1/nodes?status=alive")["nodes"]
    view = {member["node_id"]: member for member in members}
    for owner in harness.nodes:
        member = view.pop(owner.name, None)
        if member is None:
            yield f"{owner.name} is not alive"
            continue
        for key in sorted(owner.keys.keys() | member["keys"].keys()):
            seen = member["keys"].get(key)
            written = owner.keys.get(key)
            if seen != written:
                yield f"{key} of {owner.name} is {seen!r:.30}, and not {written!r:.30}"
        assert owner.certified_until
        if datetime.fromisoformat(member["certificate"]["not_after"]) < owner.certified_until:
            yield f"{owner.name} has an old certificate"
    for name in view:
        yield f"{name} is alive, but has ended"


def await_agreement(harness: Harness) -> float:
    """Returns the seconds until each view has matched the acknowledged writes."""
    begin = time.monotonic()
    time.sleep(MIN_QUIET)
    for reader in harness.nodes:
        while found := list(differences(harness, reader)):
            if time.monotonic() - begin > MAX_QUIET:
                raise Violation(f"in the view of {reader.name}, {'; '.join(found[:5])}")
            time.sleep(1)
    return time.monotonic() - begin


class Deaths:
    """Reads verdicts from the logs, because a view or a watch may skip a short one."""

    def __init__(self, harness: Harness) -> None:
        self.harness = harness
        self.bytes_read: dict[str, int] = defaultdict(int)

    def new_lines(self, name: str) -> Iterator[str]:
        with (self.harness.cluster.folder / f"{name}.log").open("rb") as log:
            log.seek(self.bytes_read[name])
            while (line := log.readline()).endswith(b"\n"):
                self.bytes_read[name] += len(line)
                yield line.decode()

    def check(self) -> None:
        for node in self.harness.nodes:
            for line in self.new_lines(node.name):
                if "panicked at" in line:
                    raise Violation(f"{node.name} has panicked: {line}")
                if "marked dead: " not in line:
                    continue
                dead = json.loads(line)["node"]
                if not self.is_disturbed(node.name, dead):
                    raise Violation(f"{node.name} has marked {dead} dead without cause: {line}")
                self.harness.counts["expected deaths"] += 1

    def is_disturbed(self, observer: str, member: str) -> bool:
        """A partition does not disturb two nodes on the same side."""
        pair = {observer, member}
        undisturbed = {node.name for node in self.harness.nodes} - self.harness.stopped
        return not pair <= undisturbed or len(pair & self.harness.split_off) == 1


class Resources:
    """Memory and descriptors of the long-lived nodes, after each episode."""

    def __init__(self) -> None:
        # By resource and node.
        self.samples: dict[tuple[str, str], list[int]] = defaultdict(list)

    def sample(self, harness: Harness) -> None:
        for node in harness.nodes[:LONG_LIVED]:
            process = Path(f"/proc/{harness.process(node).pid}")
            status = (process / "status").read_text().split()
            self.samples[MEMORY, node.name].append(int(status[status.index("RssAnon:") + 1]))
            self.samples[DESCRIPTORS, node.name].append(len(list((process / "fd").iterdir())))

    def check(self) -> None:
        """Fails at growth in both the third and the last quarter. Before, states still fill."""
        growing = []
        for (resource, name), samples in sorted(self.samples.items()):
            size = len(samples) // 4
            ends = (size, 2 * size, len(samples) - size, len(samples))
            medians = [round(median(samples[end - size : end])) for end in ends]
            print(f"{resource} of {name}, median of each quarter: {medians}")
            steps = pairwise(medians[1:])
            if all(after > before * NOISE_FACTOR + NOISE[resource] for before, after in steps):
                growing.append(f"{resource} of {name}")
        if growing:
            raise Violation(f"these keep growing: {', '.join(growing)}")
