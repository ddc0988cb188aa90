#!/usr/bin/env python3
"""Decodes messages of the wire format, and prints them as JSON.

Follows wire-format.md, with only Python's standard library. Read it together with that
page, or use it to check a node's messages independently. It is not fast.

    decode.py FILE...          raw bytes, or vectors (name ends in .json); one line of JSON for each message
    decode.py -                one message in hexadecimal in each line of the standard input
    decode.py --hash CLUSTER   the hash of a cluster id

The exit status is 1 if anything is rejected. Python 3.9 or later.
"""

import ipaddress
import json
import sys
import unicodedata

MAGIC = b"\xc8\x17"
ENVELOPE_LEN = 31
VERSIONS = (2,)
COMPRESSED = 1
MAX_VERSION = 1 << 62
MAX_ID_LEN = 255
MAX_ELEMENTS = 65_536
MAX_PACKED = 65_536
MAX_CREDENTIAL = 32_768
MAX_HELD = 16
MAX_RATIO = 16
MAX_DECOMPRESSED_LEN = 16 << 20
KINDS = ["unsupported", "gossip", "rejected"]
BUCKET = 32
REASONS = ["generation_from_the_future", "too_many_nodes"]


class Rejected(Exception):
    """The bytes are not a valid message. `args` are the class of the error and the reason."""


def malformed(reason):
    return Rejected("malformed", reason)


# --- Numbers, strings, lists ----------------------------------------------------------------------


class Reader:
    """The remaining bytes of a body."""

    def __init__(self, data):
        self.data = data
        self.at = 0
        self.elements = MAX_ELEMENTS

    def left(self):
        return len(self.data) - self.at

    def take(self, count):
        if count > self.left():
            raise Rejected("truncated", "the message is truncated")
        taken = self.data[self.at : self.at + count]
        self.at += count
        return taken

    def byte(self):
        return self.take(1)[0]

    def varint(self, bits):
        """7 bits per byte, lowest first, within the range and length of the type."""
        value = 0
        for index in range((bits + 6) // 7):
            byte = self.byte()
            value |= (byte & 0x7F) << (7 * index)
            if byte < 0x80:
                break
        else:
            raise malformed("a number is too large")
        if value >> bits:
            raise malformed("a number is too large")
        return value

    def u16(self):
        return self.varint(16)

    def u32(self):
        return self.varint(32)

    def u64(self):
        return self.varint(64)

    def i64(self):
        """Zigzag."""
        value = self.u64()
        return -(value + 1) // 2 if value & 1 else value // 2

    def u64le(self):
        return int.from_bytes(self.take(8), "little")

    def string(self):
        data = self.take(self.u64())
        try:
            return data.decode("utf-8", "strict")
        except UnicodeDecodeError:
            raise malformed("a string is not UTF-8") from None

    def option(self, read):
        tag = self.byte()
        if tag > 1:
            raise malformed("an invalid tag of an optional value")
        return read() if tag else None

    def list(self, shortest, read):
        """A count, which must be plausible for the remaining bytes, then the elements."""
        return self.items(self.u64(), shortest, read)

    def items(self, count, shortest, read):
        if count * shortest > self.left():
            raise Rejected("truncated", "the message is truncated")
        self.elements -= count
        if self.elements < 0:
            raise malformed("more than 65,536 list elements")
        return [read() for _ in range(count)]

    def flags(self, *names):
        """The names of the flags that are set."""
        value = self.byte()
        if value >> len(names):
            raise malformed("unknown flags")
        return {name for bit, name in enumerate(names) if value >> bit & 1}

    def choice(self, names):
        index = self.u32()
        if index >= len(names):
            raise malformed("it violates the format")
        return names[index]

    def version(self):
        return bounded(self.u64())


def bounded(value):
    if value > MAX_VERSION:
        raise malformed("a version, heartbeat or generation above 2^62")
    return value


def above(base, difference, strictly=False):
    if strictly and difference == 0:
        raise malformed("a version occurs twice")
    return bounded(base + difference)


def hexadecimal(value):
    return f"{value:016x}"


# --- Envelope -------------------------------------------------------------------------------------


def siphash13(key, data):
    """SipHash-1-3 with 64 bits."""
    mask = (1 << 64) - 1
    k0, k1 = (int.from_bytes(key[at : at + 8], "little") for at in (0, 8))
    v = [k0 ^ 0x736F6D6570736575, k1 ^ 0x646F72616E646F6D, k0 ^ 0x6C7967656E657261, k1 ^ 0x7465646279746573]

    def rotate(value, count):
        return (value << count | value >> (64 - count)) & mask

    def rounds(count):
        for _ in range(count):
            v[0] = (v[0] + v[1]) & mask
            v[1] = rotate(v[1], 13) ^ v[0]
            v[0] = rotate(v[0], 32)
            v[2] = (v[2] + v[3]) & mask
            v[3] = rotate(v[3], 16) ^ v[2]
            v[0] = (v[0] + v[3]) & mask
            v[3] = rotate(v[3], 21) ^ v[0]
            v[2] = (v[2] + v[1]) & mask
            v[1] = rotate(v[1], 17) ^ v[2]
            v[2] = rotate(v[2], 32)

    whole = len(data) // 8 * 8
    words = [int.from_bytes(data[at : at + 8], "little") for at in range(0, whole, 8)]
    words.append(int.from_bytes(data[whole:], "little") | (len(data) & 0xFF) << 56)
    for word in words:
        v[3] ^= word
        rounds(1)
        v[0] ^= word
    v[2] ^= 0xFF
    rounds(3)
    return v[0] ^ v[1] ^ v[2] ^ v[3]


def cluster_hash(cluster_id):
    return siphash13(b"chitchat cluster", cluster_id.encode("utf-8"))


def lz4_block(block, length):
    """Decompresses one block, which must give exactly `length` bytes."""
    bad = malformed("the compressed body is not an lz4 block")
    out = bytearray()
    at = 0

    def extended(count):
        nonlocal at
        if count == 15:
            while True:
                if at >= len(block):
                    raise bad
                count += block[at]
                at += 1
                if block[at - 1] != 255:
                    break
        return count

    while True:
        if at >= len(block):
            raise bad
        token = block[at]
        at += 1
        literals = extended(token >> 4)
        if at + literals > len(block) or len(out) + literals > length:
            raise bad
        out += block[at : at + literals]
        at += literals
        if at == len(block):
            break
        if at + 2 > len(block):
            raise bad
        offset = int.from_bytes(block[at : at + 2], "little")
        at += 2
        count = extended(token & 15) + 4
        if not 0 < offset <= len(out) or len(out) + count > length:
            raise bad
        for _ in range(count):
            out.append(out[-offset])
    if len(out) != length:
        raise malformed("the compressed body is shorter than declared")
    return bytes(out)


def plain_body(message, compressed):
    body = message[ENVELOPE_LEN:]
    limit = MAX_DECOMPRESSED_LEN
    length = len(body)
    if compressed:
        reader = Reader(body)
        length = reader.u64()
        limit = min(limit, MAX_RATIO * len(message))
    if length > limit:
        raise Rejected("too_large", f"a body of {length} bytes, and the limit is {limit}")
    return lz4_block(body[reader.at :], length) if compressed else body


def decode(message):
    """Decodes a message. Raises `Rejected`."""
    if message[:2] != MAGIC[: len(message)]:
        raise Rejected("not_ours", "not a message of this protocol")
    reader = Reader(message)
    reader.take(2)
    version, kind, flags, oldest, newest = reader.take(5)
    cluster, nonce, echo = reader.u64le(), reader.u64le(), reader.u64le()
    if not oldest <= version <= newest:
        raise malformed("the version is outside the sender's own range")
    if kind != 0 and version not in VERSIONS:
        raise Rejected("unsupported_version", f"wire version {version}")
    if flags & ~COMPRESSED or (kind == 0 and flags):
        raise malformed("unknown flags in the envelope")
    if kind >= len(KINDS):
        raise Rejected("unknown_kind", f"unknown message kind {kind}")
    if kind == 0 and reader.left():
        raise malformed("an unsupported response with a body")
    plain = plain_body(message, bool(flags & COMPRESSED))
    body = None
    if kind != 0:
        reader = Body(plain)
        body = reader.read(KINDS[kind])
        if KINDS[kind] == "gossip":
            body["annex"] = annex(reader) if reader.left() else None
        if reader.left():
            raise malformed("extra bytes after the message")
    return {
        "version": version,
        "kind": KINDS[kind],
        "compressed": bool(flags & COMPRESSED),
        "reads": [oldest, newest],
        "cluster_id_hash": hexadecimal(cluster),
        "nonce": hexadecimal(nonce),
        "echo": hexadecimal(echo),
        "body": body,
    }


# --- Body -----------------------------------------------------------------------------------------


class Body(Reader):
    tenth_of_interval_us = 0

    def read(self, kind):
        header = self.header()
        if kind == "rejected":
            return {**header, "reason": self.choice(REASONS)}
        flags = self.flags("reply", "followed", "more", "index", "wants", "have", "give")
        index = self.announced(self.u32) if "index" in flags else 0
        gossip = {
            "is_reply": "reply" in flags,
            "part": {"index": index, "last": "followed" not in flags, "more": "more" in flags},
            "wants": self.announced(self.u64) if "wants" in flags else 0,
            "have": self.digest() if "have" in flags else None,
            "give": filled(self.list(54, self.delta)) if "give" in flags else [],
        }
        self.check_length(gossip["give"])
        has_set = gossip["is_reply"] or gossip["have"] and gossip["have"]["scope"]["kind"] == "set"
        if header["sender"]["position"] is not None and not has_set:
            raise malformed("a position without a member set")
        return {**header, **gossip}

    def check_length(self, deltas):
        """Longer messages exist only because of a long value."""
        entries = (entry for delta in deltas for entry in delta["entries"])
        values = sum(len((entry["value"] or "").encode()) for entry in entries)
        if len(self.data) - values > MAX_PACKED:
            raise malformed("more than 64 KiB besides values")
        if sum(len(delta["kept"]) for delta in deltas) > MAX_PACKED // 4:
            raise malformed("more than 16,384 kept versions")

    @staticmethod
    def announced(read):
        value = read()
        if value == 0:
            raise malformed("an optional number is zero")
        return value

    def header(self):
        flags = self.flags("observer", "observed", "about_you", "proof", "position")
        if "proof" in flags and "about_you" not in flags:
            raise malformed("a proof without a report")
        interval = self.u32()
        if not 1 <= interval <= 3_600_000:
            raise malformed("a gossip interval below 1 ms or above 1 h")
        self.tenth_of_interval_us = interval * 100
        if "position" in flags:
            who = {"node_id": None, "incarnation": None, "position": self.u32()}
        else:
            who = {"node_id": self.node_id(), "incarnation": self.incarnation(), "position": None}
        sender = {**who, "heartbeat": self.version(), "age": self.age(self.u64()), "version": self.version()}
        observed = self.address() if "observed" in flags else None
        report = None
        if "about_you" in flags:
            report = {
                "incarnation": self.incarnation(),
                "heartbeat": self.version(),
                "age": self.known_age(),
                "version": self.version(),
                "proof": None,
            }
        if "proof" in flags:
            report["proof"] = {"credential": self.credential(), "head": self.head()}
        return {
            "interval_ms": interval,
            "sender": sender,
            "observer": "observer" in flags,
            "observed": observed,
            "about_you": report,
        }

    def node_id(self):
        text = self.string()
        if not 1 <= len(text.encode()) <= MAX_ID_LEN or any(unicodedata.category(it) == "Cc" for it in text):
            raise malformed("a node id is empty, too long, or has a control character")
        return text

    def incarnation(self):
        return {"generation": self.version(), "boot": hexadecimal(self.u64le())}

    def age(self, tenths):
        """In tenths of the sender's interval."""
        return min(tenths, min(((1 << 64) - 1) // self.tenth_of_interval_us, (1 << 64) - 2))

    def known_age(self):
        value = self.u64()
        return self.age(value - 1) if value else None

    def address(self):
        octets = {"v4": 4, "v6": 16}[self.choice(["v4", "v6"])]
        ip = ipaddress.ip_address(self.take(octets))
        return f"[{ip}]:{self.u16()}" if octets == 16 else f"{ip}:{self.u16()}"

    # Digests

    def digest(self):
        digest = {
            "scope": self.scope(), "cells": [], "silent": None, "newer": [], "listed": [],
            "version_hashes": [], "versions": [],
        }
        scope = digest["scope"]
        if scope["kind"] == "unknown_set":
            return digest
        count = scope["count"] if "count" in scope else len(scope["hashes"])
        if scope["kind"] in ("set", "range"):
            cells = digest["cells"] = self.cells(count)
            if "silent" in cells:
                digest["silent"] = self.take(4)[::-1].hex()
            buckets = (count + BUCKET - 1) // BUCKET
            digest["version_hashes"] = [self.take(2)[::-1].hex() for _ in range(buckets)]
            digest["versions"] = self.positions(count, 1, self.log_state)
            return digest
        flags = self.flags("newer", "listed", "versions", "all_versions")
        if "newer" in flags:
            bits = self.bits()
            positions = filled([position for position in range(count) if bits(1)])
            bits(None)
            cells = self.cells(len(positions))
            if "silent" in cells:
                raise malformed("a later heartbeat without a value")
            digest["newer"] = [{"position": at, "cell": cell} for at, cell in zip(positions, cells)]
        if "listed" in flags:
            digest["listed"] = filled(self.positions(count, 2, self.heartbeat))
        if {"versions", "all_versions"} <= flags:
            raise malformed("two lists of versions")
        if "versions" in flags:
            digest["versions"] = filled(self.positions(count, 1, self.log_state))
        if "all_versions" in flags:
            at = iter(range(count))
            digest["versions"] = filled(self.items(count, 1, lambda: self.log_state(next(at))))
        return digest

    def scope(self):
        kind = self.byte()
        if kind == 0:
            return {"kind": "set", "fingerprint": hexadecimal(self.u64le()), "first": self.u32(), "count": self.u32()}
        if kind == 1:
            start = self.string()
            if len(start.encode()) > MAX_ID_LEN:
                raise malformed("the start of a range is too long")
            end = self.option(self.node_id)
            if end is not None and end.encode() <= start.encode():
                raise malformed("a digest of an empty range")
            return {"kind": "range", "start": start, "end": end, "hashes": self.hashes()}
        if kind == 2:
            return {"kind": "some", "nonce": hexadecimal(self.u64le()), "hashes": self.hashes()}
        if kind in (3, 4):
            return {"kind": "request", "count": self.u32(), "same_set": kind == 3}
        if kind == 5:
            return {"kind": "unknown_set"}
        raise malformed("an unknown digest scope")

    def hashes(self):
        return self.list(4, lambda: self.take(4)[::-1].hex())

    def bits(self):
        """A function that returns the next bits, lowest first. `None` ends them: the rest of the last byte is 0."""
        waiting, ready = 0, 0

        def take(width):
            nonlocal waiting, ready
            if width is None:
                if waiting:
                    raise malformed("extra bits at the end")
                return None
            if ready < width:
                waiting, ready = waiting | self.byte() << ready, ready + 8
            taken = waiting & (1 << width) - 1
            waiting, ready = waiting >> width, ready - width
            return taken

        return take

    def cells(self, count):
        if (count + 1) // 2 > self.left():
            raise Rejected("truncated", "the message is truncated")
        if count > 2 * MAX_ELEMENTS:
            raise malformed("more than 131,072 cells")
        bits = self.bits()
        cells = [self.cell(bits) for _ in range(count)]
        bits(None)
        return cells

    @staticmethod
    def cell(bits):
        age = bits(4)
        if age == 15:
            return "silent"
        if age == 14:
            age += bits(4)
        return {"heartbeat": bits(3), "age": age}

    def positions(self, count, shortest, read):
        """Elements of members. Each starts with the number of skipped positions."""
        following = 0

        def element():
            nonlocal following
            position = following + self.u32()
            if position >= count:
                raise malformed("a position is out of range")
            following = position + 1
            return read(position)

        return self.list(shortest + 1, element)

    def heartbeat(self, position):
        return {"position": position, "heartbeat": self.version(), "age": self.known_age()}

    def log_state(self, position):
        first = self.u64()
        state = {"position": position, "version": bounded(first >> 1), "progress": None}
        if first & 1:
            to, max_watermark, head = self.u64(), self.u64(), self.u64()
            early = self.option(lambda: [self.u64(), self.u64()])
            if early and early[0] >= bounded(early[1]):
                raise malformed("an empty range of versions")
            state["progress"] = {"to": bounded(to), "max_watermark": bounded(max_watermark), "head": bounded(head), "early": early}
        return state

    # Logs

    def head(self):
        flags = self.flags("signed")
        return {
            "version": self.version(),
            "last_gc_version": self.version(),
            "credential_version": self.version(),
            "entries": self.u64(),
            "bytes": self.u64(),
            "root": self.take(32).hex(),
            "signature": self.take(64).hex() if "signed" in flags else None,
        }

    def delta(self):
        delta = {
            "node_id": self.node_id(),
            "incarnation": self.incarnation(),
            "heartbeat": self.version(),
            "age": self.known_age(),
            "head": self.head(),
        }
        flags = self.u8_flags_of_part()
        start = self.version()
        delta["from"] = start
        delta["to"] = above(start, self.u64())
        delta["credential"] = self.credential() if "credential" in flags else None
        before = start

        def kept():
            nonlocal before
            before = above(before, self.u64(), strictly=True)
            return before

        delta["kept"] = self.list(1, kept) if "kept" in flags else []
        before = start

        def entry():
            nonlocal before
            difference, key = self.u64(), self.string()
            entry = {"key": key, **self.operation()}
            if not key:
                raise malformed("an empty key")
            before = above(before, difference, strictly=True)
            return {"version": before, **entry}

        delta["entries"] = self.list(4, entry)
        return delta

    def credential(self):
        length = self.u64()
        if length > MAX_CREDENTIAL:
            raise malformed("a credential of more than 32 KiB")
        return self.take(length).hex()

    def u8_flags_of_part(self):
        """Bit 0 is for heads."""
        flags = self.flags("-", "credential", "kept")
        if "-" in flags:
            raise malformed("unknown flags")
        return flags

    def operation(self):
        operation = self.choice(["delete", "set", "set_for"])
        value = None if operation == "delete" else self.string()
        lease = None
        if operation == "set_for":
            ttl, spent = self.u64(), self.u64()
            if spent > ttl:
                raise malformed("the elapsed time exceeds the time to live")
            lease = {"ttl_ms": ttl, "left_ms": ttl - spent}
        return {"value": value, "lease": lease}


def filled(elements):
    if not elements:
        raise malformed("an empty list")
    return elements


# --- Annex ----------------------------------------------------------------------------------------


def annex(reader: Reader) -> dict[str, object]:
    kind = reader.byte()
    if kind == 1:
        return {"kind": "pull", "held": reader.list(3, lambda: held(reader))}
    if kind == 2:
        offset, total = byte_range(reader)
        return {"kind": "piece", "offset": offset, "total": total}
    if kind == 3:
        return {"kind": "busy"}
    raise malformed("an unknown annex")


def held(reader: Reader) -> dict[str, object]:
    return {
        "credential_version": reader.version(),
        "early": reader.items(range_count(reader), 2, lambda: version_range(reader)),
        "pieces": reader.items(
            range_count(reader), 2, lambda: {"version": reader.version(), "bytes": byte_range(reader)}
        ),
    }


def range_count(reader: Reader) -> int:
    count: int = reader.u64()
    if count > MAX_HELD:
        raise malformed("more than 16 ranges")
    return count


def version_range(reader: Reader) -> tuple[int, int]:
    start = reader.version()
    return start, above(start, reader.u64(), strictly=True)


def byte_range(reader: Reader) -> tuple[int, int]:
    start, end = reader.u32(), reader.u32()
    if start >= end:
        raise malformed("an empty range of bytes")
    return start, end


# --- Command --------------------------------------------------------------------------------------


def read_file(path):
    """The messages in a file: test vectors, or one message in raw bytes."""
    with open(path, "rb") as file:
        data = file.read()
    if not path.endswith(".json"):
        return [(path, data)]
    return [(vector["name"], bytes.fromhex(vector["bytes"])) for vector in json.loads(data)]


def main(arguments):
    if len(arguments) == 2 and arguments[0] == "--hash":
        print(hexadecimal(cluster_hash(arguments[1])))
        return 0
    if arguments == ["-"]:
        messages = ((str(line), bytes.fromhex(text)) for line, text in enumerate(sys.stdin, 1))
    elif arguments and not arguments[0].startswith("-"):
        messages = (message for path in arguments for message in read_file(path))
    else:
        print(__doc__.strip(), file=sys.stderr)
        return 2
    status = 0
    for name, message in messages:
        try:
            result = {"message": decode(message)}
        except Rejected as rejected:
            result = dict(zip(("error", "reason"), rejected.args))
            status = 1
        print(json.dumps({"from": name, **result}))
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
