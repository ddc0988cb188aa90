"""A model of a cluster, and the series that Prometheus would scrape from it.

Prometheus scrapes each node at another moment. So it never has one picture of the cluster, and it
misses restarts that fall between two scrapes. All times are in seconds.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass

FOREVER = 10**9


@dataclass
class Run:
    """One process of a node."""

    node: int
    start: int = -3_600
    end: int = FOREVER
    # What peers call the node after the end.
    ends_as: str = "left"
    join_time: int = 0
    # Nodes that are cut off see only each other.
    cut_off: range = range(0)
    # Another value is another target of Prometheus.
    address: str = "first"
    scraped_until: int = FOREVER
    is_duplicate: bool = False

    def has_joined(self, time: int) -> bool:
        return time >= self.start + self.join_time


def view(observer: Run, runs: list[Run], time: int) -> Counter[str]:
    """The number of nodes that the observer sees, by status."""
    statuses = {}
    for run in runs:
        if not (run.has_joined(time) and observer.has_joined(time)):
            continue
        if time >= run.end:
            statuses[run.node] = run.ends_as
        elif (time in run.cut_off) != (time in observer.cut_off):
            statuses[run.node] = "dead"
        else:
            statuses[run.node] = "alive"
    statuses[observer.node] = "duplicate" if observer.is_duplicate else "alive"
    return Counter(statuses.values())


def scrape(runs: list[Run], interval: int, duration: int) -> dict[str, str]:
    """The values of each series in promtool's notation, one per second."""
    series: dict[str, list[str]] = defaultdict(lambda: ["_"] * duration)
    for run in runs:
        labels = f'cluster_id="c",node_id="{run.node}",instance="{run.node}-{run.address}"'
        offset = run.node * 37 % interval
        # A target that is removed gets no marker of staleness in time. One that fails does.
        for time in range(offset, min(duration, run.scraped_until), interval):
            if not run.start <= time < run.end + interval:
                continue
            seen = view(run, runs, time)
            samples = {f"chitchat_gossip_rounds_total{{{labels}}}": 2 * (time - run.start)}
            for status in ["alive", "dead", "duplicate"]:
                samples[f'chitchat_nodes{{{labels},status="{status}"}}'] = seen[status]
            for name, value in samples.items():
                series[name][time] = str(value) if time < run.end else "stale"
    return {name: " ".join(values) for name, values in series.items()}
