"""Writes and deletions. They keep each state bounded, so that memory has no reason to grow."""

import base64
import random
import time

from .stage import Node, Stage

STEPS_PER_SECOND = 4
MAX_SMALL_KEYS = 40
MAX_VALUE_LEN = 1 << 20


def text(rng: random.Random, length: int) -> str:
    return base64.b64encode(rng.randbytes(length)).decode()[:length]


def write_any_size(stage: Stage, node: Node) -> None:
    """Each order of magnitude is as likely as any other."""
    length = round(MAX_VALUE_LEN ** stage.rng.random())
    stage.change(node, {f"sized/{stage.rng.randrange(2)}": text(stage.rng, length)}, [])


def write_batch(stage: Stage, node: Node) -> None:
    """Sets keys with new names, and deletes the oldest ones."""
    first = stage.counts["writes"]
    numbers = range(first, first + stage.rng.randint(1, 20))
    values = {f"small/{number}": text(stage.rng, stage.rng.randrange(200)) for number in numbers}
    old = [key for key in node.keys if key.startswith("small/")]
    stage.change(node, values, old[: len(values) - MAX_SMALL_KEYS])


def write_burst(stage: Stage, node: Node) -> None:
    for _ in range(50):
        stage.change(node, {"counter": str(stage.counts["writes"])}, [])


def delete(stage: Stage, node: Node) -> None:
    if node.keys:
        stage.change(node, {}, [stage.rng.choice(list(node.keys))])


WEIGHTS = {write_any_size: 60, write_batch: 20, delete: 18, write_burst: 2}


def run(stage: Stage, seconds: float) -> None:
    """Counts steps instead of time, so that a seed repeats the same writes on any machine."""
    for _ in range(round(seconds * STEPS_PER_SECOND)):
        time.sleep(stage.rng.expovariate(STEPS_PER_SECOND))
        [step] = stage.rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
        step(stage, stage.rng.choice([node for node in stage.nodes if node.is_running]))
