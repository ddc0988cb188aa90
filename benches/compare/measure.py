#!/usr/bin/env python3
"""Measures the comparisons with other libraries, and rewrites their tables and the chart.

After a failed run, an undelivered write or a missing figure, it fails and changes no page.

Needs Linux with user namespaces, iproute2, gnuplot, and an idle machine with two cores or more.
These environment variables name prebuilt programs, which are otherwise built first:
CHITCHAT_BENCHES, CHITCHAT_BENCH_IROH and, for the sections `serf` and `consul`, CHITCHAT_AGENT.
CONSUL is the path of Consul, if PATH does not have it.
"""

import argparse
import sys
from pathlib import Path

import chart
import pages
import programs
import results
import runner
import sections
import tables


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "sections",
        nargs="*",
        metavar="SECTION",
        help=f"any of {', '.join(sections.ALL)} (default: all but serf and consul)",
    )
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--smoke", action="store_true", help="run tiny clusters once, and change no file"
    )
    mode.add_argument(
        "--recorded", action="store_true", help="measure nothing, and use the recorded results"
    )

    arguments = parser.parse_args()
    for name in arguments.sections:
        if name not in sections.ALL:
            parser.error(f"there is no section {name}; see --help")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    names = [] if arguments.recorded else arguments.sections or sections.DEFAULT

    # Planning builds the programs, which must not disturb a measurement.
    plans = {name: sections.plan(name, arguments.smoke) for name in names}

    measured = {}
    for name, jobs in plans.items():
        measured[name] = results.Section(results.describe_setup(), runner.run_all(name, jobs))
        if not arguments.smoke:
            measured[name].save(name)

    if arguments.smoke:
        _, problems = review(measured, tables.covered_by(measured))
    else:
        problems = publish(results.load_all(), programs.ROOT)

    if problems:
        print(
            *problems,
            "No page was changed; repeat the sections of these cases.",
            sep="\n",
            file=sys.stderr,
        )
    return 1 if problems else 0


def review(data: tables.Data, wanted: list[tables.Table]) -> tuple[dict[str, str], list[str]]:
    """Prints the tables that are complete. Returns them by name, and all problems."""
    problems = [
        f"{run.case}, {run.subject}: {problem}"
        for section in data.values()
        for run in section.runs
        if (problem := run.problem())
    ]

    rendered = {}
    for table in wanted:
        try:
            rendered[table.__name__] = tables.render(table, data)
        except results.MissingFigure as error:
            problems.append(f"{error}, which the table {table.__name__} needs")

    for name, text in rendered.items():
        print(f"## {name}\n\n{text}\n")
    return rendered, problems


def publish(data: tables.Data, root: Path) -> list[str]:
    """Rewrites the pages and the chart below `root`, unless there are problems to return."""
    rendered, problems = review(data, list(tables.TABLES))
    if problems:
        return problems

    files = {**pages.with_tables(root, rendered), root / chart.PATH: chart.draw(data)}
    for path, text in files.items():
        path.write_text(text)
    return []


if __name__ == "__main__":
    sys.exit(main())
