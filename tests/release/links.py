"""Checks that the documents' links resolve, and that the pages named in other files exist.

Sources, alerts and deployment files name a page by its path from the root of the repository. Links
to other sites are not checked.
"""

import posixpath
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from urllib.parse import unquote

CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`]*`")
HEADING = re.compile(r"^#+ +(.*)$", re.MULTILINE)
LINK = re.compile(r'(?:\]\(|^\[[^]\n]+\]: +|\b(?:href|src|srcset)=")([^\s)"]+)', re.MULTILINE)
REFERENCE = re.compile(r"\]\[([^]]+)\]")

# A path without a directory must be in capitals, like the pages in the root. Other such names are
# relative to something that only the code around them determines.
NAMED_PAGE = re.compile(r"(?<![\w/.$-])(?:(?:[\w-]+/)+[\w-]+|[A-Z]+)\.md\b(?:#[\w-]+)?")


def blank(pattern: re.Pattern[str], text: str) -> str:
    """Removes all matches, and preserves line numbers."""
    return pattern.sub(lambda match: "\n" * match[0].count("\n"), text)


def anchors(page: str) -> Iterator[str]:
    """Derives the anchors from the headings, as GitHub does.

    >>> list(anchors("# The `auto` transport\\n## 0.1.9\\n## Added\\n## Added"))
    ['the-auto-transport', '019', 'added', 'added-1']
    """
    seen: Counter[str] = Counter()
    for heading in HEADING.findall(blank(CODE_BLOCK, page)):
        anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        yield f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor
        seen[anchor] += 1


def broken_links(files: dict[str, str]) -> Iterator[str]:
    """Describes each broken link, given the text of every file by its path.

    >>> page = "# A\\n[1](#a) [2](#b) [3](../x.rs) [4](y.rs) [5][label] `[6](code)` [7](../d)"
    >>> source = "// See d/a.md#a, d/a.md#c and d/b.md."
    >>> print(*broken_links({"d/a.md": page, "x.rs": source}), sep="\\n")
    d/a.md:2: #b does not resolve
    d/a.md:2: y.rs does not resolve
    d/a.md:2: label does not resolve
    x.rs:1: d/a.md#c does not resolve
    x.rs:1: d/b.md does not resolve
    """
    targets = set(files)
    for path, text in files.items():
        targets.update(str(parent) for parent in PurePosixPath(path).parents)
        if path.endswith(".md"):
            targets.update(f"{path}#{anchor}" for anchor in anchors(text))

    for path, text in files.items():
        if path.endswith(".md"):
            yield from broken_in_page(path, text, targets)
        else:
            missing = (name for name in NAMED_PAGE.finditer(text) if name[0] not in targets)
            yield from (describe(path, name) for name in missing)


def broken_in_page(path: str, text: str, targets: set[str]) -> Iterator[str]:
    text = blank(CODE_BLOCK, text)
    prose = blank(CODE_SPAN, text)

    for link in LINK.finditer(prose):
        is_external = ":" in link[1]
        if not is_external and resolve(path, link[1]) not in targets:
            yield describe(path, link)

    for reference in REFERENCE.finditer(prose):
        if f"\n[{reference[1]}]: " not in prose:
            yield describe(path, reference)

    # A crate's README cannot have relative links, so it names pages in code spans.
    for span in CODE_SPAN.finditer(text):
        name = span[0].strip("`")
        if NAMED_PAGE.fullmatch(name) and name not in targets:
            yield describe(path, span)


def resolve(page: str, link: str) -> str:
    """Returns the target of a link, relative to the root."""
    if link.startswith("#"):
        return page + link
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), unquote(link)))


def describe(path: str, match: re.Match[str]) -> str:
    line = match.string.count("\n", 0, match.start()) + 1
    return f"{path}:{line}: {match[match.lastindex or 0]} does not resolve"


def tracked_files() -> dict[str, str]:
    script = Path(__file__).resolve()
    root = script.parents[2]
    names = subprocess.check_output(["git", "ls-files", "-z"], cwd=root, text=True).split("\0")

    files = {}
    for name in names:
        path = root / name
        # A symlinked page is checked at its origin. This script has deliberately broken examples.
        if path.is_symlink() or path == script:
            files[name] = ""
        elif path.is_file():
            files[name] = path.read_text(encoding="utf-8", errors="replace")
    return files


if __name__ == "__main__":
    if problems := list(broken_links(tracked_files())):
        sys.exit("\n".join(problems))
