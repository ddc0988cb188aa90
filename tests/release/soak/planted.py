"""Faults that must fail the soak, to test its checks. Each is repeated in every episode."""

import signal
import sqlite3
import time
from contextlib import closing

from . import load
from .harness import Harness


def lost_write(harness: Harness) -> None:
    """A disk loses an acknowledged write in a crash."""
    node = harness.nodes[-1]
    state = harness.cluster.folder / f"{node.name}.state"
    harness.change(node, {"planted": "acknowledged"}, [])
    harness.stopped.add(node.name)
    harness.kill(node)
    with closing(sqlite3.connect(state / "state.db")) as database, database:
        database.execute("DELETE FROM entries WHERE key = 'planted'")
    harness.start(node)


def false_death(harness: Harness) -> None:
    """A node stalls, although it counts as undisturbed."""
    process = harness.process(harness.nodes[0])
    process.send_signal(signal.SIGSTOP)
    time.sleep(15)
    process.send_signal(signal.SIGCONT)


def leaks(harness: Harness) -> None:
    """A node keeps ever more values, and ever more clients."""
    node = harness.nodes[0]
    for _ in range(3):
        value = load.text(harness.rng, load.MAX_VALUE_LEN)
        harness.change(node, {f"planted/{harness.counts['writes']}": value}, [])
        harness.cluster.spawn(
            "clients", harness.binary, "watch", f"--socket={node.name}.sock", "none"
        )


FAULTS = {"lost-write": lost_write, "false-death": false_death, "leaks": leaks}
