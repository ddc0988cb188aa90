"""Writes and deletions. They keep each state bounded, so that memory has no reason to grow."""

import base64
import random
import time

from .harness import Harness, Node

STEPS_PER_SECOND = 4
MAX_SMALL_KEYS = 40
MAX_VALUE_LEN = 1 << 20


def text(rng: random.Random, length: int) -> str:
    return base64.b64encode(rng.randbytes(length)).decode()[:length]


def write_any_size(harness: Harness, node: Node) -> None:
    """Each order of magnitude is as likely as any other."""
    length = round(MAX_VALUE_LEN ** harness.rng.random())
    harness.change(node, {f"sized/{harness.rng.randrange(2)}": text(harness.rng, length)}, [])


def write_batch(harness: Harness, node: Node) -> None:
    """Sets keys with new names, and deletes the oldest ones."""
    first = harness.counts["writes"]
    numbers = range(first, first + harness.rng.randint(1, 20))
    values = {
        f"small/{number}": text(harness.rng, harness.rng.randrange(200)) for number in numbers
    }
    old = [key for key in node.keys if key.startswith("small/")]
    harness.change(node, values, old[: len(values) - MAX_SMALL_KEYS])


def write_burst(harness: Harness, node: Node) -> None:
    for _ in range(50):
        harness.change(node, {"counter": str(harness.counts["writes"])}, [])


def delete(harness: Harness, node: Node) -> None:
    if node.keys:
        harness.change(node, {}, [harness.rng.choice(list(node.keys))])


WEIGHTS = {write_any_size: 60, write_batch: 20, delete: 18, write_burst: 2}


def run(harness: Harness, seconds: float) -> None:
    """Counts steps instead of time, so that a seed repeats the same writes on any machine."""
    for _ in range(round(seconds * STEPS_PER_SECOND)):
        time.sleep(harness.rng.expovariate(STEPS_PER_SECOND))
        [step] = harness.rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
        step(harness, harness.rng.choice([node for node in harness.nodes if node.is_running]))
