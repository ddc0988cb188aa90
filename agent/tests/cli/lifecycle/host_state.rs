//! What the host lacks for now ends a command with code 1. After code 2, systemd never restarts it.

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime};

use chitchat::tls::{ClusterCa, IssueOptions};

use crate::agent::{Agent, command};
use crate::process::run;
use crate::watching::handlers::send;

/// Asserts the exit code of a start and of `--check`, and a part of their message.
#[track_caller]
fn assert_fails(agent: &mut Command, code: i32, text: &str) {
    for error in [run(agent).failure(code), run(agent.arg("--check")).failure(code)] {
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn missing_interface_exits_with_code_1() {
    let folder = crate::short_folder();
    for flag in ["--listen", "--advertise"] {
        for (address, code, text) in [
            ("[fe80::5%missing0]:7280", 1, "not an interface of this host"),
            ("2001:db8::1:5", 1, "[2001:db8::1]:5"),
            ("2001:db8::7:7280", 2, "[2001:db8::7]:7280"),
            ("[2001:db8::5%missing0]:7280", 2, "not an IP address"),
        ] {
            assert_fails(command(folder.path(), "a").args([flag, address]), code, text);
        }
    }
}

#[test]
fn credentials_may_still_be_written_or_become_valid() {
    let folder = crate::short_folder();
    let agent = |flags: &[&str]| {
        let mut agent = command(folder.path(), "a");
        agent.arg("--transport=quic").args(flags).current_dir(&folder);
        agent
    };
    let files = ["--tls-ca=ca.pem", "--tls-cert=cert.pem", "--tls-key=key.pem"];
    assert_fails(&mut agent(&["--secret-file=secret"]), 1, "cannot read");
    fs::write(folder.path().join("secret"), "").expect("written");
    assert_fails(&mut agent(&["--secret-file=secret"]), 1, "secret");
    assert_fails(&mut agent(&files), 1, "cannot read");

    let ca = ClusterCa::generate("test").expect("a CA");
    let issue = |start: SystemTime| {
        let options = IssueOptions::new("a").validity(start, start + Duration::from_mins(1));
        ca.issue_with(options).expect("issued").write_pem_files(&folder).expect("written")
    };
    let hour = Duration::from_hours(1);
    issue(SystemTime::now() + hour);
    assert_fails(&mut agent(&files), 1, "is valid only from");
    let written = issue(SystemTime::now() - hour);
    assert_fails(&mut agent(&files), 1, "expired");

    for file in [&written.ca, &written.cert, &written.key] {
        let whole = fs::read(file).expect("a file");
        for (content, code, text) in
            [("", 1, "is empty"), ("\n", 1, "is empty"), ("another file", 2, "instead of")]
        {
            fs::write(file, content).expect("written");
            assert_fails(&mut agent(&files), code, text);
        }
        fs::write(file, whole).expect("written");
    }

    let former = fs::read(&written.cert).expect("a certificate");
    issue(SystemTime::now());
    for (content, text) in [(&former[..], "does not belong"), (&former[..100], "cert.pem")] {
        fs::write(&written.cert, content).expect("written");
        assert_fails(&mut agent(&files), 1, text);
    }
}

#[test]
fn a_watch_without_descriptors_does_not_blame_its_command_line() {
    let agent = Agent::start("a", &[]);
    send(&agent, "text");
    let cannot_start = (8..40).find_map(|limit| {
        let script = format!("ulimit -n {limit}; exec \"$@\"");
        let mut watch = Command::new("sh");
        watch.args(["-c", &script, "sh", env!("CARGO_BIN_EXE_chitchat"), "watch", "--topic=t"]);
        // If it could not open its default file, it would skip the broadcast.
        watch.arg("--remember=/dev/null");
        watch.arg("--socket").arg(agent.socket()).args(["--exec", "sh", "-c", "kill $PPID"]);
        Some(run(&mut watch)).filter(|ended| ended.err.contains("cannot run \"sh\""))
    });
    cannot_start.expect("a limit that suffices only for `watch` itself").failure(1);
}
