"""Runs real agents under writes and faults, and checks them. Needs Linux."""

import argparse
import itertools
import random
import shutil
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from agents import ENVIRONMENT, temporary_cluster

from . import faults, load, network, planted
from .checks import MIN_EPISODES, Deaths, Resources, Violation, await_agreement
from .harness import Harness

# Seconds: from unnoticed, over the failure detector's limits, to longer than tombstones are kept.
TROUBLE_LENGTHS = (0.5, 2, 3, 4, 6, 10, 15, 40)


def disturb(harness: Harness, episode: int) -> None:
    """The faults take turns, and most get a second one."""
    kinds = faults.WITH_FALLBACK if harness.cluster.transport == "auto" else faults.ALL
    first = kinds[episode % len(kinds)]
    second = harness.rng.choice(kinds)
    seconds = harness.rng.choice(TROUBLE_LENGTHS)
    load.run(harness, 3)
    with ExitStack() as stack:
        for trouble in dict.fromkeys([first, second]):
            description = stack.enter_context(trouble(harness))
            clock = time.strftime("%H:%M:%S", time.gmtime())
            print(f"{clock} episode {episode}, {seconds} s: {description}", flush=True)
        load.run(harness, seconds)
    load.run(harness, 3)


def soak(harness: Harness, minutes: float, fault: str | None) -> None:
    deaths = Deaths(harness)
    resources = Resources()
    longest_quiet = await_agreement(harness)
    end = time.monotonic() + minutes * 60
    for episode in itertools.count(1):
        disturb(harness, episode)
        if fault:
            planted.FAULTS[fault](harness)
        longest_quiet = max(longest_quiet, await_agreement(harness))
        deaths.check()
        resources.sample(harness)
        harness.stopped.clear()
        harness.split_off.clear()
        if time.monotonic() >= end and episode >= MIN_EPISODES:
            break
    print(", ".join(f"{count:,} {name}" for name, count in harness.counts.items()))
    print(f"all views matched after each of {episode} episodes, within {longest_quiet:.0f} s")
    if not harness.counts["expected deaths"]:
        raise Violation("no log shows any death, so a false one would have gone unseen")
    resources.check()


def parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="soak", description=__doc__)
    parser.add_argument("agent", type=Path, help="the command chitchat")
    parser.add_argument(
        "--minutes", type=float, default=10, help=f"but {MIN_EPISODES} episodes at least"
    )
    parser.add_argument("--agents", type=int, default=12, help="default: %(default)s")
    parser.add_argument("--transport", choices=("auto", "quic", "tcp-tls"), default="quic")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="repeat a run")
    parser.add_argument("--plant", choices=planted.FAULTS, help="a fault that must fail the soak")
    args = parser.parse_args()
    if not args.agent.is_file():
        parser.error(f"there is no file {args.agent}")
    # All hosts share the kernel's table of neighbours, which has 1,024 entries by default.
    if not 5 <= args.agents <= 30:
        parser.error("--agents must be 5 to 30")
    if not args.minutes > 0:
        parser.error("--minutes must be above 0")
    return args


def main() -> None:
    args = parse_args()
    network.enter()
    # Otherwise glibc keeps freed large blocks, and a leak can hide in them for a long time.
    ENVIRONMENT["MALLOC_MMAP_THRESHOLD_"] = str(32 << 10)
    print(f"{args.agents} agents over {args.transport}, with --seed {args.seed}", flush=True)
    with temporary_cluster(args.transport) as cluster:
        # A copy, because the original may be rebuilt meanwhile.
        binary = Path(shutil.copy(args.agent, cluster.folder))
        try:
            soak(Harness(cluster, binary, args.agents, args.seed), args.minutes, args.plant)
        except Exception as error:
            kept = tempfile.mkdtemp(prefix="chitchat-soak-")
            for log in cluster.folder.glob("*.log"):
                shutil.copy(log, kept)
            error.add_note(f"the logs are in {kept}; repeat the run with --seed {args.seed}")
            raise
    print("the soak has passed")


if __name__ == "__main__":
    main()
