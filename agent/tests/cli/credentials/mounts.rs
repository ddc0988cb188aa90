//! Credentials on the mounts that containers have.

use std::fs;
use std::path::Path;
use std::process::Command;

use chitchat::tls::generate_secret;
use chitchat_test_support::process::output;

use crate::process::{Running, chitchat, run};

const CONFIG: &str = "cluster = 'test'\nnode = 'a'\nlisten = '127.0.0.1:0'\n\
                      admin.socket = 'admin.sock'\nsecret_file = 'volume/secret'";

/// Runs `script` in `folder` with its own mounts. In it, `$0` is `chitchat`.
fn with_own_mounts(folder: &Path, script: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-ec", script]);
    command.arg(env!("CARGO_BIN_EXE_chitchat")).current_dir(folder);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

/// Creates a host's secret, a configuration, and an empty volume. Returns `None` without mounts.
#[allow(clippy::print_stderr, reason = "the output has to say what was not run")]
fn host() -> Option<tempfile::TempDir> {
    let folder = crate::short_folder();
    fs::write(folder.path().join("chitchat.toml"), CONFIG).expect("written");
    fs::write(folder.path().join("secret"), generate_secret().expect("a secret")).expect("written");
    fs::create_dir(folder.path().join("volume")).expect("created");

    let mounted = output(&mut with_own_mounts(folder.path(), "mount -t tmpfs none volume"));
    if !mounted.is_ok_and(|output| output.status.success()) {
        eprintln!("skipped: `unshare` cannot create a mount namespace");
        return None;
    }
    Some(folder)
}

const MOUNT_THE_FILE: &str = "touch volume/secret; mount --bind secret volume/secret";

#[test]
fn a_reload_that_finds_nothing_new_names_a_file_that_is_mounted_on_its_own() {
    let Some(host) = host() else { return };
    let script = format!(r#"{MOUNT_THE_FILE}; exec "$0" agent --config chitchat.toml"#);
    let mut agent = Running::start(&mut with_own_mounts(host.path(), &script));
    agent.line();

    fs::write(host.path().join("next"), generate_secret().expect("a secret")).expect("written");
    fs::rename(host.path().join("next"), host.path().join("secret")).expect("renamed");
    agent.signal("HUP");

    let line = agent.log_line("credentials are unchanged");
    assert!(line.contains("volume/secret") && line.contains("mount its directory"), "{line}");

    let reloaded = run(chitchat(["reload", "--socket"]).arg(host.path().join("admin.sock")));
    assert!(reloaded.err.contains("mount its directory"), "{reloaded:?}");
}

#[test]
fn the_doctor_finds_a_mounted_file_that_the_host_has_replaced() {
    let Some(host) = host() else { return };
    let doctor = |before: &str| {
        let script = format!(r#"{MOUNT_THE_FILE}; {before}; "$0" doctor --config chitchat.toml"#);
        run(&mut with_own_mounts(host.path(), &script)).out
    };

    let found = doctor("true");
    assert!(found.contains("shared secret") && !found.contains("mount its"), "{found}");
    let found = doctor("cp secret next; mv next secret");
    assert!(found.contains("mount its directory"), "{found}");
}

#[test]
fn the_doctor_names_the_mode_of_a_read_only_volume() {
    let Some(host) = host() else { return };
    let script = r#"mount -t tmpfs none volume; cp secret volume; chmod 644 volume/secret
        mount -o remount,bind,ro volume; "$0" doctor --config chitchat.toml"#;

    let found = run(&mut with_own_mounts(host.path(), script)).out;
    assert!(found.contains("`defaultMode`") && !found.contains("chmod"), "{found}");
}
