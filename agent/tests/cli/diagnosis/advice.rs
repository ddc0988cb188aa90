//! Common mistakes get one remedy, and it is the right one.

use crate::process::{chitchat, run};

/// The error message of a command line, which runs in an empty directory.
#[track_caller]
fn error(line: &str, code: i32) -> String {
    let folder = crate::short_folder();
    run(chitchat(line.split(' ')).current_dir(folder.path())).failure(code)
}

#[track_caller]
fn config_error(flags: &str, code: i32) -> String {
    error(&format!("agent --check --config /dev/null --cluster c {flags}"), code)
}

#[test]
fn the_terms_of_other_tools_lead_to_ours() {
    for (line, advice) in [
        ("members --status failed", "; did you mean 'dead'?"),
        ("members --status alive,down", "; did you mean 'dead'?"),
        ("members --status aliv", "exists: 'alive'"),
        ("agent --join 127.0.0.1:1", "; did you mean '--seeds'?"),
        ("agent --retry-join=127.0.0.1:1", "; did you mean '--seeds'?"),
        ("agent --bind 127.0.0.1:0", "; did you mean '--listen'?"),
        ("members --join", "exists: '--json'"),
    ] {
        let error = error(line, 2);
        assert!(error.ends_with(advice), "{line}: {error}");
    }
}

#[test]
fn an_invalid_address_names_its_option_once() {
    for option in ["listen", "advertise"] {
        for (address, code) in [("17280", 2), ("[fe80::1%absent]:1", 1)] {
            let error = config_error(&format!("--{option} {address}"), code);
            assert_eq!(error.matches(option).count(), 1, "{error}");
        }
    }
}

#[test]
fn an_invalid_seed_has_one_remedy() {
    for seed in ["http://127.0.0.1:1", "127.0.0.1:1/"] {
        let error = config_error(&format!("--seeds {seed}"), 2);
        assert_eq!(error.matches("; write").count(), 1, "{error}");
    }
}

#[test]
fn a_missing_ca_has_one_remedy() {
    let error = error("cert issue --cluster c a", 1);
    assert!(error.contains("`chitchat cert ca`") && !error.contains("permissions"), "{error}");
}

#[test]
fn a_tunnel_is_only_suggested_for_another_scheme() {
    assert!(error("members --url 127.0.0.1:1", 2).ends_with("must start with http://"));
    assert!(error("members --url https://127.0.0.1:1", 2).contains("`ssh -L`"));
}

#[test]
fn without_any_credentials_a_secret_is_suggested_first() {
    let error = config_error("--node a", 2);
    let (before, after) = error.split_once("`chitchat secret`").expect("it is suggested");
    assert!(!before.contains("tls.ca") && after.contains("tls.ca"), "{error}");
    assert!(config_error("--tls-ca ca.pem", 2).contains("`tls.cert` is not set"));
}
