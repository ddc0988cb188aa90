//! The development CA: reading and writing PEM files.

use std::assert_matches;
#[cfg(unix)]
use std::fs;

use chitchat_tls::{
    CaError, CaOptions, ClusterCa, IssueOptions, PeerRole, RevocationListOptions, TlsConfig,
    TlsError,
};
use tempfile::TempDir;

use crate::common::{ca, days_ago, in_days, node, now};

#[cfg(unix)]
fn mode(path: &std::path::Path) -> u32 {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[cfg(unix)]
#[test]
fn only_the_owner_may_read_keys() {
    let (ca, folder) = (ca(), TempDir::new().unwrap());
    let of_node = folder.path().join("not").join("there yet");
    let files = ca.issue("n").unwrap().write_pem_files(&of_node).unwrap();
    assert_eq!(mode(&files.key), 0o600);
    assert_ne!(mode(&files.cert) & 0o044, 0);
    ca.write_pem_files(folder.path()).unwrap();
    assert_eq!(mode(&folder.path().join("ca-key.pem")), 0o600);
    // The permissions of an existing file must not be kept.
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(&files.key, fs::Permissions::from_mode(0o666)).unwrap();
    ca.issue("n").unwrap().write_pem_files(&of_node).unwrap();
    assert_eq!(mode(&files.key), 0o600);
    let names = fs::read_dir(&of_node).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<_> = names.collect();
    names.sort();
    assert_eq!(names, ["ca.pem", "cert.pem", "key.pem"], "nothing is left over");
}

#[test]
fn a_ca_can_be_reloaded_from_its_files() {
    let (ca, folder) = (ca(), TempDir::new().unwrap());
    ca.write_pem_files(folder.path()).unwrap();
    let again = ClusterCa::read_pem_files("c", folder.path(), CaOptions::default()).unwrap();
    assert_eq!(again.certificate(), ca.certificate());
    assert_eq!((again.serial(), again.cluster_id()), (ca.serial(), "c"));
    let us = node(&ca, "us");
    let peer = again.issue("peer").unwrap();
    let check = |us: &chitchat_tls::NodeTls| {
        us.current().authorize(peer.chain(), PeerRole::Dialler, now(), Some("peer")).map(|_| ())
    };
    assert_eq!(check(&us), Ok(()));
    let list = again.revoke(&[&peer]).unwrap();
    let own = ca.issue("us").unwrap();
    let config = own.tls_config_builder().crls([list.der().clone()]).build().unwrap();
    assert_eq!(check(&config.bind("c", "us").unwrap()).unwrap_err().kind(), "revoked");
}

#[test]
fn files_with_intermediate_certificates_work() {
    let (root, folder) = (ca(), TempDir::new().unwrap());
    let below = root.intermediate(CaOptions::default()).unwrap();
    let files = below.issue("us").unwrap().write_pem_files(folder.path()).unwrap();
    let config = TlsConfig::from_pem_files(&files.ca, &files.cert, &files.key).unwrap();
    let bound = config.bind("c", "us").unwrap();
    assert_eq!(bound.current().chain().len(), 2);
    let peer = root.issue("peer").unwrap();
    assert!(bound.current().authorize(peer.chain(), PeerRole::Listener, now(), None).is_ok());
}

#[test]
fn odd_ids_and_times_are_no_problem() {
    let ca = ClusterCa::generate("prod / eu \u{1f980}").unwrap();
    // After the year 9999, where certificates end, and before 30828, where Windows does.
    let far = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1 << 39);
    for id in [".", "..", "a/b", "%2F", "ü", "\0", &"é".repeat(127)] {
        let options = IssueOptions::new(id).validity(std::time::UNIX_EPOCH, far);
        let config = ca.issue_with(options).unwrap().tls_config().unwrap();
        let node = config.bind("prod / eu \u{1f980}", id).unwrap();
        assert_eq!(node.node_id(), id);
    }
}

#[test]
fn what_makes_no_sense_is_rejected() {
    let ca = ca();
    assert_matches!(ClusterCa::generate(""), Err(CaError::BadId { which: "cluster", len: 0 }));
    assert_matches!(ca.issue(&"x".repeat(256)), Err(CaError::BadId { which: "node", len: 256 }));
    let backwards = IssueOptions::new("n").validity(in_days(1), days_ago(1));
    assert_eq!(ca.issue_with(backwards).unwrap_err(), CaError::BadValidity);
    let backwards = RevocationListOptions::default().updates(in_days(1), days_ago(1));
    assert_matches!(ca.revoke_with(&[], backwards), Err(CaError::Crypto { .. }));
    let not_ascii = IssueOptions::new("n").sans(["chitchat://c/ü"]);
    assert_matches!(ca.issue_with(not_ascii), Err(CaError::Crypto { .. }));
    let bad = CaOptions::default().san_template("x");
    assert_matches!(ClusterCa::generate_with("c", bad), Err(CaError::Template(_)));
    let options = CaOptions::default;
    let garbage = ClusterCa::from_pem("c", "x", "y", options());
    assert_matches!(garbage, Err(CaError::Crypto { .. }));
    let missing = ClusterCa::read_pem_files("c", "/nonexistent", options());
    assert_matches!(missing, Err(CaError::File { .. }));
    let missing = TlsConfig::from_pem_files("/nonexistent", "/nonexistent", "/nonexistent");
    assert_matches!(missing, Err(TlsError::Read { .. }));
}

#[test]
fn a_certificate_is_valid_for_its_hosts_and_still_names_its_node() {
    let options = IssueOptions::new("a").hosts(["a.example.org.", "localhost", "127.0.0.1", "::1"]);
    let issued = ClusterCa::generate("c").unwrap().issue_with(options).unwrap();
    issued.tls_config().unwrap().bind("c", "a").unwrap();
    let certificate = webpki::EndEntityCert::try_from(&issued.chain()[0]).unwrap();
    let is_valid_for = |host: &str| {
        certificate.verify_is_valid_for_subject_name(&host.try_into().unwrap()).is_ok()
    };
    assert!(["a.example.org", "localhost", "127.0.0.1", "::1"].into_iter().all(is_valid_for));
    assert!(!is_valid_for("b.example.org"));
}
