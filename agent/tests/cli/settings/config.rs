//! The origin of settings, and messages about invalid ones.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{chitchat, run};

pub(crate) struct Folder(pub(crate) TempDir);

impl Folder {
    pub(crate) fn with(config: &str) -> Folder {
        let folder = Folder(crate::short_folder());
        std::fs::write(folder.file(), config).expect("it is written");
        folder
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.0.path().join("chitchat.toml")
    }

    pub(crate) fn check(&self) -> Command {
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

pub(crate) fn setting<'a>(settings: &'a Value, name: &str) -> (&'a Value, &'a str) {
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
    // After a first line with the cluster: the text, the line at fault, and what the error names.
    let cases = [
        ("sedes = []", 2, "`seeds`"),
        ("[tls]\ncrt = 'x'", 3, "`tls.cert`"),
        ("[admn]\nhttp = 'x'", 2, "`admin`"),
        ("cluster = 'd'", 2, "duplicate"),
        ("[keys]\nrole = indexer", 3, "quotes"),
        ("gossip_interval = 1s", 2, "quotes"),
        ("[admin]\nseeds = []", 3, "above the tables"),
        ("max_nodes = 5", 2, "[limits]"),
        ("node = ['c']", 2, "`node`"),
        ("node = ''", 2, "empty"),
        ("listen = [\n'127.0.0.1:1',\n'here',\n]", 4, "here"),
        ("listen = '${IP}:1'", 2, "variable"),
        ("seeds = 'udp://a:1'", 2, "scheme"),
        ("seeds = '2001:db8::7:7280'", 2, "brackets"),
        ("seeds = '7280'", 2, "host:port"),
        ("gossip_interval = 5", 2, "500ms"),
        ("dead_node_grace_period = '3s'", 2, "gossip_interval"),
        ("max_push_delay = '1ms'", 2, " push_delay"),
        ("shared_silence_grace_period = '13h'", 2, "dead_node_grace_period"),
        ("phi_threshold = 0.5", 2, "1000"),
        ("[limits]\nmax_nodes = 1", 3, "limits.max_nodes"),
        ("transport = 'tcp'\nkeep_alive = '1h'", 3, "keep_alive"),
        ("transport = 'smoke'", 2, "quic"),
        ("transport = 'udp'", 2, "insecure"),
        ("log = 'loud'", 2, "warn"),
        ("on_sigterm = 'run'", 2, "leave"),
        ("[keys]\n'' = 'v'", 3, "empty"),
        ("[admin]\nhttp = '7281'", 3, "127.0.0.1:7281"),
    ];
    for (config, line, named) in cases {
        let error = Folder::with(&format!("cluster = 'c'\n{config}")).error();
        let has_place = error.starts_with(&format!("chitchat.toml:{line}: "));
        assert!(has_place && error.contains(named), "{config:?}: {error}");
    }
    assert!(Folder::with("").error().contains("CHITCHAT_CLUSTER"));
    assert!(Folder::with("[keys]\ncluster = 'c'").error().contains("above the tables"));
    assert!(Folder::with("cluster = 'c'").error().contains("`tls.ca`"));
}

#[test]
fn an_error_names_the_variable_or_the_flag_with_the_wrong_value() {
    let error = |command: &mut Command| run(command).failure(2);
    let mut command = chitchat(["agent", "--check", "--cluster", "c"]);
    let wrong = error(command.env("CHITCHAT_LISTEN", "127.0.0.1:1,there"));
    assert!(wrong.starts_with("CHITCHAT_LISTEN: ") && wrong.contains("there"), "{wrong}");
    let wrong = error(&mut chitchat(["agent", "--check", "--cluster", "c", "--transport", "tcp"]));
    assert!(wrong.starts_with("--transport: "), "{wrong}");
    let wrong = error(&mut chitchat(["agent", "--config", "/no/such/file"]));
    assert!(wrong.contains("/no/such/file"), "{wrong}");
}

#[test]
fn a_valid_configuration_is_shown_with_the_origin_of_each_value() {
    let folder = Folder::with("cluster = \"c\"\ntransport = \"tcp\"\ninsecure = true\n");
    let shown = run(&mut folder.check()).success();
    let line = |name| shown.lines().find(|line| line.starts_with(name)).unwrap_or_default();
    assert!(line("gossip_interval").ends_with("default"), "{shown}");
    assert!(line("transport").ends_with("chitchat.toml:2"), "{shown}");
    assert!(!shown.contains('\x1b'), "no colours where no terminal is: {shown:?}");
    // Defaults follow the gossip interval.
    run(folder.check().args(["--gossip-interval", "1h"])).success();
}

/// The flags of `chitchat agent` that are settings.
pub(crate) fn settings() -> BTreeSet<String> {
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

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");
    let text = std::fs::read_to_string(path).expect("docs/configuration.md");
    let tables = text.split("| setting |").skip(1).filter_map(|rest| rest.split("\n\n").next());
    let cells = tables.flat_map(str::lines).filter_map(|line| line.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let documented: BTreeSet<String> =
        names.filter(|name| *name != "keys.…").map(|name| name.replace(['.', '_'], "-")).collect();
    assert_eq!(documented, settings);
}

#[test]
fn every_setting_that_is_not_free_text_is_parsed() {
    let free = ["cluster", "node", "seeds", "insecure", "state-dir", "secret-file"];
    let is_free =
        |flag: &str| free.contains(&flag) || flag.starts_with("tls-") || flag.starts_with("admin-");
    let folder = Folder::with("cluster = 'c'\nsecret_file = 'secret'");
    for flag in settings().into_iter().filter(|flag| !is_free(flag)) {
        let error = run(folder.check().arg(format!("--{flag}=nonsense"))).failure(2);
        assert!(error.starts_with(&format!("--{flag}: ")), "{error}");
    }
}

#[test]
fn an_error_names_what_was_pasted_with_the_settings() {
    for (text, cause) in [
        ("```toml\ncluster = 'a'\n```", "Markdown fence"),
        ("cluster = 'a'\n```\n", "Markdown fence"),
        ("cluster\u{a0}= 'a'", "no-break space"),
        ("fanout =\u{a0}3", "no-break space"),
        ("seeds = [\n\u{a0} 'a',\n]", "no-break space"),
        ("cluster = 'a'\u{3000}", "U+3000"),
        ("\u{200b}cluster = 'a'", "invisible"),
        ("cluster = \u{201c}a\u{201d}", "typographic quotes"),
        ("cluster = 'a\u{a0}b' c", "correct the line"),
    ] {
        let error = Folder::with(text).error();
        assert!(error.contains(cause), "{text:?}: {error}");
    }
}
