//! Files that belong to another user, as those that are mounted into a container do.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Command;

use chitchat::tls::ClusterCa;
use tempfile::TempDir;

use crate::agent::Agent;
use crate::diagnosis::doctor::{assert_found, findings};
use crate::process::{chitchat, run, without_privileges};

const SECRET: &[&str] = &["--secret-file=secret"];
const CERTIFICATE: &[&str] = &["--tls-ca=ca.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"];

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("the mode is set");
}

/// The user of [`without_privileges`].
fn agent_user() -> u32 {
    let user = rustix::process::getuid();
    if user.is_root() { 65_534 } else { user.as_raw() }
}

/// A folder with both kinds of credentials, which every user can read.
fn credentials() -> TempDir {
    let folder = crate::short_folder();
    let issued = ClusterCa::generate("test").and_then(|ca| ca.issue("a")).expect("a certificate");
    issued.write_pem_files(folder.path()).expect("written");
    let secret = run(&mut chitchat(["secret"])).success();
    fs::write(folder.path().join("secret"), secret).expect("written");

    for name in ["secret", "ca.pem", "cert.pem", "key.pem"] {
        set_mode(&folder.path().join(name), 0o644);
    }
    set_mode(folder.path(), 0o777);
    folder
}

fn agent(folder: &Path, args: &[&str]) -> Command {
    let mut command = without_privileges(["agent", "--json", "--cluster=test", "--node=a"]);
    command.arg("--listen=127.0.0.1:0").args(args).current_dir(folder);
    command.env("CHITCHAT_CONFIG", "/dev/null").env("CHITCHAT_ADMIN_SOCKET", "admin.sock");
    command
}

/// Starts an agent while `name` has this mode. Returns its error, which must name both users.
#[track_caller]
fn denied(name: &str, mode: u32, args: &[&str], code: i32) -> String {
    let folder = credentials();
    let path = folder.path().join(name);
    if !path.exists() {
        fs::create_dir(&path).expect("a folder");
    }
    set_mode(&path, mode);

    let error = run(&mut agent(folder.path(), args)).failure(code);
    set_mode(&path, 0o700);

    let owner = path.metadata().expect("it exists").uid();
    assert!(error.contains(&format!("runs as user {}", agent_user())), "{error}");
    assert!(error.contains(&format!("/{name} belongs to user {owner} ")), "{error}");
    error
}

#[test]
fn the_error_for_an_unreadable_file_names_the_user_and_the_owner() {
    denied("secret", 0, SECRET, 2);
    denied("key.pem", 0, CERTIFICATE, 2);
    denied("ca.pem", 0, CERTIFICATE, 2);
    denied("secret", 0, &["--config=secret"], 2);
    denied("closed", 0, &["--secret-file=closed/inner/secret"], 2);
}

#[test]
fn the_error_for_an_unwritable_directory_names_the_user_the_owner_and_a_setting() {
    let error = denied("run", 0o555, &[SECRET[0], "--admin-socket=run/admin.sock"], 1);
    assert!(error.contains("CHITCHAT_ADMIN_SOCKET=/dev/shm/"), "{error}");

    for (mode, flag) in [(0, "--state-dir=state"), (0o555, "--state-dir=state/missing")] {
        let error = denied("state", mode, &[SECRET[0], flag], 1);
        assert!(error.contains("`state_dir`"), "{error}");
    }
}

#[test]
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn the_agent_still_starts_after_the_advice_for_a_readable_secret_or_key() {
    if !rustix::process::getuid().is_root() {
        return eprintln!("skipped: only root can give a file to another user");
    }

    let own = agent_user();
    for (name, args, (user, group), needs_chown) in [
        ("secret", SECRET, (0, 0), true),
        ("key.pem", CERTIFICATE, (0, 0), true),
        ("secret", SECRET, (own, 0), false),
        ("secret", SECRET, (0, own), false),
    ] {
        let folder = credentials();
        let path = folder.path().to_owned();
        chown(path.join(name), Some(user), Some(group)).expect("the owner is set");
        let running = Agent::start_command(&mut agent(&path, args), folder);
        let doctor = || findings(&["--socket", running.socket().to_str().expect("text")]);

        let found = doctor();
        let fault = found.lines().find(|line| line.starts_with("fault key")).expect("a fault");
        let advice = fault.split('`').nth(1).expect("a command");
        run(Command::new("sh").args(["-c", advice]).current_dir(&path)).success();

        run(agent(&path, args).arg("--check")).success();
        assert!(!doctor().contains("fault key"), "after {advice}");
        assert_eq!(advice.contains("chown"), needs_chown, "{advice}");
    }
}

#[test]
fn without_the_agent_the_doctor_does_not_assume_that_it_can_read_a_private_file() {
    let folder = credentials();
    let file = folder.path().join("chitchat.toml");
    fs::write(&file, "cluster = 'test'\nsecret_file = 'secret'\nadmin.socket = 'admin.sock'")
        .expect("written");

    let found = findings(&["--config", file.to_str().expect("text")]);

    assert_found(&found, &["fault key", "make sure that the agent's user owns it", "chmod o-rwx"]);
}
