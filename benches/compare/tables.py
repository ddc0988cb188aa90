"""Renders the results as Markdown tables."""

from collections.abc import Callable
from statistics import median

from results import MissingFigure, Section
from sections import (
    HUNDRED,
    HUNDRED_APART,
    IROH_SUBJECTS,
    LOSSY,
    LOSSY_MEGABYTE,
    MEGABYTE,
    RATES,
    SIZES,
    Load,
)

Data = dict[str, Section]
Rows = list[list[str]]
Table = Callable[[Data], Rows]

TITLES = {
    "udp": "UDP",
    "quic": "QUIC",
    "fast": "fast network",
    "original": "0.13.0",
    "original-v1": "0.13.0",
    "iroh-default": "iroh-gossip",
    "iroh": "iroh-gossip, tuned",
    "memberlist": "memberlist 0.8.5",
    "foca": "foca 2.0.0",
}

# Defaults are next to defaults, and tuned is next to tuned.
PAIRED = ("quic", "iroh-default", "fast", "iroh")

FIRST = "ms_until_all_saw_first"
WARM = "ms_until_all_saw_p50"
SLOWEST = "ms_until_all_saw_max"
CPU = "cpu_ms_per_node_s"
TRAFFIC = "wire_bytes_per_node_s"
BUSIEST = "wire_bytes_of_busiest_node_s"
MEMORY = "rss_kib_per_node"
CONVERGENCE = "seconds_until_converged"
CRASH = "a crash: listed as dead by all (s)"
IDLE_TRAFFIC = "idle: traffic per node (bytes/s)"


def number(value: float) -> str:
    """Rounds to two digits below 100, and to an integer above."""
    decimals = 0 if value >= 9.95 else 1 if value >= 0.995 else 2
    return f"{value:,.{decimals}f}"


def middle(values: list[float]) -> str:
    return number(median(values))


def spread(values: list[float], scale: float = 1) -> str:
    """Returns the median, and the range if there is one."""
    scaled = [value * scale for value in values]
    if len(set(map(number, scaled))) < 2:
        return middle(scaled)
    return f"{middle(scaled)} ({number(min(scaled))}–{number(max(scaled))})"


def of_runs(values: list[float], scale: float = 1) -> str:
    """Like `spread`, but marks a figure that comes from a single run."""
    return spread(values, scale) + ("†" if len(values) == 1 else "")


def of_case(data: Data, case: str, subject: str, figure: str) -> list[float]:
    """Returns a figure of each run, of which there is at least one."""
    values = [value for part in data.values() for value in part.values(case, subject, figure)]
    if not values:
        raise MissingFigure(f"{case}, {subject}: there is no run")
    return values


def of_load(data: Data, load: Load, subject: str, figure: str) -> list[float]:
    return of_case(data, load.name, subject, figure)


def of_peers(data: Data, subject: str, figure: str) -> list[float]:
    return of_case(data, "peers", subject, figure)


def size_label(load: Load) -> str:
    size = load.value_bytes
    if size >= 1_000_000:
        return f"{size // 1_000_000} MB"
    return f"{size // 1_000} KB" if size >= 1_000 else f"{size} bytes"


def summary(data: Data) -> Rows:
    def of_writes(label: str, load: Load, figure: str) -> list[str]:
        return [
            label,
            *(middle(of_load(data, load, name, figure)) for name in ("quic", "original")),
        ]

    def of_idle(label: str, figure: str) -> list[str]:
        return [label, *(middle(of_peers(data, name, figure)) for name in ("quic", "original-v1"))]

    return [
        ["on loopback", "this library, QUIC", "Quickwit's 0.13.0"],
        of_writes("median latency to all 25 nodes, at 25 writes/s (ms)", RATES[0], WARM),
        of_writes("at 200 writes/s (ms)", RATES[1], WARM),
        of_writes("at 400 writes/s (ms)", RATES[2], WARM),
        of_idle("idle traffic per node, 100 nodes (bytes/s)", IDLE_TRAFFIC),
        of_idle("time to detect a crashed process on Linux (s)", CRASH),
    ]


def peers(data: Data) -> Rows:
    subjects = ("udp", "quic", "original-v1", "memberlist", "foca")

    def row(label: str, *figures: str, scale: float = 1) -> list[str]:
        def cell(subject: str) -> str:
            return spread([it for name in figures for it in of_peers(data, subject, name)], scale)

        return [label, *map(cell, subjects)]

    def with_range(label: str, figure: str, scale: float = 1) -> list[str]:
        return row(label, figure, f"{figure}, minimum", f"{figure}, maximum", scale=scale)

    detect = "time until all nodes detect"
    return [
        ["100 nodes", *(TITLES[subject] for subject in subjects)],
        with_range(
            "convergence after a simultaneous start (s)", "all see all after all start at once (s)"
        ),
        with_range("propagation latency in an idle cluster (ms)", "a write: seen by all (s)", 1e3),
        with_range(f"{detect} a crashed process (s)", CRASH),
        with_range(
            f"{detect} an unresponsive host (s)", "a silent host: listed as dead by all (s)"
        ),
        row("idle traffic per node (bytes/s)", IDLE_TRAFFIC),
        row("idle CPU usage per node (ms/s)", "idle: CPU time per node (ms/s)"),
        row("resident memory per node, 30 s after the start (KiB)", "idle: memory per node (KiB)"),
    ]


def writes(data: Data) -> Rows:
    subjects = ("udp", *PAIRED, "original")

    rows = [["nodes, writes per second in total", "", *(TITLES[name] for name in subjects)]]
    for load in (*RATES, HUNDRED):
        for case, label, figure, scale in (
            (f"{load.nodes}, {load.writes_per_second}", "latency (ms)", WARM, 1),
            ("", "CPU usage (ms/s)", CPU, 1),
            ("", "traffic (KB/s)", TRAFFIC, 1e-3),
        ):
            cells = (of_runs(of_load(data, load, name, figure), scale) for name in subjects)
            rows.append([case, label, *cells])
    return rows


def cells(data: Data, load: Load, figure: str, scale: float = 1) -> list[str]:
    return [of_runs(of_load(data, load, name, figure), scale) for name in PAIRED]


def sizes(data: Data) -> Rows:
    rows = [["latency (ms)", *(TITLES[name] for name in (*PAIRED, "original"))]]
    for load in (*SIZES, MEGABYTE):
        for label, figure in (("first", FIRST), ("warm", WARM)):
            original = "too large"
            if load.suits("original"):
                original = of_runs(of_load(data, load, "original", figure))
            rows.append([f"{size_label(load)}, {label}", *cells(data, load, figure), original])
    return rows


def traffic(data: Data) -> Rows:
    load = SIZES[-1]
    return [
        [f"sent with writes of {size_label(load)} (KB/s)", *(TITLES[name] for name in PAIRED)],
        ["average node", *cells(data, load, TRAFFIC, 1e-3)],
        ["busiest node", *cells(data, load, BUSIEST, 1e-3)],
    ]


def loss(data: Data) -> Rows:
    def row(load: Load) -> list[str]:
        slowest = (middle(of_load(data, load, name, SLOWEST)) for name in PAIRED)
        pairs = zip(cells(data, load, WARM), slowest, strict=True)
        return [size_label(load), *map(" / ".join, pairs)]

    header = ["median / slowest write (ms)", *(TITLES[name] for name in PAIRED)]
    return [header, *map(row, (*LOSSY, LOSSY_MEGABYTE))]


def hundred(data: Data) -> Rows:
    def only_ours(figure: str, scale: float = 1) -> list[str]:
        return [
            "" if name in IROH_SUBJECTS else of_runs(of_load(data, load, name, figure), scale)
            for name in PAIRED
        ]

    load = HUNDRED_APART
    return [
        ["100 nodes, writes of 100 bytes", *(TITLES[name] for name in PAIRED)],
        ["first write (ms)", *cells(data, load, FIRST)],
        ["later writes (ms)", *cells(data, load, WARM)],
        ["sent by the average node (KB/s)", *cells(data, load, TRAFFIC, 1e-3)],
        ["sent by the busiest node (KB/s)", *cells(data, load, BUSIEST, 1e-3)],
        ["resident memory per node (KiB)", *only_ours(MEMORY)],
        ["convergence after the start (s)", *only_ours(CONVERGENCE)],
    ]


def serf(data: Data) -> Rows:
    def row(label: str, figure: str) -> list[str]:
        subjects = ("quic", "auto", "serf")
        return [
            label,
            *(spread(of_case(data, "idle agents", name, figure)) for name in subjects),
        ]

    return [
        ["per agent", "`quic`", "`auto`", "Serf 0.9.4, with encryption"],
        row("CPU usage (ms/s)", CPU),
        row("private memory (MiB)", "private_mib"),
        row("traffic (bytes/s)", TRAFFIC),
        row("time until all detect that one agent was killed (s)", "detection_s"),
    ]


def consul(data: Data) -> Rows:
    def cell(subject: str, event: str) -> str:
        mean, low, high = (
            middle(of_case(data, "discovery", subject, f"{event}, {name}"))
            for name in ("mean", "minimum", "maximum")
        )
        return f"{mean} ({low}–{high})"

    def row(label: str, event: str) -> list[str]:
        return [label, cell("chitchat", event), cell("consul", event)]

    return [
        ["time until the reader's command starts (ms)", "chitchat", "Consul 1.7.3"],
        row("a server starts to listen", "start"),
        row("it is told to stop", "stop"),
        row("its process crashes", "crash"),
        row("it hangs", "hang"),
        row("its host stops responding", "lost host"),
    ]


def ratios(data: Data) -> Rows:
    def row(load: Load, label: str, figure: str) -> list[str]:
        ours, theirs = (of_load(data, load, name, figure) for name in ("fast", "iroh"))
        ratio = median(ours) / median(theirs)
        return [f"{load.name}: {label}", spread(ours), spread(theirs), f"{ratio:.2f}"]

    rows = [["latency (ms)", TITLES["fast"], TITLES["iroh"], "ratio of medians"]]
    for load in (*SIZES, MEGABYTE, HUNDRED_APART):
        rows += [row(load, "first", FIRST), row(load, "warm", WARM)]
    for load in (*LOSSY, LOSSY_MEGABYTE):
        rows += [row(load, "median", WARM), row(load, "slowest", SLOWEST)]
    return rows


# Each table, with the sections that it needs. The ratios are only printed.
TABLES: dict[Table, list[str]] = {
    summary: ["writes", "peers"],
    peers: ["peers"],
    writes: ["writes", "hundred"],
    sizes: ["sizes", "megabyte"],
    traffic: ["sizes"],
    loss: ["sizes", "megabyte"],
    hundred: ["hundred"],
    serf: ["serf"],
    consul: ["consul"],
    ratios: ["sizes", "megabyte", "hundred"],
}


def covered_by(data: Data) -> list[Table]:
    return [table for table, needed in TABLES.items() if all(name in data for name in needed)]


def describe(sections: list[Section]) -> str:
    """Names the versions and machines on which these sections were measured."""
    versions = sorted({part.setup["version"] for part in sections})
    machines = sorted({"{cores} {processor} cores".format_map(part.setup) for part in sections})
    noun = "version" if len(versions) == 1 else "versions"
    return f"{noun} {' and '.join(versions)} on {' and '.join(machines)}"


def markdown(rows: Rows, label_columns: int) -> str:
    header, *body = rows
    rule = ["---" if index < label_columns else "---:" for index in range(len(header))]
    lines = (
        "".join(f"| {cell} " if cell else "| " for cell in row) for row in (header, rule, *body)
    )
    return "\n".join(f"{line}|" for line in lines)


def render(table: Table, data: Data) -> str:
    text = markdown(table(data), label_columns=2 if table is writes else 1)
    return f"{text}\n\n*Measured with {describe([data[name] for name in TABLES[table]])}.*"
