"""Finds or builds the programs that are measured."""

import functools
import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@functools.cache
def benches() -> str:
    # The default feature counts allocations, which would slow down all libraries but iroh-gossip.
    flags = "--profile bench -p chitchat-benches --no-default-features --features memberlist"
    return find_or_build("CHITCHAT_BENCHES", ROOT, flags, "chitchat-benches")


@functools.cache
def iroh() -> str:
    workspace = ROOT / "benches/iroh"
    return find_or_build("CHITCHAT_BENCH_IROH", workspace, "--release", "chitchat-bench-iroh")


@functools.cache
def agent() -> str:
    return find_or_build("CHITCHAT_AGENT", ROOT, "--profile bench --bin chitchat", "chitchat")


def consul() -> str:
    if found := shutil.which(os.environ.get("CONSUL", "consul")):
        return os.path.abspath(found)
    sys.exit("Consul is missing; install it, or set CONSUL to its path")


def find_or_build(variable: str, workspace: Path, flags: str, name: str) -> str:
    if prebuilt := os.environ.get(variable):
        return str(Path(prebuilt).resolve(strict=True))

    build = ["cargo", "build", "--target-dir", "target", *flags.split()]
    subprocess.run(build, cwd=workspace, check=True)
    return str(workspace / "target/release" / name)
