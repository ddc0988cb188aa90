//! Creates, uses and checks certificates.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use chitchat::tls::{CaOptions, ClusterCa, IssueOptions};
use tempfile::TempDir;

use crate::process::{Ended, Running, chitchat, run, without_privileges};

/// A folder with the CA of the cluster `prod`, and a certificate for `node-1`.
fn issued() -> TempDir {
    let folder = crate::short_folder();
    for args in [&["ca"][..], &["issue", "node-1"]] {
        let mut command = chitchat(["cert"]);
        command.args(args).args(["--cluster", "prod"]).current_dir(&folder);
        run(&mut command).success();
    }
    folder
}

fn show(folder: &Path, args: &[&str]) -> Ended {
    run(chitchat(["cert", "show"]).args(args).current_dir(folder))
}

#[test]
fn a_node_runs_with_the_certificate_that_was_issued_to_it_and_no_other() {
    let folder = issued();
    let agent = |node: &str, more: &[&str]| {
        let mut command = chitchat(["agent", "--cluster", "prod", "--listen", "127.0.0.1:0"]);
        command.args(["--node", node, "--tls-ca", "ca.pem", "--tls-cert", "node-1/cert.pem"]);
        command
            .args(["--tls-key", "node-1/key.pem", "--admin-socket", "admin.sock"])
            .args(more)
            .current_dir(&folder);
        command
    };
    let mut running = Running::start(&mut agent("node-1", &["--json"]));
    assert_eq!(running.json_line()["transport"], "quic");
    let error = run(&mut agent("node-2", &["--check"])).failure(2);
    assert!(error.contains("chitchat://prod/node-1"), "{error}");
}

#[test]
fn an_unreadable_key_is_one_line_that_says_what_to_do() {
    let folder = issued();
    let permit = |file: &str, mode| {
        let changed =
            std::fs::set_permissions(folder.path().join(file), Permissions::from_mode(mode));
        changed.expect("changed");
    };
    permit("", 0o755);
    permit("node-1", 0o755);
    permit("node-1/key.pem", 0o000);
    let mut command = without_privileges(["agent", "--check", "--cluster", "prod"]);
    command.args(["--node", "node-1", "--tls-ca", "ca.pem", "--tls-cert", "node-1/cert.pem"]);
    command.args(["--tls-key", "node-1/key.pem"]).current_dir(&folder);
    let error = run(&mut command).failure(2);
    assert!(error.contains("node-1/key.pem: Permission denied"), "{error}");
    assert!(error.contains(';'), "without a remedy: {error}");
}

#[test]
fn a_certificate_is_checked_as_peers_check_it() {
    let folder = issued();
    let report = show(folder.path(), &["node-1/cert.pem", "--json"]).json();
    assert_eq!(report["accepted"], true);
    assert_eq!((&report["node_id"], &report["cluster_id"]), (&"node-1".into(), &"prod".into()));
    assert_eq!(report["uris"][0], "chitchat://prod/node-1");
    let days = report["days_left"].as_i64().expect("a number");
    assert!((364..=365).contains(&days), "{days}");
    let text = show(folder.path(), &["node-1/cert.pem"]).success();
    assert!(text.contains("accept"), "{text}");

    let rejected = |args: &[&str]| show(folder.path(), args).failure(1);
    let text = rejected(&["node-1/cert.pem", "--cluster", "test"]);
    assert!(text.contains("issued for another cluster"), "{text}");
    let text = rejected(&["node-1/cert.pem", "--node", "node-2"]);
    assert!(text.contains("issued to another node"), "{text}");
    let text = rejected(&["ca.pem"]);
    assert!(text.starts_with("peers reject it: "), "{text}");

    let options = CaOptions::default();
    let ca = ClusterCa::read_pem_files("prod", folder.path(), options).expect("a CA");
    let hour = Duration::from_hours(1);
    let (begin, end) = (SystemTime::now() - hour * 2, SystemTime::now() - hour);
    let old = ca.issue_with(IssueOptions::new("old").validity(begin, end)).expect("issued");
    old.write_pem_files(folder.path().join("old")).expect("written");
    let text = rejected(&["old/cert.pem"]);
    assert!(text.contains("expired at") && text.contains("renew it"), "{text}");
    let other = ClusterCa::generate("prod").and_then(|ca| ca.issue("node-3")).expect("issued");
    other.write_pem_files(folder.path().join("other")).expect("written");
    let text = rejected(&["other/cert.pem", "--ca", "ca.pem"]);
    assert!(text.contains("trusted"), "{text}");
    // Not a verdict of peers.
    for (file, expected) in [
        ("node-1/key.pem", "node-1/key.pem contains a private key instead"),
        ("no-such-file", "no-such-file: No such file or directory (os error 2); check the path"),
    ] {
        let text = show(folder.path(), &[file, "--ca", "ca.pem"]).failure(2);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_ca_is_never_overwritten_and_no_certificate_is_written_elsewhere() {
    let folder = issued();
    let cert = |args: &[&str]| {
        run(chitchat(["cert"]).args(args).args(["--cluster", "prod"]).current_dir(&folder))
    };
    let text = cert(&["ca"]).failure(1);
    assert!(text.contains("ca-key.pem"), "{text}");
    let text = cert(&["issue", "../node"]).failure(2);
    assert!(text.contains("slashes"), "{text}");
    let issued = cert(&["issue", "node-2", "--json"]).json();
    assert_eq!(
        (&issued[0]["node_id"], &issued[0]["key"]),
        (&"node-2".into(), &"./node-2/key.pem".into())
    );
    let text = cert(&["issue", "node-2", "--ca", "node-1"]).failure(1);
    assert!(text.contains("`chitchat cert ca`"), "{text}");
}

#[test]
fn hosts_are_added_to_a_certificate_and_a_bad_one_writes_nothing() {
    let folder = issued();
    let issue = |args: &[&str]| {
        run(chitchat(["cert", "issue", "--cluster", "prod"]).args(args).current_dir(&folder))
    };
    issue(&["--host", "web.example.org,::1", "--host", "localhost", "web"]).success();
    assert_eq!(show(folder.path(), &["web/cert.pem", "--json"]).json()["node_id"], "web");
    let chain = chitchat::tls::__internal::read_certificates(folder.path().join("web/cert.pem"));
    let der = String::from_utf8_lossy(&chain.expect("readable")[0]).into_owned();
    assert!(der.contains("web.example.org") && der.contains("localhost"));

    for host in ["", "a:443", "https://a", "a b", "bücher.example"] {
        let error = issue(&["a", "--host", host]).failure(2);
        assert!(error.contains("DNS name or an IP address"), "{error}");
    }
    let template = "--san-template=DNS:{node_id}.{cluster_id}.example.org";
    let error = issue(&["a", "b", template, "--host", "a.prod.example.org"]).failure(2);
    assert!(error.contains("names another node"), "{error}");
    assert!(!folder.path().join("a").exists());
}
