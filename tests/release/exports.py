"""Checks that a crate still exports every released path.

cargo-semver-checks does not see what a crate re-exports from another one, and most of the library's
names are such.
"""

import argparse
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any


def below(index: dict[str, Any], module: dict[str, Any], path: str) -> Iterator[str]:
    for item in (index[str(number)] for number in module["inner"]["module"]["items"]):
        if item["visibility"] != "public":
            continue
        use = item["inner"].get("use")
        if use and use["is_glob"]:
            yield f"{path}::* from {use['name']}"
        elif use:
            yield f"{path}::{use['name']}"
        else:
            yield f"{path}::{item['name']}"
            # The feature `__fuzzing` is not part of the API.
            if "module" in item["inner"] and item["name"] != "fuzzing":
                yield from below(index, item, f"{path}::{item['name']}")


def exports(file: Path) -> set[str]:
    crate = json.loads(file.read_text())
    root = crate["index"][str(crate["root"])]
    return set(below(crate["index"], root, root["name"]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("released", type=Path, help="rustdoc's JSON of the released crate")
    parser.add_argument("current", type=Path, help="the same of the current one")
    args = parser.parse_args()
    if missing := exports(args.released) - exports(args.current):
        sys.exit("\n  ".join(["released, but no longer exported:", *sorted(missing)]))


if __name__ == "__main__":
    main()
