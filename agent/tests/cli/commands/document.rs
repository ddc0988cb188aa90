//! Runs the commands in docs/operating.md and docs/troubleshooting.md, and compares their output.

use std::path::Path;

use chitchat_test_support::wait::{block_for, block_until};
use chitchat_transport::__internal::host;
use serde_json::Value;

use crate::process::{Ended, Running, chitchat, run};

const DOCUMENT: &str = concat!(
    include_str!("../../../../docs/operating.md"),
    include_str!("../../../../docs/troubleshooting.md"),
);

/// A command of the document, and the lines that it prints there.
type Example = (&'static str, Vec<&'static str>);

/// The commands of the document's console blocks, by block.
fn examples() -> Vec<Vec<Example>> {
    let blocks = DOCUMENT.split("```console\n").skip(1);
    let blocks = blocks.map(|rest| rest.split_once("```").expect("its end").0);
    let example = |text: &'static str| {
        let mut lines = text.lines();
        (lines.next().expect("a command"), lines.collect())
    };
    blocks.map(|block| block.split("$ ").skip(1).map(example).collect()).collect()
}

/// A line without what differs from run to run: numbers, units, fingerprints and column widths.
fn pattern(line: &str) -> String {
    let is_hex = |letter: char| letter.is_ascii_hexdigit() || ":(),".contains(letter);
    let word = |word: &str| match word.len() >= 8 && word.chars().all(is_hex) {
        true => "#".to_owned(),
        false if ["B", "kB", "s", "min"].contains(&word) => String::new(),
        false => word.replace(|letter: char| letter.is_ascii_digit() || letter == '.', ""),
    };
    line.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
}

/// Without reports of closed ports, the document's killed node is noticed by its silence.
fn on_this_host(line: &str) -> String {
    let closed = "its port is closed";
    if line.contains(closed) && !host::reports_closed_ports() {
        line.replace(closed, "no heartbeat within the 3.1 s tolerated")
    } else {
        line.to_owned()
    }
}

#[track_caller]
fn assert_same(command: &str, printed: &str, expected: &[&str]) {
    // Beside other tests, the doctor may be right about that.
    let printed = printed.lines().filter(|line| !line.contains("is short of CPU time"));
    let printed: Vec<String> = printed.map(pattern).collect();
    let expected: Vec<String> = expected.iter().map(|line| pattern(&on_this_host(line))).collect();
    assert_eq!(printed, expected, "$ {command}");
}

/// The nodes of the document, with free ports instead of its own.
struct Nodes<'a> {
    folder: &'a Path,
    running: Vec<Running>,
    gossip_interval: &'static str,
}

impl Nodes<'_> {
    /// Starts both nodes, and returns what the first one prints.
    fn start(&mut self) -> String {
        self.running.clear();
        let (_, config) = DOCUMENT.split_once("```toml\n").expect("a configuration");
        let (config, _) = config.split_once("```").expect("its end");
        let config = config.replace("127.0.0.1:17280", "127.0.0.1:0").replace(":17381", ":0");
        let without_seeds = config.replace("seeds = [\"127.0.0.1:0\"]", "");
        let mut first = self.agent("node-1", &without_seeds);
        let printed = (0..4).map(|_| first.line()).collect::<String>();
        let command = ["members", "node-1", "--json", "--socket", "node-1/admin.sock"];
        let node: Value = run(chitchat(command).current_dir(self.folder)).json();
        let seeds = format!("seeds = [{}]", node["addrs"][0]);
        // The document's configuration names the first node as its own seed.
        let config = config.replace("seeds = [\"127.0.0.1:0\"]", &seeds);
        std::fs::write(self.folder.join("node-1.toml"), &config).expect("written");
        first.signal("HUP");
        first.log_line("configuration reloaded");
        let mut second = self.agent("node-2", &config.replace("node-1", "node-2"));
        second.line();
        self.running.extend([first, second]);
        self.until_second(|node| node["status"] == "alive");
        printed
    }

    /// Waits until the first node's view of the second satisfies a condition.
    fn until_second(&self, holds: impl Fn(&Value) -> bool) {
        let command = ["members", "--json", "--no-wait", "--socket", "node-1/admin.sock"];
        let members = || run(chitchat(command).current_dir(self.folder)).json();
        block_until("the view of the second node", || holds(&members()["nodes"][1]));
    }

    fn agent(&self, name: &str, config: &str) -> Running {
        let file = format!("{name}.toml");
        std::fs::write(self.folder.join(&file), config).expect("written");
        let mut command =
            chitchat(["agent", "--config", &file, "--gossip-interval", self.gossip_interval]);
        Running::start(command.current_dir(self.folder))
    }
}

#[test]
fn the_commands_of_the_operating_guide_print_what_it_shows() {
    let folder = crate::short_folder();
    let folder = folder.path();
    let compare = |(command, expected): &Example| {
        let args = command.strip_prefix("chitchat ").expect("the command").split(' ');
        let mut process = chitchat(args);
        process.env("CHITCHAT_CLUSTER", "try").current_dir(folder);
        // A write takes a moment to reach the other node.
        let is_final = |ended: &Ended| !command.contains(" get ") || ended.code != Some(4);
        let ended = block_for(command, || Some(run(&mut process)).filter(is_final));
        let has_fault = expected.iter().any(|line| line.starts_with("fault"));
        assert_eq!(ended.code, Some(i32::from(has_fault)), "{ended:?}");
        assert_same(command, &(ended.out + if has_fault { &ended.err } else { "" }), expected);
    };
    let blocks = examples();
    let [certificates, agent, commands, watch, leave, trouble] = &blocks[..] else {
        panic!("{blocks:?}")
    };
    certificates[1..].iter().for_each(compare);
    // With such long intervals, no node seems silent or slow to confirm on a busy machine.
    let mut nodes = Nodes { folder, gossip_interval: "1min", running: Vec::new() };
    assert_same(agent[0].0, &nodes.start(), &agent[0].1);
    commands.iter().for_each(compare);

    let mut watcher = chitchat(watch[0].0.split(' ').skip(1));
    // A new cluster only catches up after several of these long intervals.
    let mut watcher = Running::start(watcher.arg("--no-wait").current_dir(folder));
    while watcher.json_line()["type"] != "snapshot_end" {}
    compare(&("chitchat set --socket node-1/admin.sock zone eu-2", Vec::new()));
    assert_same(watch[0].0, &watcher.line(), &watch[0].1[1..]);
    leave.iter().for_each(compare);

    nodes.gossip_interval = "500ms";
    nodes.start();
    nodes.until_second(|node| node["health"]["round_trip_ms"].is_number());
    nodes.running.pop();
    nodes.until_second(|node| node["status"] == "dead");
    trouble.iter().for_each(compare);
}
