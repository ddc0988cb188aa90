"""scenarios.py DEPLOY prints tests of the alert rules and the dashboard, for promtool."""

import json
import sys
from dataclasses import dataclass, replace
from pathlib import Path

from cluster import FOREVER, Run, scrape

# When the trouble begins, and when each scenario ends, in seconds.
BEGIN = 240
DURATION = 840
LASTING = range(BEGIN, FOREVER)
DISAGREE = "ChitchatNodesDisagree"
MISSING = "ChitchatNodesMissing"


@dataclass
class Scenario:
    name: str
    runs: list[Run]
    # These alerts fire at the end, and no other ever does.
    fires: tuple[str, ...] = ()
    expected_nodes: int | None = None


def steady(nodes: int) -> list[Run]:
    return [Run(node) for node in range(nodes)]


def rollout(nodes: int, pace: int, down: int, ends_as: str = "left") -> list[Run]:
    runs = []
    for node in range(nodes):
        end = BEGIN + node * pace
        runs.append(Run(node, end=end, ends_as=ends_as))
        runs.append(Run(node, start=end + down, join_time=1))
    return runs


def as_pods(runs: list[Run]) -> list[Run]:
    """Each process has a new address, waits for DNS, and is no target after its end."""
    return [
        replace(run, address=str(run.start), join_time=32, scraped_until=run.end) for run in runs
    ]


def scenarios() -> list[Scenario]:
    joiners = [Run(node, start=BEGIN + 20 * node) for node in range(3, 20)]
    leavers = [Run(node, end=BEGIN + 20 * node) for node in range(3, 20)]
    cut_off = Run(50, cut_off=LASTING)
    both = (DISAGREE, MISSING)
    return [
        Scenario("a rollout", rollout(15, pace=14, down=4), expected_nodes=15),
        Scenario("a rollout in step with the scrapes", rollout(40, pace=15, down=4)),
        Scenario("always three are down", rollout(30, pace=20, down=60), expected_nodes=30),
        Scenario("a rollout without leaves", rollout(20, pace=30, down=30, ends_as="dead")),
        Scenario("reboots", rollout(3, pace=200, down=190), expected_nodes=3),
        Scenario("all restart at once", rollout(5, pace=0, down=20), expected_nodes=5),
        Scenario("a rollout of pods", as_pods(rollout(15, pace=40, down=8)), expected_nodes=15),
        Scenario("scaling out", as_pods(steady(3) + joiners)),
        Scenario("scaling in", as_pods(steady(3) + leavers)),
        Scenario("a node is scraped twice", [*steady(3), Run(0, address="second")]),
        Scenario("a short outage", [*steady(3), Run(3, cut_off=range(BEGIN, BEGIN + 55))]),
        Scenario("a node is cut off", [*steady(3), cut_off], both),
        Scenario("equal halves", [*steady(2), cut_off, replace(cut_off, node=51)], both),
        Scenario("cut off in a rollout", [*rollout(20, pace=30, down=4), cut_off], (DISAGREE,)),
        Scenario("cut off after scaling in", [*steady(2), Run(2, end=0), cut_off], both),
        Scenario(
            "cut off from Prometheus too",
            [*steady(3), replace(cut_off, scraped_until=BEGIN)],
            (MISSING,),
        ),
        Scenario("a node never joins", [*steady(3), Run(3, join_time=FOREVER)], (DISAGREE,)),
        Scenario(
            "a duplicate that is scraped alone",
            [Run(0, scraped_until=0), Run(1, is_duplicate=True)],
            (DISAGREE,),
        ),
        Scenario("a node stays dead", [*steady(3), Run(3, end=BEGIN, ends_as="dead")], (MISSING,)),
        Scenario(
            "a dead node was replaced",
            [*steady(3), Run(3, end=0, ends_as="dead")],
            expected_nodes=3,
        ),
        Scenario("a restart fails", [*steady(2), Run(2, end=BEGIN)], (MISSING,), expected_nodes=3),
        Scenario("no node is left", [Run(0, end=BEGIN)], (MISSING,), expected_nodes=1),
    ]


def test(
    name: str, series: dict[str, str], queries: list[str], expected: dict[str, int]
) -> dict[str, object]:
    """At the end, each query returns the expected value for each set of labels."""
    samples = [{"labels": labels, "value": value} for labels, value in expected.items()]
    return {
        "name": name,
        "interval": "1s",
        "input_series": [{"series": key, "values": values} for key, values in series.items()],
        "promql_expr_test": [
            # Older versions of promtool print only the query of a failed test.
            {"expr": f"{query} # {name}", "eval_time": f"{DURATION}s", "exp_samples": samples}
            for query in queries
        ],
    }


def alert_test(scenario: Scenario, interval: int) -> dict[str, object]:
    series = scrape(scenario.runs, interval, DURATION)
    if scenario.expected_nodes is not None:
        series['chitchat:expected_nodes{cluster_id="c"}'] = f"{scenario.expected_nodes}x{DURATION}"
    queries = [
        'count by (alertname) (ALERTS{alertstate="firing"})',
        'count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))',
    ]
    expected = {f'{{alertname="{alert}"}}': 1 for alert in scenario.fires}
    return test(f"{scenario.name}, scraped every {interval} s", series, queries, expected)


def panel_tests(dashboard: Path) -> list[dict[str, object]]:
    node = 'cluster_id="c",node_id="a"'
    with_secret = 'cluster_id="c",node_id="b"'
    rising = f"0+4x{DURATION}"
    series = {
        f'chitchat_send_errors_total{{{node},reason="queue_full"}}': rising,
        f'chitchat_messages_dropped_total{{{node},reason="send_failed"}}': rising,
        f'chitchat_messages_dropped_total{{{node},reason="malformed"}}': rising,
        f"chitchat_certificate_expiry_timestamp_seconds{{{node}}}": f"{DURATION + 60}x{DURATION}",
        f"chitchat_certificate_expiry_timestamp_seconds{{{with_secret}}}": (
            f"253402300799x{DURATION}"
        ),
    }
    shown = {
        "Messages not sent": {
            '{node_id="a",reason="queue_full"}': 4,
            '{node_id="a",reason="send_failed"}': 4,
        },
        "Time until certificates expire": {f"{{{node}}}": 60},
    }
    text = dashboard.read_text().replace("$cluster", "c").replace("$__rate_interval", "1m")
    queries = {panel["title"]: panel["targets"][0]["expr"] for panel in json.loads(text)["panels"]}
    return [test(title, series, [f"round({queries[title]})"], shown[title]) for title in shown]


def main() -> None:
    deploy = Path(sys.argv[1]).resolve()
    alerts = [alert_test(scenario, interval) for scenario in scenarios() for interval in [15, 60]]
    tests = {
        "rule_files": [str(deploy / "prometheus/alerts.yml")],
        "evaluation_interval": "15s",
        "tests": alerts + panel_tests(deploy / "grafana/chitchat.json"),
    }
    json.dump(tests, sys.stdout)


if __name__ == "__main__":
    main()
