#!/usr/bin/env python3
"""Compares the agent's stored writes with those of etcd, and rewrites the table in performance.md.

Needs Linux, etcd, strace and an idle machine, and takes about two minutes. CHITCHAT_AGENT names a
prebuilt agent, which is otherwise built first. After a failed request, it changes no page.
"""

import argparse
import asyncio
import base64
import json
import os
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import programs
import results

PAGE = programs.ROOT / "docs/performance.md"
TABLE = re.compile(r"(?<=<!-- storage.py -->\n).*?(?=<!-- end -->)", re.DOTALL)
VALUE_BYTES = 100
BATCH_KEYS = 1_000
BATCHES = 5
SLOW_SYNC_MS = 5
START_TIMEOUT_S = 30

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@dataclass(frozen=True)
class Load:
    label: str
    clients: int
    shares_key: bool = False


# By whether the disk is slowed down.
LOADS = {
    False: [
        Load("1 client", 1),
        Load("8 clients, each with its own key", 8),
        Load("8 clients, one key", 8, shares_key=True),
        Load("64 clients, each with its own key", 64),
        Load("64 clients, one key", 64, shares_key=True),
    ],
    True: [Load("1 client", 1), Load("64 clients, each with its own key", 64)],
}


class Agent:
    def __init__(self, folder: Path) -> None:
        self.socket = folder / "admin.sock"
        self.command = [programs.agent(), "agent", "--config=/dev/null", "--cluster=bench"]
        self.command += ["--transport=udp", "--insecure", "--listen=127.0.0.1:0"]
        self.command += [f"--admin-socket={self.socket}", f"--state-dir={folder / 'data'}"]

    async def connect(self) -> Streams:
        return await asyncio.open_unix_connection(self.socket)

    def request(self, values: dict[str, str]) -> bytes:
        return post("/v1/keys", {"set": values})


class Etcd:
    def __init__(self, folder: Path) -> None:
        self.port, peer_port = free_ports(2)
        url, peer_url = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{peer_port}"
        self.command = ["etcd", f"--data-dir={folder / 'data'}", f"--max-txn-ops={BATCH_KEYS}"]
        self.command += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
        self.command += [f"--listen-peer-urls={peer_url}", f"--initial-cluster=default={peer_url}"]
        self.command += [f"--initial-advertise-peer-urls={peer_url}"]

    async def connect(self) -> Streams:
        return await asyncio.open_connection("127.0.0.1", self.port)

    def request(self, values: dict[str, str]) -> bytes:
        puts = [{"key": encode(key), "value": encode(value)} for key, value in values.items()]
        if len(puts) == 1:
            return post("/v3/kv/put", puts[0])
        return post("/v3/kv/txn", {"success": [{"requestPut": put} for put in puts]})


Server = Agent | Etcd
SERVERS: list[type[Server]] = [Agent, Etcd]


def free_ports(count: int) -> list[int]:
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in listeners]
    for listener in listeners:
        listener.close()
    return ports


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def new_value() -> str:
    return os.urandom(VALUE_BYTES // 2).hex()


def post(path: str, document: object) -> bytes:
    body = json.dumps(document)
    head = f"POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {len(body)}"
    return f"{head}\r\n\r\n{body}".encode()


async def exchange(streams: Streams, request: bytes) -> None:
    """Returns once the server has confirmed the request."""
    reader, writer = streams
    writer.write(request)
    head = await reader.readuntil(b"\r\n\r\n")

    if length := re.search(rb"content-length: (\d+)", head.lower()):
        body = await reader.readexactly(int(length[1]))
    else:
        body = b""
        while chunk_len := int(await reader.readline(), 16):
            body += await reader.readexactly(chunk_len + 2)
        await reader.readline()

    if not head.startswith(b"HTTP/1.1 200"):
        raise ConnectionError(f"a write has failed: {head + body!r}")


@asynccontextmanager
async def running(kind: type[Server], parent: Path, is_slow: bool) -> AsyncIterator[Server]:
    """Runs a server with an empty directory, and waits for its first write."""
    with tempfile.TemporaryDirectory(dir=parent) as folder:
        server = kind(Path(folder))
        strace = ["strace", "-Df", "--seccomp-bpf", "-o/dev/null", "-etrace=fsync,fdatasync"]
        strace += [f"-einject=fsync,fdatasync:delay_exit={SLOW_SYNC_MS}ms"]
        command = strace + server.command if is_slow else server.command

        process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            await asyncio.wait_for(first_write(server), START_TIMEOUT_S)
            yield server
        finally:
            process.kill()
            process.wait()


async def first_write(server: Server) -> None:
    while True:
        try:
            streams = await server.connect()
            await exchange(streams, server.request({"first": new_value()}))
            return streams[1].close()
        except OSError:
            await asyncio.sleep(0.05)


async def writes_per_second(server: Server, load: Load, seconds: float) -> float:
    async def client(number: int) -> int:
        key = "shared" if load.shares_key else f"client/{number}"
        streams, count = await server.connect(), 0
        while time.monotonic() - start < seconds:
            await exchange(streams, server.request({key: new_value()}))
            count += 1
        streams[1].close()
        return count

    start = time.monotonic()
    counts = await asyncio.gather(*map(client, range(load.clients)))
    return sum(counts) / (time.monotonic() - start)


async def batch_ms(server: Server) -> float:
    streams, times = await server.connect(), []
    for _ in range(BATCHES):
        request = server.request({f"batch/{key}": new_value() for key in range(BATCH_KEYS)})
        start = time.monotonic()
        await exchange(streams, request)
        times.append(1_000 * (time.monotonic() - start))
    streams[1].close()
    return statistics.median(times)


async def measure(parent: Path, rounds: int, seconds: float) -> list[str]:
    """Returns the rows of the table."""
    figures: dict[str, dict[type[Server], list[float]]] = defaultdict(lambda: defaultdict(list))
    for is_slow, loads in LOADS.items():
        disk = f", {SLOW_SYNC_MS} ms more per fsync" if is_slow else ""
        for kind in SERVERS * rounds:
            async with running(kind, parent, is_slow) as server:
                for load in loads:
                    rate = await writes_per_second(server, load, seconds)
                    figures[f"{load.label}{disk} (writes/s)"][kind].append(rate)
                label = f"a batch of {BATCH_KEYS:,} keys{disk} (ms)"
                figures[label][kind].append(await batch_ms(server))

    return [
        f"| {label} | {' | '.join(rounded_median(runs[kind]) for kind in SERVERS)} |"
        for label, runs in figures.items()
    ]


def rounded_median(figures: list[float]) -> str:
    return f"{float(f'{statistics.median(figures):.2g}'):,g}"


def render(rows: list[str], file_system: str) -> str:
    etcd = subprocess.check_output(["etcd", "--version"], text=True).split()[2]
    setup = results.describe_setup()
    hardware = f"{setup['cores']} cores ({setup['processor']}) and {file_system}"

    head = [f"| values of {VALUE_BYTES} bytes | agent | etcd {etcd} |", "| --- | ---: | ---: |"]
    caption = f"*Measured with version {setup['version']} on {hardware}.*"
    return "\n".join([*head, *rows, "", caption, ""])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--folder", type=Path, default="/var/tmp", help="on the disk to measure")
    parser.add_argument("--smoke", action="store_true", help="run briefly, and change no file")
    arguments = parser.parse_args()

    findmnt = ["findmnt", "--noheadings", "--output=FSTYPE", f"--target={arguments.folder}"]
    file_system = subprocess.check_output(findmnt, text=True).split()[-1]
    if file_system in ("tmpfs", "ramfs"):
        sys.exit(f"{arguments.folder} is in memory; choose a --folder on a disk")

    rounds, seconds = (1, 0.2) if arguments.smoke else (3, 1.5)
    table = render(asyncio.run(measure(arguments.folder, rounds, seconds)), file_system)
    print(table)
    if not arguments.smoke:
        PAGE.write_text(TABLE.sub(lambda _: table, PAGE.read_text(), count=1))


if __name__ == "__main__":
    main()
