"""What happens to the agents. Each trouble lasts for a `with` block, and describes itself."""

import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from . import load
from .network import MAIN_SWITCH, OTHER_SWITCH
from .stage import LONG_LIVED, Node, Stage


def pick_victim(stage: Stage, nodes: list[Node]) -> Node:
    """A node to stop, whose last write is still on its way."""
    node = stage.rng.choice([node for node in nodes if node.is_running])
    load.write_any_size(stage, node)
    node.is_running = False
    stage.stopped.add(node.name)
    return node


@contextmanager
def crash(stage: Stage) -> Iterator[str]:
    node = pick_victim(stage, stage.nodes[LONG_LIVED:])
    stage.counts["crashes"] += 1
    stage.kill(node)
    yield f"{node.name} crashes"
    stage.start(node)


@contextmanager
def pause(stage: Stage) -> Iterator[str]:
    node = pick_victim(stage, stage.nodes)
    stage.counts["pauses"] += 1
    stage.process(node).send_signal(signal.SIGSTOP)
    yield f"{node.name} pauses"
    stage.process(node).send_signal(signal.SIGCONT)
    node.is_running = True


@contextmanager
def replace(stage: Stage) -> Iterator[str]:
    """A node ends for good, and one with a new name gets its address."""
    node = pick_victim(stage, stage.nodes[LONG_LIVED:])
    if stage.rng.random() < 0.5:
        stage.kill(node)
        yield f"{node.name} crashes for good"
    else:
        stage.cluster.stop(node.name)
        yield f"{node.name} leaves for good"
    stage.nodes.remove(node)
    shutil.rmtree(stage.cluster.folder / f"{node.name}.state")
    stage.add(node.host)
    # It may start behind a partition.
    if node.name in stage.split_off:
        stage.split_off.add(stage.nodes[-1].name)


@contextmanager
def partition(stage: Stage) -> Iterator[str]:
    side = stage.rng.sample(stage.nodes, stage.rng.randint(1, len(stage.nodes) // 2))
    stage.counts["partitions"] += 1
    for node in side:
        stage.split_off.add(node.name)
        node.host.plug_into(OTHER_SWITCH)
    yield f"a partition splits off {', '.join(node.name for node in side)}"
    for node in side:
        node.host.plug_into(MAIN_SWITCH)


@contextmanager
def renew(stage: Stage) -> Iterator[str]:
    """The agent must find the new files by itself. This excuses no death."""
    node = stage.rng.choice(stage.nodes)
    stage.certify(node)
    yield f"{node.name} gets a new certificate"


@contextmanager
def block_udp(stage: Stage) -> Iterator[str]:
    """The agents must fall back to TCP. This excuses no death."""
    nodes = stage.rng.sample(stage.nodes, stage.rng.randint(1, len(stage.nodes)))
    action = stage.rng.choice(("drop", "reject"))
    stage.counts["UDP outages"] += 1
    for node in nodes:
        node.host.block_udp(action)
    yield f"firewalls {action} UDP for {', '.join(node.name for node in nodes)}"
    for node in nodes:
        node.host.unblock_udp()


ALL = (crash, pause, replace, partition, renew)
WITH_FALLBACK = (*ALL, block_udp)
