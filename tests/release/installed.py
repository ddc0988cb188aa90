"""Runs a secure cluster of three from what a user has installed, outside the checkout."""

import argparse
from pathlib import Path

from agents import temporary_cluster, until

NAMES = ("a", "b", "c")


def of_agents(agent: Path) -> None:
    with temporary_cluster() as cluster:
        cluster.issue(agent, *NAMES)
        for name in NAMES:
            cluster.start(agent, name, "--key", f"name={name}")
        expected = {name: {"name": name} for name in NAMES}
        until("all agree", lambda: all(cluster.live_keys(n) == expected for n in NAMES))


def of_programs(agent: Path, program: Path) -> None:
    """An agent is the seed of the programs, and observes them."""
    with temporary_cluster() as cluster:
        cluster.issue(agent, "seed", *NAMES)
        seed = cluster.start(agent, "seed")
        for name in NAMES:
            cluster.spawn(name, program, name, f"{name}/cert.pem", f"{name}/key.pem", seed.address)
        until("all have written", lambda: all(map(cluster.live_keys("seed").get, NAMES)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("agent", type=Path)
    parser.add_argument("program", type=Path, nargs="?", help="takes NODE CERT KEY SEED")
    args = parser.parse_args()
    if args.program:
        of_programs(args.agent.resolve(), args.program.resolve())
    else:
        of_agents(args.agent.resolve())
    print(f"three nodes of {args.program or args.agent} share their keys over QUIC")


if __name__ == "__main__":
    main()
