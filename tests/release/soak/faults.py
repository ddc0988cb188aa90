"""What happens to the agents. Each trouble lasts for a `with` block, and describes itself."""

import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from . import load
from .harness import LONG_LIVED, Harness, Node
from .network import MAIN_SWITCH, OTHER_SWITCH


def pick_victim(harness: Harness, nodes: list[Node]) -> Node:
    """A node to stop, whose last write is still on its way."""
    node = harness.rng.choice([node for node in nodes if node.is_running])
    load.write_any_size(harness, node)
    node.is_running = False
    harness.stopped.add(node.name)
    return node


@contextmanager
def crash(harness: Harness) -> Iterator[str]:
    node = pick_victim(harness, harness.nodes[LONG_LIVED:])
    harness.counts["crashes"] += 1
    harness.kill(node)
    yield f"{node.name} crashes"
    harness.start(node)


@contextmanager
def pause(harness: Harness) -> Iterator[str]:
    node = pick_victim(harness, harness.nodes)
    harness.counts["pauses"] += 1
    harness.process(node).send_signal(signal.SIGSTOP)
    yield f"{node.name} pauses"
    harness.process(node).send_signal(signal.SIGCONT)
    node.is_running = True


@contextmanager
def replace(harness: Harness) -> Iterator[str]:
    """A node ends for good, and one with a new name gets its address."""
    node = pick_victim(harness, harness.nodes[LONG_LIVED:])
    if harness.rng.random() < 0.5:
        harness.kill(node)
        yield f"{node.name} crashes for good"
    else:
        harness.cluster.stop(node.name)
        yield f"{node.name} leaves for good"
    harness.nodes.remove(node)
    shutil.rmtree(harness.cluster.folder / f"{node.name}.state")
    harness.add(node.host)
    # It may start behind a partition.
    if node.name in harness.split_off:
        harness.split_off.add(harness.nodes[-1].name)


@contextmanager
def partition(harness: Harness) -> Iterator[str]:
    side = harness.rng.sample(harness.nodes, harness.rng.randint(1, len(harness.nodes) // 2))
    harness.counts["partitions"] += 1
    for node in side:
        harness.split_off.add(node.name)
        node.host.plug_into(OTHER_SWITCH)
    yield f"a partition splits off {', '.join(node.name for node in side)}"
    for node in side:
        node.host.plug_into(MAIN_SWITCH)


@contextmanager
def renew(harness: Harness) -> Iterator[str]:
    """The agent must find the new files by itself. This excuses no death."""
    node = harness.rng.choice(harness.nodes)
    harness.certify(node)
    yield f"{node.name} gets a new certificate"


@contextmanager
def block_udp(harness: Harness) -> Iterator[str]:
    """The agents must fall back to TCP. This excuses no death."""
    nodes = harness.rng.sample(harness.nodes, harness.rng.randint(1, len(harness.nodes)))
    action = harness.rng.choice(("drop", "reject"))
    harness.counts["UDP outages"] += 1
    for node in nodes:
        node.host.block_udp(action)
    yield f"firewalls {action} UDP for {', '.join(node.name for node in nodes)}"
    for node in nodes:
        node.host.unblock_udp()


ALL = (crash, pause, replace, partition, renew)
WITH_FALLBACK = (*ALL, block_udp)
