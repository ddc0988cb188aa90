//! Work that hangs, or whose outcome is unknown.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixListener;
use std::process::Command;

use crate::agent::Agent;
use crate::process::{Running, chitchat, run};

#[test]
fn a_file_that_hangs_blocks_neither_commands_nor_signals_and_doctor_says_so() {
    let folder = crate::short_folder();
    let file = folder.path().join("chitchat.toml");
    fs::write(&file, "").expect("written");
    let mut agent = Agent::start("a", &["--config", file.to_str().expect("text")]);
    fs::remove_file(&file).expect("removed");
    run(Command::new("mkfifo").arg(&file)).success();
    agent.process.signal("HUP");
    let _writer = crate::agent::open_pipe(&file);
    agent.run(&["set", "key", "value"]).success();
    let doctor = agent.run(&["doctor"]);
    assert!(doctor.out.contains("check the file system"), "{doctor:?}");
    agent.process.signal("TERM");
    assert_eq!(agent.process.wait(), Some(0));
}

#[test]
fn sighup_during_the_start_causes_a_reload_once_the_agent_runs() {
    let folder = crate::short_folder();
    let file = folder.path().join("chitchat.toml");
    run(Command::new("mkfifo").arg(&file)).success();
    let mut command = crate::agent::command(folder.path(), "a");
    let mut agent = Running::start(command.arg("--config").arg(&file));

    let writer = crate::agent::open_pipe(&file);
    agent.signal("HUP");
    drop(writer);

    agent.log_line("configuration reloaded");
}

#[test]
fn a_change_without_a_response_says_that_it_may_take_effect() {
    let folder = crate::short_folder();
    let socket = folder.path().join("admin.sock");
    let may_take_effect = |args: &[&str]| {
        run(chitchat(args).arg("--socket").arg(&socket))
            .failure(3)
            .contains("may still take effect")
    };
    assert!(!may_take_effect(&["set", "key", "value"]), "nothing was sent");
    let listener = UnixListener::bind(&socket).expect("a socket");
    std::thread::spawn(move || {
        for client in listener.incoming().take(3) {
            client.expect("a client").read_exact(&mut [0]).expect("a request");
        }
    });
    assert!(may_take_effect(&["set", "key", "value"]));
    assert!(may_take_effect(&["leave"]));
    assert!(!may_take_effect(&["members"]));
}

#[test]
fn a_change_with_a_truncated_response_says_that_it_may_take_effect() {
    let folder = crate::short_folder();
    let socket = folder.path().join("admin.sock");
    let listener = UnixListener::bind(&socket).expect("a socket");
    std::thread::spawn(move || {
        for client in listener.incoming().take(2) {
            let mut client = client.expect("a client");
            let _ = client.read(&mut [0; 1_000]).expect("a request");
            client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n").expect("sent");
        }
    });

    let (_silent, peer) = crate::agent::silent_address();
    for args in [&["leave"][..], &["join", &peer]] {
        let error = run(chitchat(args).arg("--socket").arg(&socket)).failure(3);
        assert!(error.contains("may still take effect"), "{args:?}: {error}");
    }
}
