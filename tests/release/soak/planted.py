"""Faults that must fail the soak, to test its checks. Each is repeated in every episode."""

import signal
import time

from . import load
from .stage import Stage


def lost_write(stage: Stage) -> None:
    """A disk loses an acknowledged write in a crash."""
    node = stage.nodes[-1]
    state = stage.cluster.folder / f"{node.name}.state"
    before = set(state.glob("key-*"))
    stage.change(node, {"planted": "acknowledged"}, [])
    stage.stopped.add(node.name)
    stage.kill(node)
    for file in set(state.glob("key-*")) - before:
        file.unlink()
    stage.start(node)


def false_death(stage: Stage) -> None:
    """A node stalls, although it counts as undisturbed."""
    process = stage.process(stage.nodes[0])
    process.send_signal(signal.SIGSTOP)
    time.sleep(15)
    process.send_signal(signal.SIGCONT)


def leaks(stage: Stage) -> None:
    """A node keeps ever more values, and ever more clients."""
    node = stage.nodes[0]
    for _ in range(3):
        value = load.text(stage.rng, load.MAX_VALUE_LEN)
        stage.change(node, {f"planted/{stage.counts['writes']}": value}, [])
        stage.cluster.spawn("clients", stage.binary, "watch", f"--socket={node.name}.sock", "none")


FAULTS = {"lost-write": lost_write, "false-death": false_death, "leaks": leaks}
