//! What the agent reports about the limit on a value's size.

use crate::agent::Agent;
use crate::process::{chitchat, run};

#[test]
fn the_check_warns_if_a_raised_limit_cannot_be_reached() {
    let warnings = |args: &[&str]| {
        let mut command =
            chitchat(["agent", "--check", "--cluster=c", "--transport=tcp", "--insecure"]);
        let checked = run(command.arg("--limits-max-value-len=2MiB").args(args));
        assert_eq!(checked.code, Some(0), "{checked:?}");
        checked.err
    };

    let warning = warnings(&[]);
    assert!(
        warning.contains("cannot be reached") && warning.contains("`max_message_len`"),
        "{warning}"
    );
    assert_eq!(warnings(&["--max-message-len=2112KiB"]), "");
}

#[test]
fn a_rejected_write_names_only_the_setting_that_applies() {
    let agent = Agent::start("a", &["--limits-max-value-len=2000"]);
    let error = agent.run(&["set", "k", &"x".repeat(3_000)]).failure(1);
    assert!(error.contains("`limits.max_value_len` (2000 bytes)"), "{error}");
    assert!(!error.contains("max_message_len"), "{error}");
}
