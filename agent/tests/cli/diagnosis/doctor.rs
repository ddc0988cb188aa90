//! The doctor must find each fault and suggest a fix.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::ChitchatConfig;
use chitchat::tls::{CaOptions, ClusterCa, IssueOptions};
use chitchat::udp::PlainUdpTransport;
use chitchat_test_support::wait::{holds_eventually, until};
use serde_json::Value;
use tempfile::TempDir;

use crate::agent::{Agent, detecting, silent_address};
use crate::credentials::listed::NODE_MARKED_AS_CA;
use crate::process::{Running, chitchat, run};

/// A host with the configuration and certificate of node `a` in the cluster `test`.
struct Host(TempDir);

impl Host {
    /// `more` is added to the configuration. `certificate` describes the node's certificate.
    fn new(more: &str, certificate: IssueOptions) -> Host {
        let host = Host(crate::short_folder());
        let ca = ClusterCa::generate("test").expect("a CA");
        let issued = ca.issue_with(certificate).expect("a certificate");
        issued.write_pem_files(host.path()).expect("written");
        let config = format!(
            "cluster = \"test\"\nnode = \"a\"\n{more}\n[tls]\nca = \"ca.pem\"\ncert = \"cert.pem\"\n\
             key = \"key.pem\"\n[admin]\nsocket = \"admin.sock\"\n"
        );
        std::fs::write(host.path().join("chitchat.toml"), config).expect("written");
        host
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// What the doctor finds.
    fn findings(&self) -> String {
        findings(&["--config", self.path().join("chitchat.toml").to_str().expect("text")])
    }
}

#[test]
fn the_log_the_check_and_the_doctor_warn_about_a_node_that_can_issue_certificates() {
    const WARNING: &str = "can issue a certificate for any node";
    let host = Host::new("listen = '127.0.0.1:0'", IssueOptions::new("a"));
    let ca = std::fs::read(host.path().join("ca.pem")).expect("it exists");
    let both = [&ca, NODE_MARKED_AS_CA].concat();
    std::fs::write(host.path().join("ca.pem"), both).expect("written");

    assert_found(&host.findings(), &["warning certificate", WARNING]);
    let config = host.path().join("chitchat.toml");
    let checked = run(chitchat(["agent", "--check", "--config"]).arg(&config));
    assert!(checked.code == Some(0) && checked.err.contains(WARNING), "{checked:?}");
    Running::start(chitchat(["agent", "--config"]).arg(&config)).log_line(WARNING);
}

#[test]
fn the_log_the_check_and_the_doctor_name_a_skipped_section_despite_an_error() {
    const WARNING: &str = "which is not used";
    let root = ClusterCa::generate("test").expect("a CA");
    let intermediate = root.intermediate(CaOptions::default()).expect("an intermediate CA");
    let issued = intermediate.issue("a").expect("a certificate");

    // Without the first section the key does not match, and without the second the chain has a gap.
    for (skipped, error) in [(0, "does not belong"), (1, "not issued by")] {
        let host = Host::new("listen = '127.0.0.1:0'", IssueOptions::new("a"));
        let files = issued.write_pem_files(host.path()).expect("written");
        let sections = issued.chain_pem().split_inclusive("-----END CERTIFICATE-----");
        let mut sections: Vec<_> = sections.map(str::to_owned).collect();
        sections[skipped] = sections[skipped].replace("CERTIFICATE", "TRUSTED CERTIFICATE");
        std::fs::write(files.cert, sections.concat()).expect("written");

        let config = host.path().join("chitchat.toml");
        let checked = run(chitchat(["agent", "--check", "--config"]).arg(&config));
        let started = run(chitchat(["agent", "--config"]).arg(&config));
        for text in [checked.err, started.err] {
            let (before, _) = text.split_once(error).unwrap_or_else(|| panic!("{text}"));
            assert!(before.contains(WARNING), "{text}");
        }
        assert_found(&host.findings(), &["warning certificate", WARNING]);
    }
}

#[test]
fn the_log_the_check_and_the_doctor_warn_about_wrong_addresses() {
    // Neither node dials anything: one has no seed, and the other is its own.
    for (settings, warning) in [
        ("advertise = '127.0.0.1'", "give `advertise` the port of `listen`"),
        ("advertise = '192.0.2.1'\nseeds = '192.0.2.1'", "this node contacts no seed"),
    ] {
        let host =
            Host::new(&format!("listen = '127.0.0.1:0'\n{settings}"), IssueOptions::new("a"));
        assert_found(&host.findings(), &["warning address", warning]);
        let config = host.path().join("chitchat.toml");
        let checked = run(chitchat(["agent", "--check", "--config"]).arg(&config));
        assert!(checked.code == Some(0) && checked.err.contains(warning), "{checked:?}");

        let mut agent = Running::start(chitchat(["agent", "--config"]).arg(&config));
        agent.log_line(warning);
        let socket = host.path().join("admin.sock");
        let found =
            until_found(warning, || findings(&["--socket", socket.to_str().expect("text")]));
        assert_eq!(found.matches(warning).count(), 1, "{found}");
    }
}

#[test]
fn a_node_without_peers_points_to_its_wrong_address_before_the_firewall() {
    let silent_seed = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let seed = silent_seed.local_addr().expect("an address");
    let settings = format!("listen = '127.0.0.1:0'\nadvertise = '127.0.0.1'\nseeds = '{seed}'");
    let host = Host::new(&settings, IssueOptions::new("a"));
    let config = host.path().join("chitchat.toml");
    let _agent = Running::start(chitchat(["agent", "--config"]).arg(&config));

    let socket = host.path().join("admin.sock");
    let advice = "warning about `listen` or `advertise`";
    until_found(advice, || findings(&["--socket", socket.to_str().expect("text")]));
}

/// Faults and warnings, one per line.
pub(crate) fn findings(args: &[&str]) -> String {
    let ended = run(chitchat(["doctor", "--json"]).args(args));
    let found: Value = serde_json::from_str(&ended.out).unwrap_or_else(|_| panic!("{ended:?}"));
    let found = found.as_array().expect("a list").iter();
    let wrong = found.clone().filter(|it| it["level"] == "fault" || it["level"] == "warning");
    let is_faulty = found.clone().any(|it| it["level"] == "fault");
    assert_eq!(ended.code, Some(i32::from(is_faulty)), "{ended:?}");
    let lines = wrong.map(|it| {
        let text = |field: &str| it[field].as_str().expect("text").to_owned();
        format!("{} {}: {}\n", text("level"), text("subject"), text("text"))
    });
    lines.collect()
}

#[track_caller]
pub(crate) fn assert_found(findings: &str, expected: &[&str]) {
    let has_all = |line: &str| expected.iter().all(|part| line.contains(part));
    assert!(findings.lines().any(has_all), "no {expected:?} in\n{findings}");
}

/// Repeats a checkup until its findings contain this text, and returns them.
#[track_caller]
pub(crate) fn until_found(text: &str, checkup: impl Fn() -> String) -> String {
    let mut found = String::new();
    let is_found = holds_eventually(|| {
        found = checkup();
        found.contains(text)
    });
    assert!(is_found, "timed out waiting for {text:?} in: {found}");
    found
}

#[test]
fn the_doctor_finds_what_is_wrong_with_configuration_and_files() {
    let valid = || IssueOptions::new("a");
    let host = Host::new("sedes = []", valid());
    assert_found(&host.findings(), &["fault configuration", "chitchat.toml:3", "`seeds`"]);

    let host = Host::new("seeds = [\"no-such-host.invalid:7280\"]", valid());
    assert_found(&host.findings(), &["fault seeds", "no-such-host.invalid:7280"]);

    let hour = Duration::from_hours(1);
    let (begin, end) = (SystemTime::now() - hour * 2, SystemTime::now() - hour);
    let host = Host::new("", valid().validity(begin, end));
    assert_found(&host.findings(), &["fault certificate", "expired"]);

    let host = Host::new("", valid().validity(begin - hour * 24, SystemTime::now() + hour));
    assert_found(&host.findings(), &["warning certificate", "expires"]);

    let host = Host::new("", IssueOptions::new("b"));
    assert_found(&host.findings(), &["fault certificate", "chitchat://test/b"]);

    let host = Host::new("", valid());
    let other = ClusterCa::generate("test").and_then(|ca| ca.issue("a")).expect("a certificate");
    std::fs::write(host.path().join("key.pem"), other.key_pem()).expect("written");
    assert_found(&host.findings(), &["fault certificate", "key"]);

    let host = Host::new("", valid());
    let key = host.path().join("key.pem");
    let readable = std::os::unix::fs::PermissionsExt::from_mode(0o644);
    std::fs::set_permissions(&key, readable).expect("changed");
    assert_found(&host.findings(), &["fault key", "chmod o-rwx"]);
}

#[test]
fn the_doctor_finds_why_an_agent_does_not_run() {
    let taken = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let addr = taken.local_addr().expect("an address");
    let host =
        Host::new(&format!("listen = [\"{addr}\", \"192.0.2.1:7280\"]"), IssueOptions::new("a"));
    let findings = host.findings();
    assert_found(&findings, &["fault agent", "`chitchat agent`"]);
    assert_found(&findings, &["fault port", "ss -ulpn"]);
    assert_found(&findings, &["fault port", "192.0.2.1"]);
}

#[test]
fn the_doctor_judges_by_the_settings_of_the_running_agent() {
    let (_silent, seed) = silent_address();
    let alone = Agent::start("a", &["--seeds", &seed]);
    let found = findings(&["--socket", alone.socket().to_str().expect("text")]);
    assert_found(&found, &["fault peers", &seed]);
    assert_found(&found, &["warning transport", "udp"]);
    assert_eq!(alone.run_over_http(&["doctor"]).code, Some(1));

    // A first node is in order, and variables for other commands are no configuration.
    let first = Agent::start("a", &[]);
    let mut command = chitchat(["doctor"]);
    command.env("CHITCHAT_CLUSTER", "other").env("CHITCHAT_ADMIN_SOCKET", first.socket());
    run(&mut command).success();
}

#[test]
fn the_doctor_finds_what_is_wrong_between_nodes() {
    let socket = |agent: &Agent| agent.socket().to_str().expect("text").to_owned();
    let host = Host::new("", IssueOptions::new("a"));
    let other = Agent::start("b", &[&detecting()]);
    std::os::unix::fs::symlink(other.socket(), host.path().join("admin.sock")).expect("linked");
    assert_found(&host.findings(), &["fault agent", "restart"]);

    let dying = Agent::start("c", &["--seeds", other.addr()]);
    other.until(&["members", "--json"], |state| state["nodes"][1]["status"] == "alive");
    dying.process.signal("KILL");
    other.until(&["members", "--json"], |state| state["nodes"][1]["status"] == "dead");
    let findings = findings(&["--socket", &socket(&other)]);
    assert_found(&findings, &["warning members", "`chitchat forget c`"]);

    let first = Agent::start("twin", &["--seeds", other.addr()]);
    let second = Agent::start("twin", &["--seeds", other.addr()]);
    let is_silent =
        |agent: &Agent| agent.run(&["members", "twin", "--json"]).json()["status"] == "duplicate";
    // The two may change places between the commands.
    let findings = until_found("fault identity", || {
        let silent = [&first, &second].into_iter().find(|agent| is_silent(agent));
        silent.map(|silent| self::findings(&["--socket", &socket(silent)])).unwrap_or_default()
    });
    assert_found(&findings, &["fault identity", "twin"]);
}

#[test]
fn the_doctor_finds_that_nodes_reject_each_other_for_their_certificates() {
    let start = |host: &Host| {
        let mut command = chitchat(["agent", "--json", "--config"]);
        let mut agent = Running::start(command.arg(host.path().join("chitchat.toml")));
        let addr = agent.json_line()["listen"][0].as_str().expect("an address").to_owned();
        (agent, addr)
    };
    // Each host has a CA of its own.
    let listen = "listen = [\"127.0.0.1:0\"]";
    let seed = Host::new(listen, IssueOptions::new("a"));
    let (_seed, addr) = start(&seed);
    let host = Host::new(&format!("{listen}\nseeds = [\"{addr}\"]"), IssueOptions::new("a"));
    let (_node, _) = start(&host);
    let findings = until_found("trusts none of its peers", || host.findings());
    assert_found(&findings, &["fault peers", "not issued by a CA that is trusted"]);
}

/// A node in this process with a different clock and HTTP address.
#[tokio::test]
async fn the_doctor_finds_clocks_and_views_that_differ() {
    let agent = Agent::start("a", &[]);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time");
    let in_an_hour = u64::try_from(now.as_millis()).expect("a time") + 3_600_000;
    // An agent of another cluster serves as a node with a different view.
    let elsewhere = Agent::start("elsewhere", &[]);
    let http = elsewhere.started["http"].as_str().expect("an address");
    let port = http.rsplit(':').next().expect("a port");
    let config = ChitchatConfig::builder("test", "b")
        .listen(["127.0.0.1:0"])
        .seeds([agent.addr()])
        .gossip_interval(Duration::from_millis(50))
        .generation_id(in_an_hour)
        .initial_key_values([("metrics-port", port)])
        .build()
        .expect("the configuration is valid");
    let node = chitchat::spawn(config, PlainUdpTransport::new()).await.expect("it starts");
    until("it has joined", || node.snapshot().live_nodes().count() == 2).await;
    let socket = agent.socket().to_str().expect("text").to_owned();
    // The doctor skips a view that takes too long to arrive.
    let with_views = move || until_found("fault views", || findings(&["--socket", &socket]));
    let findings = tokio::task::spawn_blocking(with_views).await.expect("it ends");
    assert_found(&findings, &["fault clock", "node \"b\"", "NTP"]);
    assert_found(&findings, &["fault views", r#""a", "b""#]);
}

#[test]
fn the_doctor_names_gossip_intervals_that_differ() {
    let agent = Agent::start("a", &[]);
    let _same = Agent::start("b-equal", &["--seeds", agent.addr()]);
    let _slow = Agent::start("c-slow", &["--seeds", agent.addr(), "--gossip-interval=200ms"]);
    agent.until(&["members", "--json"], |state| state["nodes"][2]["gossip_interval_ms"] == 200);
    let found = findings(&["--socket", agent.socket().to_str().expect("text")]);
    assert_found(&found, &["warning intervals", "50ms", "200ms", "c-slow"]);
    assert!(!found.contains("b-equal"), "{found}");
}

/// The responses of a real agent, with a transfer added.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_transfer_is_shown_by_doctor_and_members() {
    let agent = Agent::start("a", &[]);
    let status = serde_json::json!({
        "owner": "a", "source": "relay", "received_bytes": 1_200_000, "total_bytes": 4_500_000,
        "idle": Duration::from_secs(9), "is_stalled": true,
    });
    let status: chitchat::TransferStatus = serde_json::from_value(status).expect("a transfer");
    let mut app = axum::Router::new();
    for path in ["/v1/nodes", "/v1/nodes/a", "/v1/stats"] {
        let mut body: Value = serde_json::from_str(&agent.get(path)).expect("JSON");
        body["transfers"] = serde_json::json!([status]);
        body["transfer"] = serde_json::json!(chitchat_admin::api::Transfer::from(status.clone()));
        app = app.route(path, axum::routing::get(axum::Json(body)));
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(chitchat_admin::serve(listener, app, std::future::pending()));
    assert_found(&findings(&["--url", &url]), &["warning transfers", "relay", "1.2 MB", "4.5 MB"]);
    let shown = run(&mut chitchat(["members", "a", "--url", &url])).success();
    assert_found(&shown, &["transfer", "relay", "1.2 MB", "4.5 MB"]);
}
