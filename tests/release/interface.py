"""Checks that every name in interface.txt, which the release offers, is still there.

These are features, flags, variables, settings, exit codes, routes, JSON fields and metrics.
"""

import argparse
import http.client
import json
import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from agents import CLUSTER, PATIENCE, Cluster, temporary_cluster, until

RECORD = Path(__file__).with_suffix(".txt")
# The keys of these objects are data.
MAPS = ("keys", "failures", "trust_anchors", "trusted_cas", "identities_rejected", "send_errors")
JSON_TYPES = {bool: "boolean", int: "number", float: "number", str: "string"}
# Every setting of the released file.
SETTINGS = {
    "advertise": ["127.0.0.1:7280"],
    "insecure": True,
    "gossip_interval": "1s",
    "dead_node_grace_period": "1h",
    "on_sigterm": "stop",
    "log": "info,chitchat=debug",
    "tls.crls": [],
    "tls.crl_required": False,
    "tls.san_template": "chitchat://{cluster_id}/{node_id}",
    "admin.http": "127.0.0.1:0",
    "admin.http_hosts": ["example.org"],
    "admin.show": ["role"],
    "keys.role": "indexer",
    "cluster": CLUSTER,
    "node": "a",
    "listen": ["127.0.0.1:0"],
    "seeds": ["127.0.0.1:7280"],
    "transport": "quic",
    "tls.ca": "ca.pem",
    "tls.cert": "a/cert.pem",
    "tls.key": "a/key.pem",
    "admin.socket": "a.sock",
}


def fields(path: str, value: Any) -> Iterator[str]:
    """The path and type of each field. Optional ones that are null have no known type."""
    if isinstance(value, dict):
        if path.rpartition(".")[2] in MAPS:
            yield f"{path} map"
        else:
            for key, inner in value.items():
                yield from fields(f"{path}.{key}", inner)
    elif isinstance(value, list):
        for inner in value:
            yield from fields(f"{path}[]", inner)
    elif value is not None:
        yield f"{path} {JSON_TYPES[type(value)]}"


def schema_fields(path: str, schema: dict[str, Any]) -> Iterator[str]:
    """The same for an OpenAPI schema, which also covers what is rarely sent."""
    properties = schema.get("properties", {})
    path += "".join(f"({tag})" for tag in properties.get("type", {}).get("enum", []))
    for name, inner in properties.items():
        yield from schema_fields(f"{path}.{name}", inner)
    for inner in schema.get("oneOf", []) + schema.get("allOf", []):
        yield from schema_fields(path, inner)
    if "items" in schema:
        yield from schema_fields(f"{path}[]", schema["items"])
    elif not properties and (kind := schema.get("type", schema.get("$ref"))):
        yield from (f"{path} {json.dumps(value)}" for value in schema.get("enum", [kind]))


def in_source(root: Path) -> Iterator[str]:
    for file in root.glob("*/Cargo.toml"):
        manifest = tomllib.loads(file.read_text())
        package, features = manifest["package"], manifest.get("features", {})
        if package.get("publish", True):
            prefix = f"feature {package['name']}"
            yield from (f"{prefix} {name}" for name in features if not name.startswith("_"))
            # No program depends on a binary, so its defaults may change.
            if "bin" not in manifest:
                yield from (f"{prefix} default {name}" for name in features.get("default", []))
    # A node exports some metrics only after an event. A test keeps this table equal to the code.
    row = r"^\| `(chitchat_\w+)` \| (counter|gauge) \|[^|]*\| `?(\w*)"
    for metric in re.findall(row, (root / "docs/prometheus.md").read_text(), re.MULTILINE):
        yield " ".join(("metric", *metric)).strip()


def in_help(cluster: Cluster, binary: Path, *command: str) -> Iterator[str]:
    text = cluster.output(binary, *command, "--help")
    name = " ".join(("chitchat", *command))
    yield f"command {name}"
    for flags in re.findall(r"^  (?:(-\w), |    )(--[\w-]+)", text, re.MULTILINE):
        yield from (f"flag {name} {flag}" for flag in flags if flag)
    yield from (f"variable {name} {found}" for found in re.findall(r"\[env:\s+(\w+)", text))
    listed = text.partition("Commands:\n")[2].partition("\n\n")[0]
    for subcommand in re.findall(r"^  (?!help )(\S+)", listed, re.MULTILINE):
        yield from in_help(cluster, binary, *command, subcommand)


def in_settings(cluster: Cluster, binary: Path) -> Iterator[str]:
    lines = [f"{name} = {json.dumps(value)}" for name, value in SETTINGS.items()]
    (cluster.folder / "all.toml").write_text("\n".join(lines))
    rows = json.loads(cluster.output(binary, "agent", "--check", "--json", "--config", "all.toml"))
    yield from fields("json agent --check ", rows)
    yield from (f"setting {row['name']}" for row in rows)


def get(address: str, path: str) -> tuple[int, str]:
    connection = http.client.HTTPConnection(address, timeout=PATIENCE)
    connection.request("GET", path)
    with connection.getresponse() as response:
        return response.status, response.read().decode()


def over_http(address: str) -> Iterator[str]:
    until("the node is ready", lambda: get(address, "/ready")[0] == 200)
    api = json.loads(get(address, "/openapi.json")[1])
    for path, methods in api["paths"].items():
        for method, operation in methods.items():
            route = f"route {method.upper()} {path}"
            # The description may sum up errors as 4XX. The exact 404 is requested below.
            yield from (f"{route} {code[0]}XX" for code in operation["responses"])
            yield from (f"{route} {found['name']}=" for found in operation.get("parameters", []))
    for name, schema in api["components"]["schemas"].items():
        yield from schema_fields(f"schema {name}", schema)
    for path in (
        "/",
        "/live",
        "/metrics",
        "/v1/self",
        "/v1/nodes/a",
        "/v1/nodes/missing",
        "/v1/targets?port-key=p",
    ):
        yield f"status {path} {get(address, path)[0]}"
    yield from fields("json /v1/stats ", json.loads(get(address, "/v1/stats")[1]))


def in_use(cluster: Cluster, binary: Path) -> Iterator[str]:
    def printed(command: str, *args: str) -> Iterator[str]:
        ended = cluster.run(binary, *command.split(), "--json", *args)
        return fields(f"json {command} ", json.loads(ended.stdout or "null"))

    socket = ("--socket", "b.sock")
    yield from printed("cert ca", "--cluster", CLUSTER)
    yield from printed("cert issue", "--cluster", CLUSTER, "a", "b")
    yield from printed("cert show", "a/cert.pem")
    yield from in_settings(cluster, binary)
    first = cluster.start(binary, "a")
    second = cluster.start(binary, "b", "--admin-http", "127.0.0.1:0", "--admin-show", "p")
    yield from fields("json agent ", second.started)
    yield from printed("members", *socket, "b")
    until("the nodes have met", lambda: "a" in cluster.live_keys("b"))
    yield from over_http(second.started["http"])
    yield from printed("set", *socket, "role", "indexer")
    until("the key is there", lambda: "role" in cluster.live_keys("b")["b"])
    yield from printed("get", *socket, "b", "role")
    yield from printed("delete", *socket, "role")
    yield from printed("doctor", "--config", "b.toml")
    for command in (
        "members --socket b.sock",
        "cert show --cluster other a/cert.pem",
        "members --no-such-flag",
        "agent --config missing.toml",
        "members --socket missing.sock",
        "get --socket b.sock a missing",
    ):
        yield f"exit {cluster.run(binary, *command.split()).returncode} {command}"
    first.process.kill()
    until("the first node is dead", lambda: "a" not in cluster.live_keys("b"))
    yield from printed("forget", *socket, "a")
    yield from printed("leave", *socket)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path, help="the root of the workspace")
    parser.add_argument("agent", type=Path, help="the agent that was built from it")
    parser.add_argument("--record", action="store_true", help="write the list, for a new release")
    args = parser.parse_args()
    binary = args.agent.resolve()
    with temporary_cluster() as cluster:
        found = {*in_source(args.source), *in_help(cluster, binary), *in_use(cluster, binary)}
    if args.record:
        RECORD.write_text("".join(f"{line}\n" for line in sorted(found)))
    released = RECORD.read_text().splitlines()
    if missing := [line for line in released if line not in found]:
        sys.exit("\n  ".join(["released, but gone or changed:", *missing]))
    print(f"all {len(released)} released names are there")


if __name__ == "__main__":
    main()
