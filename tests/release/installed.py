"""Runs a cluster of three from what a user has installed, outside the checkout."""

import argparse
import re
import secrets
from pathlib import Path

from agents import ENVIRONMENT, temporary_cluster, until

NAMES = ("a", "b", "c")


def of_agents(agent: Path) -> None:
    with temporary_cluster() as cluster:
        cluster.issue(agent, *NAMES)
        for name in NAMES:
            cluster.start(agent, name, "--key", f"name={name}")
        expected = {name: {"name": name} for name in NAMES}
        until("all agree", lambda: all(cluster.live_keys(n) == expected for n in NAMES))


def of_programs(program: Path) -> None:
    """The README's program prints lines such as "a at 127.0.0.1:7280: 3 live nodes"."""
    ENVIRONMENT["CHITCHAT_SECRET"] = secrets.token_urlsafe(32)
    with temporary_cluster() as cluster:

        def printed(name: str) -> str:
            return (cluster.folder / f"{name}.log").read_text()

        cluster.spawn("a", program, "a", "127.0.0.1:0")
        until("the seed runs", lambda: "live nodes" in printed("a"))
        seed = re.findall(r"127\.0\.0\.1:\d+", printed("a"))[0]
        for name in NAMES[1:]:
            cluster.spawn(name, program, name, "127.0.0.1:0", seed)
        until("all see all", lambda: all("3 live nodes" in printed(name) for name in NAMES))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--readme", action="store_true", help="it acts like the README's program")
    args = parser.parse_args()
    (of_programs if args.readme else of_agents)(args.binary.resolve())
    print(f"three nodes of {args.binary} form a cluster")


if __name__ == "__main__":
    main()
