"""Upgrades a cluster of released agents node by node, and back.

After each step, every node writes and deletes, and all must hold exactly the same keys. So large
values cross in both directions, in joins and as writes, and each build relays what the other one
has signed. The commands of each build talk to the agents of the other. Each build must find the
keys that the other one has stored, and the broadcasts in its file of `watch --remember`.

The other nodes keep writing while one restarts. The first to be upgraded has only released seeds,
and the first to be rolled back only upgraded ones. No node may be marked dead, or log a warning.

A node that stops without a leave must hand its last write to the other build, and be marked dead.
"""

import argparse
import base64
import json
import random
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from agents import Cluster, temporary_cluster, until

NAMES = ("a", "b", "c")
# Bytes of the large value, near the limit of each transport.
LARGE = {"quic": 900_000, "auto": 900_000, "tcp-tls": 900_000, "tcp": 900_000, "udp": 50_000}
# Seconds between two writes of a node during a restart.
WRITE_GAP = 0.05
# This reports a busy machine, and says nothing about either build.
STALLED = "this process did not run for"


def write_and_compare(cluster: Cluster, clients: dict[str, Path], step: int) -> None:
    rng = random.Random(step)
    expected = {}
    for name, client in clients.items():
        large = base64.b64encode(rng.randbytes(LARGE[cluster.transport] * 3 // 4)).decode()
        expected[name] = {"large": large, "compressible": f"{step} " * 9_000, f"step-{step}": name}
        socket = ("--socket", f"{name}.sock")
        for key in cluster.live_keys(name)[name].keys() - expected[name].keys():
            cluster.output(client, "delete", *socket, key)
        for key, value in expected[name].items():
            cluster.output(client, "set", *socket, key, stdin=value)
    until(
        f"all nodes agree after step {step} over {cluster.transport}",
        lambda: all(cluster.live_keys(name) == expected for name in NAMES),
    )
    for name, client in clients.items():
        cluster.output(client, "get", "--socket", f"{name}.sock", NAMES[0], f"step-{step}")


@contextmanager
def writing(cluster: Cluster, names: list[str]) -> Iterator[None]:
    """Lets these nodes overwrite a key again and again."""
    is_done = threading.Event()

    def write() -> None:
        count = 0
        while not is_done.wait(WRITE_GAP):
            count += 1
            for name in names:
                cluster.request(name, "/v1/keys", {"set": {"count": str(count)}})

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            is_done.set()
        writer.result()


def is_complete(cluster: Cluster) -> bool:
    return all(len(cluster.live_keys(name)) == len(NAMES) for name in NAMES)


def check_logs(cluster: Cluster) -> None:
    for name in NAMES:
        for line in (cluster.folder / f"{name}.log").read_text().splitlines():
            is_alarming = any(word in line for word in (" WARN ", " ERROR ", "marked dead"))
            if is_alarming and STALLED not in line:
                raise RuntimeError(f"{name} has logged over {cluster.transport}: {line}")


def upgrade_and_back(released: Path, current: Path, transport: str) -> None:
    with temporary_cluster(transport) as cluster:
        cluster.issue(released, *NAMES)
        flags = {name: ["--state-dir", f"{name}.state"] for name in NAMES}
        for name in NAMES:
            cluster.start(released, name, *flags[name])
        clients = dict.fromkeys(NAMES, current)
        write_and_compare(cluster, clients, 0)
        steps = [(name, build) for build in (current, released) for name in NAMES]
        for step, (name, build) in enumerate(steps, 1):
            keys = cluster.live_keys(name)[name]
            with writing(cluster, [other for other in NAMES if other != name]):
                cluster.stop(name)
                cluster.start(build, name, *flags[name])
                until(f"{name} has joined", lambda: is_complete(cluster))
            if cluster.live_keys(name)[name] != keys:
                raise RuntimeError(f"{name} has lost stored keys in step {step} over {transport}")
            clients[name] = released if build == current else current
            write_and_compare(cluster, clients, step)
        check_logs(cluster)
    print(f"{transport}: {len(NAMES)} nodes moved to the other build and back", flush=True)


def watch_until(cluster: Cluster, build: Path, name: str, last: str) -> list[str]:
    """The broadcasts that a new `watch --remember` prints, up to `last`."""
    flags = ("--socket", f"{name}.sock", "--topic", "news", "--remember", "handled")
    watcher = cluster.spawn(last, build, "watch", *flags)
    log = cluster.folder / f"{last}.log"
    until(f"{name} has got {last}", lambda: last in log.read_text())
    watcher.terminate()
    watcher.wait()
    lines = log.read_text().splitlines()
    return [json.loads(line)["text"] for line in lines if line.startswith("{")]


def remember_across_builds(released: Path, current: Path) -> None:
    with temporary_cluster("udp") as cluster:
        builds = {"old": released, "new": current}
        for name, build in builds.items():
            cluster.start(build, name)
        for step, (sender, reader) in enumerate([("new", "old"), ("old", "new"), ("new", "old")]):
            text = f"broadcast-{step}"
            socket = ("--socket", f"{sender}.sock")
            cluster.output(builds[sender], "broadcast", *socket, "--ttl", "10min", "news", text)
            handled = watch_until(cluster, builds[reader], reader, text)
            if handled != [text]:
                raise RuntimeError(f"the {reader} build has handled {handled} in step {step}")
    print("each build skips the broadcasts that the other one has handled", flush=True)


def status_of(cluster: Cluster, observer: str, name: str) -> tuple[str, str | None]:
    """The status of a member, and the value of its key `result`."""
    members = cluster.request(observer, "/v1/nodes")["nodes"]
    member = next(member for member in members if member["node_id"] == name)
    return member["status"], member["keys"].get("result")


def stop_beside(collector: Path, jobs: dict[str, Path]) -> None:
    """Lets jobs write a large value, and stop together without a leave."""
    result = base64.b64encode(random.Random(0).randbytes(200_000)).decode()
    with temporary_cluster() as cluster:
        cluster.issue(collector, *NAMES)
        cluster.start(collector, "a")
        for name, build in jobs.items():
            cluster.start(build, name, "--on-sigterm", "stop")
        until(
            "all have joined",
            lambda: all(len(cluster.live_keys(name)) == len(NAMES) for name in NAMES),
        )

        for name in jobs:
            cluster.request(name, "/v1/keys", {"set": {"result": result}})
        with ThreadPoolExecutor() as pool:
            list(pool.map(cluster.stop, jobs))

        until(
            "the jobs are dead, and their results have arrived",
            lambda: all(status_of(cluster, "a", name) == ("dead", result) for name in jobs),
        )
        for name in jobs:
            if "no peer has confirmed" in (cluster.folder / f"{name}.log").read_text():
                raise RuntimeError(f"{name} has warned about its last writes")


def stop_across_builds(released: Path, current: Path) -> None:
    stop_beside(released, {"b": current, "c": current})
    stop_beside(current, {"b": released, "c": current})
    print("each build receives the last writes of the other one's stop", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("released", type=Path, help="the released agent")
    parser.add_argument("current", type=Path, help="the current agent")
    parser.add_argument("--transport", choices=LARGE, help="only this one")
    args = parser.parse_args()
    for transport in [args.transport] if args.transport else LARGE:
        upgrade_and_back(args.released.resolve(), args.current.resolve(), transport)
    remember_across_builds(args.released.resolve(), args.current.resolve())
    stop_across_builds(args.released.resolve(), args.current.resolve())


if __name__ == "__main__":
    main()
