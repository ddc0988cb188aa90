//! Which commands exist, and which of them run.

use crate::process::{chitchat, run};

const PORTABLE: [&str; 4] = ["demo", "secret", "completions", "help"];
const FOR_UNIX: [&str; 17] = [
    "agent",
    "members",
    "values",
    "get",
    "set",
    "delete",
    "hold",
    "broadcast",
    "forget",
    "join",
    "leave",
    "watch",
    "ready",
    "reload",
    "trust",
    "doctor",
    "cert",
];

#[test]
fn every_platform_lists_the_same_commands() {
    let help = run(&mut chitchat(["--help"])).success();
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = section.map_while(|line| line.strip_prefix("  ")?.split(' ').next());
    let (portable, others): (Vec<_>, Vec<_>) =
        names.filter(|name| !name.is_empty()).partition(|name| PORTABLE.contains(name));
    assert_eq!(portable, PORTABLE);
    assert_eq!(others, FOR_UNIX);
}

#[test]
fn a_printed_secret_is_valid() {
    let secret = run(&mut chitchat(["secret"])).success();
    chitchat::tls::TlsConfig::from_secret(secret.trim()).expect("a valid secret");
}

#[cfg(windows)]
#[test]
fn a_command_that_needs_unix_says_so_in_one_line() {
    for command in FOR_UNIX {
        for args in [&[][..], &["--help"], &["--json", "key", "--", "value"]] {
            let error = run(chitchat([command]).args(args)).failure(1);
            assert!(error.starts_with("this command needs Unix; "), "{error}");
        }
    }
    println!("skipped: the tests of the agent and its clients need Unix");
}
