//! Certificates and revocation lists that should have been renewed, or have no effect.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chitchat::metrics::{CERTIFICATE_EXPIRY, CRL_NEXT_UPDATE};
use chitchat::tls::{CaOptions, ClusterCa, IssueOptions, NodeCertificate, RevocationListOptions};
use chitchat_test_support::wait::{block_for, block_until};

use super::secret::{CA, CERTIFICATE, Member, folder_with};
use crate::agent::Agent;
use crate::process::{Ended, chitchat, run};

const DAY: Duration = Duration::from_hours(24);
const CONFIG: &str = "cluster = 'test'\nnode = 'a'\nlisten = '127.0.0.1:0'\n\
    [admin]\nsocket = 'admin.sock'\nhttp = '127.0.0.1:0'\n\
    [tls]\nca = 'ca.pem'\ncert = 'cert.pem'\nkey = 'key.pem'\n";

fn doctor(config: &Path) -> Ended {
    run(chitchat(["doctor", "--json", "--config"]).arg(config))
}

fn gauge(agent: &Agent, name: &str) -> u64 {
    let page = agent.get("/metrics");
    let line = page.lines().find(|line| line.starts_with(name)).expect("the gauge");
    line.rsplit_once(' ').and_then(|(_, value)| value.parse().ok()).expect("a number")
}

#[test]
fn the_check_the_doctor_and_a_gauge_show_an_overdue_list() {
    const WARNING: &str = "is outdated, because the next one was due at 2023-11-14 22:13:20 UTC";
    let due = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let ca = ClusterCa::generate("test").expect("a CA");
    let overdue = ca.revoke_with(&[], RevocationListOptions::default().updates(due - DAY, due));
    let current = ca.intermediate(CaOptions::default()).and_then(|other| other.revoke(&[]));
    let lists = [current, overdue].map(|list| list.expect("a list").pem().to_owned());

    let directory = crate::short_folder();
    let config = directory.path().join("config");
    ca.issue("a").expect("issued").write_pem_files(&directory).expect("written");
    fs::write(directory.path().join("crl.pem"), lists.concat()).expect("written");
    fs::write(&config, format!("{CONFIG}crls = ['crl.pem']")).expect("written");

    let checked = run(chitchat(["agent", "--check", "--config"]).arg(&config));
    assert!(checked.code == Some(0) && checked.err.contains(WARNING), "{checked:?}");
    let agent =
        Agent::start_command(chitchat(["agent", "--json", "--config"]).arg(&config), directory);
    assert!(doctor(&config).out.contains(WARNING));
    assert_eq!(gauge(&agent, CRL_NEXT_UPDATE.name), 1_700_000_000);

    fs::write(&config, CONFIG).expect("written");
    agent.process.signal("HUP");
    block_until("no list is due", || gauge(&agent, CRL_NEXT_UPDATE.name) == 253_402_300_799);
}

#[test]
fn the_check_the_log_the_doctor_and_a_gauge_show_that_the_nodes_own_ca_has_expired() {
    const WARNING: &str = "expired at 2023-11-14 22:13:20 UTC, after which only its own nodes";
    let end = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
    let ca = ClusterCa::generate_with("test", CaOptions::default().validity(end - DAY, end));

    let directory = crate::short_folder();
    let config = directory.path().join("config");
    ca.and_then(|ca| ca.issue("a")).expect("issued").write_pem_files(&directory).expect("written");
    fs::write(&config, CONFIG).expect("written");

    let checked = run(chitchat(["agent", "--check", "--config"]).arg(&config));
    assert!(checked.code == Some(0) && checked.err.contains(WARNING), "{checked:?}");
    let mut agent =
        Agent::start_command(chitchat(["agent", "--json", "--config"]).arg(&config), directory);
    agent.process.log_line(WARNING);
    assert_eq!(gauge(&agent, CERTIFICATE_EXPIRY.name), 1_700_000_000);

    // Its peers still accept it, so this must not fail `/ready` when it loses them.
    let condition = agent.get("/v1/condition");
    assert!(condition.contains(r#""problems":[]"#), "{condition}");

    let found = doctor(&config);
    assert!(found.out.contains(WARNING) && !found.out.contains("replace the file"), "{found:?}");
}

#[test]
fn the_doctor_warns_of_an_expiry_when_the_alert_does() {
    let ca = ClusterCa::generate("test").expect("a CA");
    let directory = crate::short_folder();
    let config = directory.path().join("config");
    fs::write(&config, CONFIG).expect("written");

    for (lifetime, left, expected) in [
        (365, 29, "valid for"),
        (365, 27, "expires in"),
        (90, 8, "valid for"),
        (30, 6, "expires in"),
        (6, 2, "valid for"),
    ] {
        let end = SystemTime::now() + DAY * left;
        let options = IssueOptions::new("a").validity(end - DAY * lifetime, end);
        ca.issue_with(options).expect("issued").write_pem_files(&directory).expect("written");

        let found = doctor(&config);
        assert!(found.out.contains(expected), "{left} of {lifetime} days: {found:?}");
    }
}

#[test]
fn the_log_and_the_doctor_show_a_revocation_without_effect() {
    const WARNING: &str = "chitchat://test/b stays trusted";
    let root = ClusterCa::generate("test").expect("a CA");
    let options = || CaOptions::default().common_name("issuing");
    let [old, new] = [(); 2].map(|()| root.intermediate(options()).expect("a CA"));
    let [a, b] = ["a", "b"].map(|node| old.issue(node).expect("issued"));
    let lists = [old.revoke(&[]), new.revoke(&[&b])];
    let lists = lists.map(|list| list.expect("a list").pem().to_owned());

    let start = |certificate: &NodeCertificate, args: &[&str]| {
        let directory = crate::short_folder();
        let config = directory.path().join("config");
        certificate.write_pem_files(&directory).expect("written");
        fs::write(directory.path().join("crl.pem"), lists.concat()).expect("written");
        fs::write(&config, format!("{CONFIG}crls = ['crl.pem']")).expect("written");
        let mut command = chitchat(["agent", "--json", "--config"]);
        Agent::start_command(command.arg(config).args(args), directory)
    };
    let mut agent = start(&a, &[]);
    let _peer = start(&b, &["--node", "b", "--seeds", agent.addr()]);

    agent.process.log_line(WARNING);
    assert!(agent.run(&["doctor", "--json"]).out.contains(WARNING));
    assert!(doctor(&agent.socket().with_file_name("config")).out.contains(WARNING));
}

#[test]
fn members_names_the_ca_that_expires_before_a_certificate() {
    let now = SystemTime::now();
    let lasting =
        |name, days| CaOptions::default().common_name(name).validity(now, now + DAY * days);

    for (root_days, middle_days, expected) in [
        (10, 20, "its CA root ("),
        (20, 10, "its CA middle expires in"),
        (900, 900, "certificate  expires in"),
    ] {
        let root = ClusterCa::generate_with("test", lasting("root", root_days)).expect("a CA");
        let middle = root.intermediate(lasting("middle", middle_days)).expect("a CA");
        let start = |id, seed| {
            let directory = folder_with(&[CA, CERTIFICATE].concat(), "");
            middle.issue(id).expect("issued").write_pem_files(&directory).expect("written");
            Member::start_in(directory, id, "quic", seed)
        };
        let a = start("a", None);
        let _b = start("b", Some(&a));

        for id in ["a", "b"] {
            let shown = block_for("its certificate arrives", || {
                Some(a.run(&["members", id]).out).filter(|shown| shown.contains("expires"))
            });
            assert!(shown.contains(expected), "{shown}");
        }
    }
}
