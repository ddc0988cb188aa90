//! What other users of the host, and the readers of an error, must not get.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::agent::{Agent, command};
use crate::process::{Ended, chitchat, run};
use crate::settings::config::Folder;

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the mode is set");
}

#[test]
fn the_group_can_use_the_socket_only_if_its_directory_is_meant_for_that_group() {
    for (of_directory, of_socket) in
        [(0o755, 0o600), (0o711, 0o600), (0o1777, 0o600), (0o750, 0o600), (0o2755, 0o660)]
    {
        let folder = crate::short_folder();
        // A directory keeps its setgid bit only if its group is one of this user's.
        let group = rustix::process::getegid().as_raw();
        std::os::unix::fs::chown(&folder, None, Some(group)).expect("the group is set");
        set_mode(folder.path(), of_directory);

        let agent = Agent::start_command(&mut command(folder.path(), "a"), folder);

        assert_eq!(mode(&agent.socket()), of_socket, "in a directory with mode {of_directory:o}");
    }
}

#[test]
fn a_secret_closes_its_file_to_others_and_leaves_a_closed_one_to_its_group() {
    for (before, after) in [(0o644, 0o600), (0o666, 0o600), (0o640, 0o640)] {
        let folder = crate::short_folder();
        let file = folder.path().join("secret");
        File::create(&file).expect("created");
        set_mode(&file, before);

        let mut shell = Command::new("sh");
        shell.args(["-c", r#""$0" secret >>"$1""#, env!("CARGO_BIN_EXE_chitchat")]);
        run(shell.arg(&file)).success();

        assert_eq!(mode(&file), after, "it was {before:o}");
        assert_eq!(fs::read_to_string(&file).expect("text").trim().len(), 44);
    }
}

/// A private key in the forms in which people keep it in a variable.
fn pasted_keys() -> Vec<String> {
    let pem = include_str!("../../stored/0.1.15/config/a/key.pem").trim();
    let body: Vec<_> = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let der = BASE64_STANDARD.decode(body.concat()).expect("base64");
    vec![
        pem.to_owned(),
        pem.replace('\n', "\\n"),
        BASE64_STANDARD.encode(pem),
        body.concat(),
        body.join("\n"),
        body.join(" "),
        format!("base64:{}", BASE64_STANDARD.encode(pem)),
        der.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat(),
    ]
}

#[test]
fn no_error_repeats_a_key_that_is_given_instead_of_a_path() {
    let folder = Folder::with("cluster = 'c'\ntls = { ca = 'c', cert = 'c', key = 'k' }");

    for key in pasted_keys() {
        let joined = |flag: &str| vec![format!("{flag}={key}")];
        let flags = ["--tls-key", "--secret-file", "--tls-cert", "--tls-ca", "--tls-crls"];
        let separate = vec!["--tls-key".to_owned(), key.clone()];
        let stray = vec!["--tls-key=".to_owned(), key.clone()];

        for args in flags.map(joined).into_iter().chain([separate, stray]) {
            let ended = run(folder.check().args(&args));

            let Ended { code, out, err } = &ended;
            let middle = &key[key.len() / 2..][..16];
            assert!(!out.contains(middle) && !err.contains(middle), "{args:?}: {ended:?}");
            assert!(*code == Some(2) && err.contains("looks like a secret"), "{args:?}: {ended:?}");
        }
    }
}

#[test]
fn the_error_for_a_missing_file_names_even_a_long_path() {
    let deep = "/missing/production/cluster1/secrets/chitchat/node1/current/shared/secret";
    for path in [deep, &deep[1..], &format!("Mounts{deep}.txt")] {
        let args = ["agent", "--check", "--config=/dev/null", "--cluster=c", "--secret-file", path];

        assert!(run(&mut chitchat(args)).failure(1).contains(path));
    }
}
