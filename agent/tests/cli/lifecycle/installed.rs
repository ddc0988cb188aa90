//! The command on a host that has the service installed.

use std::io::Write as _;
use std::process::Command;

use chitchat_test_support::process::output;

use crate::process::{Ended, run};

/// Gives a script an empty `/etc` and `/run`, in which the package has been configured.
const INSTALL: &str = r#"
    mount -t tmpfs -o mode=755 private /run
    mount -t tmpfs -o mode=755 private /etc
    echo chitchat:x:997: >/etc/group
    ln -s /bin/true /run/systemd-sysusers
    PATH="/run:$PATH" sh "$deploy/debian/postinst" configure
    install -D "$deploy/systemd/chitchat.service" /etc/systemd/system/chitchat.service
    check_as_user() {
        setpriv --reuid 65534 --regid 65534 --clear-groups \
            "$chitchat" agent --check --cluster c --transport udp --insecure --state-dir /dev/null "$@"
    }
"#;

fn after_install(script: &str) -> Option<Ended> {
    let probe = output(Command::new("unshare").args(["--mount", "true"]));
    if !probe.is_ok_and(|probe| probe.status.success()) {
        let _ = writeln!(std::io::stderr(), "skipped: mount namespaces cannot be used here");
        return None;
    }
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", &format!("{INSTALL}{script}")]);
    command.env_clear().env("PATH", "/usr/bin:/bin");
    command.env("chitchat", env!("CARGO_BIN_EXE_chitchat"));
    command.env("deploy", concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy"));
    Some(run(&mut command))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_user_can_run_an_agent_before_the_service_is_configured() {
    let Some(ended) = after_install("check_as_user") else { return };
    ended.success();
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_user_learns_how_to_run_an_agent_without_the_configuration_of_the_service() {
    let script = "
        install -m 640 /dev/null /etc/chitchat/chitchat.toml
        check_as_user --config /dev/null
        check_as_user";
    let Some(ended) = after_install(script) else { return };
    let error = ended.failure(2);
    assert!(error.contains("--config /dev/null"), "{error}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn commands_advise_starting_the_service_unless_they_name_another_socket() {
    for (script, is_advised) in [
        (r#"XDG_RUNTIME_DIR=/run/user/0 "$chitchat" members"#, true),
        (r#""$chitchat" members --socket /run/chitchat/admin.sock"#, true),
        (r#""$chitchat" members --socket /run/other.sock"#, false),
    ] {
        let Some(ended) = after_install(script) else { return };
        let error = ended.failure(3);
        assert_eq!(error.contains("systemctl start chitchat"), is_advised, "{error}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn the_group_can_use_the_socket_in_the_runtime_directory_of_a_service() {
    let script = r#"
        mkdir -m 750 /run/chitchat /run/second
        mkdir -m 755 /run/open
        ln -s /run /etc/link
        for folder in /run/chitchat /etc/link/second /run/open; do
            "$chitchat" agent --config /dev/null --cluster c --node a --transport udp --insecure \
                --listen 127.0.0.1:0 --admin-socket $folder/admin.sock |
                { read -r banner; stat -c %a $folder/admin.sock;
                  "$chitchat" leave --socket $folder/admin.sock >/dev/null; }
        done"#;
    let Some(ended) = after_install(script) else { return };
    assert_eq!(ended.out.split_whitespace().collect::<Vec<_>>(), ["1660", "1660", "1600"]);
}
