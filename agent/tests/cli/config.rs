//! The origin of settings, and messages about invalid ones.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{chitchat, run};

struct Folder(TempDir);

impl Folder {
    fn with(config: &str) -> Folder {
        let folder = Folder(tempfile::tempdir().expect("a folder"));
        std::fs::write(folder.file(), config).expect("it is written");
        folder
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("chitchat.toml")
    }

    fn check(&self) -> Command {
        let mut command = chitchat(["agent", "--check", "--config"]);
        command.arg(self.file());
        command
    }

    /// The error message, without the path of the file.
    fn error(&self) -> String {
        let folder = format!("{}/", self.0.path().display());
        run(&mut self.check()).failure(2).replace(&folder, "")
    }
}

fn setting<'a>(settings: &'a Value, name: &str) -> (&'a Value, &'a str) {
    let rows = settings.as_array().expect("a list").iter();
    let row = rows.clone().find(|row| row["name"] == name);
    let row = row.unwrap_or_else(|| panic!("no {name} in {settings}"));
    (&row["values"], row["origin"].as_str().expect("a text"))
}

#[test]
fn flags_win_over_variables_and_variables_over_the_file() {
    let folder = Folder::with(
        r#"cluster = "file"
node = "file"
listen = ["127.0.0.1:1"]
transport = "udp"
insecure = true
seeds = ["a.example.org:1"]
[keys]
role = "file"
zone = "file"
rack = "file"
"#,
    );
    let mut command = folder.check();
    command.args(["--json", "--node", "flag", "--key", "rack=a,b=c"]);
    command.env("CHITCHAT_NODE", "variable").env("CHITCHAT_LISTEN", "127.0.0.1:2,[::1]:2");
    command.env("CHITCHAT_SEEDS", "");
    let settings = run(&mut command).json();
    let file = |line| format!("{}:{line}", folder.file().display());
    assert_eq!(setting(&settings, "cluster"), (&json!(["file"]), &*file(1)));
    assert_eq!(setting(&settings, "node"), (&json!(["flag"]), "--node"));
    let listen = json!(["127.0.0.1:2", "[::1]:2"]);
    assert_eq!(setting(&settings, "listen"), (&listen, "CHITCHAT_LISTEN"));
    assert_eq!(setting(&settings, "seeds"), (&json!(["a.example.org:1"]), &*file(6)));
    assert_eq!(setting(&settings, "log"), (&json!(["info"]), "default"));
    assert_eq!(setting(&settings, "keys.zone"), (&json!(["file"]), &*file(9)));
    assert_eq!(setting(&settings, "keys.rack"), (&json!(["a,b=c"]), "--key"));

    command.env("CHITCHAT_KEYS", "role=variable,zone=variable");
    // Flags override variables.
    assert_eq!(setting(&run(&mut command).json(), "keys.role").0, &json!(["file"]));
    let mut command = folder.check();
    command.arg("--json").env("CHITCHAT_KEYS", "role=variable,zone=variable");
    let settings = run(&mut command).json();
    assert_eq!(setting(&settings, "keys.zone"), (&json!(["variable"]), "CHITCHAT_KEYS"));
    assert_eq!(setting(&settings, "keys.rack"), (&json!(["file"]), &*file(10)));
}

#[test]
fn an_error_in_the_file_is_one_line_with_its_place_and_a_remedy() {
    let cases = [
        (
            "cluster = \"c\"\nsedes = []",
            "chitchat.toml:2: there is no setting `sedes`; did you mean `seeds`?",
        ),
        (
            "cluster = \"c\"\n[tls]\ncrt = \"x\"",
            "chitchat.toml:3: there is no setting `tls.crt`; did you mean `tls.cert`?",
        ),
        (
            "cluster = \"c\"\n[admn]\nhttp = \"x\"",
            "chitchat.toml:2: there is no setting `admn`; did you mean `admin`?",
        ),
        (
            "cluster = \"c\"\ncluster = \"d\"",
            "chitchat.toml:2: invalid TOML: duplicate key; correct the line",
        ),
        ("cluster = c", "chitchat.toml:1: invalid TOML: "),
        (
            "cluster = [\"c\"]",
            "chitchat.toml:1: `cluster` cannot have this type; write a string in quotes",
        ),
        ("cluster = \"\"", "chitchat.toml:1: the cluster id is empty; "),
        (
            "cluster = \"c\"\n\nlisten = [\n  \"127.0.0.1:1\",\n  \"here\",\n]",
            "chitchat.toml:5: listen: \"here\" is not an IP address with a port; write for \
             example 192.0.2.7:7280",
        ),
        (
            "cluster = \"c\"\nseeds = \"seed\"",
            "chitchat.toml:2: seed \"seed\" has no port; write host:port",
        ),
        (
            "cluster = \"c\"\ngossip_interval = 5",
            "chitchat.toml:2: \"5\" is not a duration, such as 500ms",
        ),
        (
            "cluster = \"c\"\ndead_node_grace_period = \"3s\"",
            "chitchat.toml:2: dead_node_grace_period is 3s, but with a gossip_interval of 500ms",
        ),
        (
            "cluster = \"c\"\ntransport = \"smoke\"",
            "chitchat.toml:2: unknown transport \"smoke\"; use quic",
        ),
        ("cluster = \"c\"\ntransport = \"udp\"", "chitchat.toml:2: udp has no authentication"),
        (
            "cluster = \"c\"\nlog = \"loud\"",
            "chitchat.toml:2: \"loud\" is not a log level; use error, warn",
        ),
        (
            "cluster = \"c\"\non_sigterm = \"run\"",
            "chitchat.toml:2: unknown action \"run\"; use leave",
        ),
        (
            "cluster = \"c\"\n[keys]\n\"\" = \"v\"",
            "chitchat.toml:3: initial key \"\": the key is empty; choose a key",
        ),
        (
            "cluster = \"c\"\n[admin]\nhttp = \"7281\"",
            "chitchat.toml:3: \"7281\" is not an IP address with a port, such",
        ),
        (
            "",
            "the cluster id is missing; set `cluster` in the configuration file, \
             CHITCHAT_CLUSTER, or --cluster",
        ),
        (
            "cluster = \"c\"",
            "quic needs certificates or a shared secret, and `tls.ca` is not set; set `ca`",
        ),
    ];
    for (config, expected) in cases {
        let error = Folder::with(config).error();
        assert!(error.starts_with(expected), "{config:?}: {error}\nexpected: {expected}");
    }
}

#[test]
fn an_error_names_the_variable_or_the_flag_with_the_wrong_value() {
    let error = |command: &mut Command| run(command).failure(2);
    let mut command = chitchat(["agent", "--check", "--cluster", "c"]);
    let wrong = error(command.env("CHITCHAT_LISTEN", "127.0.0.1:1,there"));
    assert!(wrong.starts_with("CHITCHAT_LISTEN: listen: \"there\" is not an IP"), "{wrong}");
    let wrong = error(&mut chitchat(["agent", "--check", "--cluster", "c", "--transport", "tcp"]));
    assert!(wrong.starts_with("--transport: tcp has no authentication"), "{wrong}");
    let wrong = error(&mut chitchat(["agent", "--config", "/no/such/file"]));
    assert!(wrong.starts_with("cannot read /no/such/file: No such file"), "{wrong}");
}

#[test]
fn a_valid_configuration_is_shown_with_the_origin_of_each_value() {
    let folder = Folder::with("cluster = \"c\"\ntransport = \"tcp\"\ninsecure = true\n");
    let shown = run(&mut folder.check()).success();
    assert!(shown.ends_with("The configuration is valid.\n"), "{shown}");
    let line = |name| shown.lines().find(|line| line.starts_with(name)).unwrap_or_default();
    assert!(line("gossip_interval").ends_with("default"), "{shown}");
    assert!(line("transport").ends_with("chitchat.toml:2"), "{shown}");
    assert!(!shown.contains('\x1b'), "no colours where no terminal is: {shown:?}");
    // Defaults follow the gossip interval.
    run(folder.check().args(["--gossip-interval", "1h"])).success();
}

/// The flags of `chitchat agent` that are settings.
fn settings() -> BTreeSet<String> {
    let help = run(&mut chitchat(["agent", "--help"])).success();
    let flags = help.lines().filter_map(|line| line.trim().strip_prefix("--"));
    let flags = flags.map(|line| line.split(['[', ' ']).next().unwrap_or_default().to_owned());
    flags.filter(|flag| !["check", "json", "key"].contains(&&**flag)).collect()
}

#[test]
fn the_kubernetes_manifest_sets_only_variables_that_exist() {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/kubernetes/chitchat.yaml");
    let text = std::fs::read_to_string(manifest).expect("the manifest");
    let words = text.split(|it: char| !(it.is_ascii_alphanumeric() || it == '_'));
    let variables: Vec<_> = words.filter_map(|it| it.strip_prefix("CHITCHAT_")).collect();
    assert!(variables.contains(&"CLUSTER"), "{variables:?}");
    let settings = settings();
    for variable in variables {
        let flag = variable.to_lowercase().replace('_', "-");
        assert!(settings.contains(&flag), "there is no CHITCHAT_{variable}");
    }
}

#[test]
fn the_documentation_has_every_setting_and_no_other() {
    let settings = settings();

    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/agent.md"));
    let text = text.expect("docs/agent.md");
    let table = text.split("| setting |").nth(1).and_then(|rest| rest.split("\n\n").next());
    let cells = table.expect("a table").lines().filter_map(|line| line.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let documented: BTreeSet<String> =
        names.filter(|name| *name != "keys.…").map(|name| name.replace(['.', '_'], "-")).collect();
    assert_eq!(documented, settings);
}
