#!/usr/bin/env python3
"""Measures the comparisons with other libraries, and rewrites their tables and the chart.

Needs Linux with user namespaces, iproute2, gnuplot, and an idle machine with two cores or more.
These environment variables name prebuilt programs, which are otherwise built first:
CHITCHAT_BENCHES, CHITCHAT_BENCH_IROH and, for the section `serf`, CHITCHAT_AGENT.
"""

import argparse
import sys

import pages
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
        help=f"any of {', '.join(sections.ALL)} (default: all but serf)",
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
    failures = 0
    for name, jobs in plans.items():
        runs = runner.run_all(name, jobs)
        failures += len(jobs) - len(runs)
        measured[name] = results.Section(results.describe_setup(), runs)
        if not arguments.smoke:
            measured[name].save(name)

    data = measured if arguments.smoke else results.load_all()
    rendered = tables.render_all(data)
    for name, table in rendered.items():
        print(f"## {name}\n\n{table}\n")

    if not arguments.smoke:
        pages.rewrite_tables(rendered)
        pages.redraw_chart(data)

    if failures:
        print(f"{failures} runs failed and are left out; repeat their sections", file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
