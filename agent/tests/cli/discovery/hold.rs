//! A key that ends with its service, and the environment of commands that are run for the user.

use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Command, Stdio};

use chitchat_test_support::process::output;
use chitchat_test_support::wait::{block_until, finishes};
use rustix::process::{Pid, test_kill_process};
use serde_json::json;

use crate::agent::Agent;
use crate::process::{Running, chitchat, run};

/// Holds the key `web` for a shell script.
pub(crate) fn hold(agent: &Agent, ttl: &str, script: &str) -> Command {
    let mut command = chitchat(["hold", "web", "up", "--ttl", ttl, "--socket"]);
    command.arg(agent.socket()).args(["--", "sh", "-c", script]);
    command
}

/// Runs until the test drops its standard input.
fn start(agent: &Agent, ttl: &str) -> Running {
    let mut hold = Running::start(hold(agent, ttl, "echo started; read _").stdin(Stdio::piped()));
    hold.line();
    hold
}

/// Like [`start`], with the value `new`.
fn start_with_new_value(agent: &Agent, ttl: &str) -> Running {
    let mut command = chitchat(["hold", "web", "new", "--ttl", ttl, "--socket"]);
    command.arg(agent.socket()).args(["--", "sh", "-c", "echo started; read _"]);
    let mut hold = Running::start(command.stdin(Stdio::piped()));
    hold.line();
    hold
}

pub(crate) fn until_held(agent: &Agent, node: &str, is_held: bool) {
    agent.until(&["members", node, "--json"], |node| (node["keys"]["web"] == "up") == is_held);
}

#[test]
fn the_key_lasts_as_long_as_the_command_whose_exit_code_is_passed_on() {
    let agent = Agent::start("a", &[]);
    let get = format!("'{}' get web", env!("CARGO_BIN_EXE_chitchat"));
    for (end, code) in [("exit 0", 0), ("exit 42", 42), ("kill -KILL $$", 137)] {
        let mut command = hold(&agent, "1h", &format!("{get}; {end}"));
        let ended = run(command.env("CHITCHAT_ADMIN_SOCKET", agent.socket()));
        assert_eq!((ended.code, &*ended.out, &*ended.err), (Some(code), "up\n", ""));
        assert_eq!(agent.keys_of("a"), json!({}));
    }
}

/// The first process of a container inherits orphans. Here, `hold` inherits a child through `exec`,
/// which needs no privileges.
#[test]
fn inherited_children_are_reaped() {
    let agent = Agent::start("a", &[]);
    let hold = hold(&agent, "1h", "kill $ORPHAN; echo $ORPHAN; read _; exit 7");
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"sleep 600 & export ORPHAN=$!; exec "$0" "$@""#]);
    shell.arg(hold.get_program()).args(hold.get_args());
    let mut hold = Running::start(shell.stdin(Stdio::piped()));
    let orphan = Pid::from_raw(hold.line().trim().parse().expect("a number")).expect("a pid");
    block_until("the orphan is reaped", || test_kill_process(orphan).is_err());
    drop(hold.take_input());
    assert_eq!(hold.wait(), Some(7));
}

#[test]
fn signals_reach_the_command() {
    let agent = Agent::start("a", &[]);
    let script = "trap 'echo usr1' USR1; trap 'echo hup' HUP; trap 'echo winch' WINCH; \
                  trap 'exit 7' TERM; echo started; while kill -0 $PPID; do sleep 0.05; done";
    let mut hold = Running::start(&mut hold(&agent, "1h", script));
    hold.line();
    // Under `nohup`, every child of the tests ignores SIGHUP, and a shell cannot trap it.
    let hangs_up = output(Command::new("sh").args(["-c", "kill -HUP $$"])).unwrap();
    let signals = [("USR1", "usr1\n"), ("WINCH", "winch\n"), ("HUP", "hup\n")];
    for (signal, line) in signals.into_iter().take(if hangs_up.status.success() { 2 } else { 3 }) {
        hold.signal(signal);
        assert_eq!(hold.line(), line);
    }
    hold.signal("TERM");
    assert_eq!((hold.wait(), agent.keys_of("a")), (Some(7), json!({})));
}

/// Runs a script with these traps under `--drain`. In them, `$0` is the `chitchat` command.
fn start_with_drain(agent: &Agent, time: &str, traps: &str) -> Running {
    let script = format!("{traps}; echo started; while kill -0 $PPID; do sleep 0.05; done");
    let mut command = chitchat(["hold", "web", "up", "--ttl=1h", "--drain", time, "--"]);
    command.args(["sh", "-c", &script, env!("CARGO_BIN_EXE_chitchat")]);
    let mut hold = Running::start(command.env("CHITCHAT_ADMIN_SOCKET", agent.socket()));
    hold.line();
    hold
}

#[test]
fn a_drain_deletes_the_key_before_the_command_gets_the_signal() {
    let agent = Agent::start("a", &[]);
    let mut draining = start_with_drain(&agent, "0s", r#"trap '"$0" get web; exit $?' TERM"#);
    draining.signal("TERM");
    assert_eq!(draining.wait(), Some(4), "no such key");
}

#[test]
fn term_and_int_delete_the_key_of_a_command_that_keeps_running() {
    let agent = Agent::start("a", &[]);
    let script = r#"exec perl -e '$| = 1; $SIG{$_} = sub { print "$_[0]\n" } for qw(TERM INT QUIT);
        print "started\n"; sleep 1 while 1'"#;
    for signal in ["TERM", "INT"] {
        let mut hold = Running::start(&mut hold(&agent, "1h", script));
        hold.line();
        hold.signal("QUIT");
        hold.line();
        assert_eq!(agent.keys_of("a"), json!({"web": "up"}));

        hold.signal(signal);

        assert_eq!(hold.line().trim(), signal);
        until_held(&agent, "a", false);
    }
}

#[test]
fn a_signal_does_not_wait_for_an_agent_that_hangs() {
    let agent = Agent::start("a", &[]);
    let script = "trap 'echo term' TERM; echo started; while kill -0 $PPID; do sleep 0.05; done";
    let mut hold = Running::start(&mut hold(&agent, "1h", script));
    hold.line();
    agent.process.signal("STOP");

    hold.signal("TERM");
    assert_eq!(hold.line(), "term\n");

    agent.process.signal("CONT");
    until_held(&agent, "a", false);
}

#[test]
fn a_drain_delays_only_the_first_signal_to_stop_and_not_the_exit_of_the_command() {
    let agent = Agent::start("a", &[]);
    let traps = "trap 'echo usr1' USR1; trap 'exit 7' TERM; trap 'exit 8' USR2";
    for (first, last, code) in [("TERM", "TERM", 7), ("INT", "TERM", 7), ("QUIT", "USR2", 8)] {
        let mut hold = start_with_drain(&agent, "1h", traps);
        hold.signal("USR1");
        assert_eq!(hold.line(), "usr1\n");
        assert_eq!(agent.keys_of("a"), json!({"web": "up"}));

        hold.signal(first);
        until_held(&agent, "a", false);
        hold.signal("USR1");
        assert_eq!(hold.line(), "usr1\n");

        hold.signal(last);
        assert_eq!(hold.wait(), Some(code));
    }
}

#[test]
fn another_signal_during_a_drain_does_not_discard_the_delayed_one() {
    let agent = Agent::start("a", &[]);
    let mut hold = start_with_drain(&agent, "1s", "trap '' QUIT; trap 'exit 7' TERM");

    hold.signal("TERM");
    until_held(&agent, "a", false);
    hold.signal("QUIT");
    hold.signal("WINCH");

    assert_eq!(hold.wait(), Some(7));
    hold.log_line("forwarding SIGTERM in 1s");
}

#[test]
fn a_drain_does_not_wait_for_standard_error() {
    let agent = Agent::start("a", &[]);
    let (mut full, _unread) = UnixStream::pair().expect("sockets");
    full.set_nonblocking(true).expect("a mode");
    while full.write(b".").is_ok() {}
    full.set_nonblocking(false).expect("a mode");

    let script = r#"exec "$0" hold web up --drain=0s --socket "$1" -- \
        sh -c 'echo started; exec sleep 600' 2>&0"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_chitchat")]).arg(agent.socket());
    let mut hold = Running::start(shell.stdin(OwnedFd::from(full)));
    hold.line();

    hold.signal("TERM");

    assert_eq!((hold.wait(), agent.keys_of("a")), (Some(143), json!({})));
}

#[test]
fn term_or_int_replaces_the_delayed_signal() {
    let agent = Agent::start("a", &[]);
    // Exits with the number of signals that it has received, well after the drain.
    let script = r#"$| = 1; $SIG{$_} = sub { $count++ } for qw(TERM INT QUIT);
        print "started\n"; sleep 1 until $count; sleep 2; exit $count"#;
    let count_signals = |first, second| {
        let mut command = chitchat(["hold", "web", "up", "--drain=1s", "--socket"]);
        let mut hold =
            Running::start(command.arg(agent.socket()).args(["--", "perl", "-e", script]));
        hold.line();

        hold.signal(first);
        hold.log_line("draining");
        hold.signal(second);
        hold.wait()
    };

    for (first, second) in [("TERM", "INT"), ("QUIT", "TERM")] {
        // On a busy machine, the second signal can miss the drain.
        block_until("only one signal arrives", || count_signals(first, second) == Some(1));
    }
}

/// Holds `key` for a wrapped server that prints a line for each TERM or QUIT, and keeps running.
fn start_server(agent: &Agent, key: &str, on_signal: &str) -> Running {
    let script = format!(
        r#"use Socket; $| = 1;
        if ($child = fork) {{
            $SIG{{TERM}} = $SIG{{QUIT}} = sub {{ kill $_[0], $child }};
            print "wrapper started\n";
            wait; exit
        }}
        socket(LOCAL, AF_UNIX, SOCK_STREAM, 0);
        bind(LOCAL, pack("S", AF_UNIX)) and listen(LOCAL, 1) or die;
        socket(PORT, AF_INET, SOCK_STREAM, 0);
        bind(PORT, sockaddr_in(0, INADDR_LOOPBACK)) and listen(PORT, 1) or die;
        $SIG{{TERM}} = $SIG{{QUIT}} = sub {{ {on_signal}; print "signal\n" }};
        print "started\n";
        sleep 1 while 1"#
    );
    let mut command = chitchat(["hold", key, "up", "--ttl=1h", "--drain=0s", "--socket"]);
    let mut hold = Running::start(command.arg(agent.socket()).args(["--", "perl", "-e", &script]));
    hold.line();
    hold.line();
    hold
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn after_a_drain_only_a_server_that_is_not_stopping_is_listed_again() {
    let agent = Agent::start("a", &[]);
    let cases = [
        ("terminated", "", &["TERM", "QUIT"][..]),
        ("terminated-later", "", &["QUIT", "TERM"]),
        ("closed", "close PORT", &["QUIT"]),
        ("closed-unix", "close LOCAL", &["QUIT"]),
        ("web", "", &["QUIT"]),
    ];
    let mut servers = cases.map(|(key, on_signal, signals)| {
        let mut hold = start_server(&agent, key, on_signal);
        for signal in signals {
            hold.signal(signal);
            hold.line();
        }
        hold
    });
    let [.., survivor] = &mut servers;

    survivor.log_line("keeps running");
    until_held(&agent, "a", true);
    assert_eq!(agent.keys_of("a"), json!({"web": "up"}));

    survivor.signal("TERM");
    survivor.line();
    assert_eq!(agent.keys_of("a"), json!({}), "it is drained again");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_key_is_restored_after_a_drain_only_while_it_has_no_other_value() {
    let agent = Agent::start("a", &[]);
    let mut servers = ["taken", "freed"].map(|key| {
        let mut command = chitchat(["hold", key, "old", "--ttl=1s", "--drain=0s", "--socket"]);
        let script = "trap 'echo quit' QUIT; echo; while kill -0 $PPID; do sleep 0.5; done";
        command.arg(agent.socket()).args(["--", "env", "--default-signal", "sh", "-c", script]);
        let mut hold = Running::start(&mut command);
        hold.line();
        hold.signal("QUIT");
        hold.line();
        hold
    });

    agent.run(&["set", "taken=new", "freed=new"]).success();
    for server in &mut servers {
        server.log_line("keeps running");
    }
    assert_eq!(agent.keys_of("a"), json!({"taken": "new", "freed": "new"}));

    agent.run(&["delete", "freed"]).success();
    agent.until(&["members", "a", "--json"], |node| node["keys"]["freed"] == "old");
    assert_eq!(agent.keys_of("a"), json!({"taken": "new", "freed": "old"}));

    for server in &mut servers {
        server.signal("TERM");
        server.wait();
    }
    assert_eq!(agent.keys_of("a"), json!({"taken": "new"}));
}

#[test]
fn a_drain_stops_the_command_even_without_an_agent() {
    let agent = Agent::start("a", &[]);
    let mut hold = start_with_drain(&agent, "1ms", "trap 'exit 7' TERM");
    drop(agent);

    hold.signal("TERM");

    hold.log_line("cannot delete the key");
    assert_eq!(hold.wait(), Some(7));
}

#[test]
fn the_key_returns_after_a_restart_of_the_agent_and_expires_when_hold_is_killed() {
    let agent = Agent::start("a", &[]);
    let hold = start(&agent, "1s");
    let agent = agent.restart("a");
    until_held(&agent, "a", true);
    hold.signal("KILL");
    until_held(&agent, "a", false);
}

#[test]
fn a_restart_of_the_agent_restores_the_key_long_before_its_renewal() {
    let agent = Agent::start("a", &[]);
    let _hold = start(&agent, "24h");

    let agent = agent.crash_and_restart("a");
    until_held(&agent, "a", true);

    let agent = agent.restart("a");
    until_held(&agent, "a", true);
}

#[test]
fn nothing_is_left_if_the_key_is_rejected_or_the_command_cannot_start() {
    let agent = Agent::start("a", &[]);
    let with = |args: &[&str]| run(chitchat(["hold", "--socket"]).arg(agent.socket()).args(args));
    with(&["web", "up", "--", "/no/such/program"]).failure(127);
    with(&["web", "up", "--", "/"]).failure(126);
    with(&["web", "up"]).failure(2);
    with(&["web", "up", "--ttl", "0s", "--", "true"]).failure(2);
    let rejected = with(&["web", &"x".repeat(70_000), "--", "echo", "ran"]);
    assert_eq!((rejected.code, &*rejected.out, agent.keys_of("a")), (Some(1), "", json!({})));
}

#[test]
fn commands_do_not_inherit_the_secret() {
    let agent = Agent::start("a", &[]);
    let script = "echo \"${CHITCHAT_SECRET-none} $OTHER\"";
    let mut watch = chitchat(["watch", "--socket"]);
    watch.arg(agent.socket()).args(["--exec", "sh", "-c", script]);
    for mut command in [watch, hold(&agent, "1h", script)] {
        command.env("CHITCHAT_SECRET", "secret").env("OTHER", "kept");
        assert_eq!(Running::start(&mut command).line(), "none kept\n");
    }
}

#[test]
fn a_key_with_two_holders_stays_while_either_runs() {
    let agent = Agent::start("a", &[]);
    let mut old = start(&agent, "1h");
    let mut new = start(&agent, "1h");
    old.signal("TERM");
    old.wait();
    assert_eq!(agent.keys_of("a"), json!({"web": "up"}));
    let mut brief = chitchat(["hold", "web", "other", "--socket"]);
    run(brief.arg(agent.socket()).args(["--", "true"])).success();
    assert_eq!(agent.keys_of("a"), json!({"web": "up"}));
    new.signal("TERM");
    new.wait();
    assert_eq!(agent.keys_of("a"), json!({}));
}

#[test]
fn the_older_of_two_holders_is_told_while_the_key_has_the_other_value() {
    let agent = Agent::start("a", &[]);
    let mut old = start(&agent, "1s");
    let mut new = start_with_new_value(&agent, "1h");

    old.log_line(r#"the key "web" has the value of a newer"#);
    assert_eq!(agent.keys_of("a"), json!({"web": "new"}));

    new.signal("TERM");
    new.wait();
    old.log_line("has this value again");
    until_held(&agent, "a", true);
}

#[test]
fn the_newer_of_two_holders_keeps_the_key_after_a_restart_of_the_agent() {
    let agent = Agent::start("a", &[]);
    // The difference in age must exceed the latency of a request.
    let script = "sleep 2; echo started; read _";
    let mut old = Running::start(hold(&agent, "24h", script).stdin(Stdio::piped()));
    old.line();
    let _new = start_with_new_value(&agent, "24h");

    // The older holder reaches the next agent last.
    old.signal("STOP");
    let agent = agent.restart("a");
    agent.until(&["members", "a", "--json"], |node| node["keys"]["web"] == "new");
    old.signal("CONT");

    old.log_line("has the value of a newer");
    assert_eq!(agent.keys_of("a"), json!({"web": "new"}));
}

#[test]
fn the_older_holder_takes_over_from_a_killed_one_before_the_key_expires() {
    let agent = Agent::start("a", &[]);
    let _old = start(&agent, "24h");
    let mut new = start_with_new_value(&agent, "10s");
    let mut command = chitchat(["watch", "--skip-renewals", "--socket"]);
    let mut watch = Running::start(command.arg(agent.socket()));
    while watch.json_line()["type"] != "snapshot_end" {}

    new.kill();

    let event = watch.json_line();
    assert_eq!((&event["type"], &event["value"]), (&json!("key_set"), &json!("up")));
}

#[test]
fn set_and_delete_of_a_held_key_fail_and_change_nothing() {
    let agent = Agent::start("a", &["--key=zone=a"]);
    let mut hold = start(&agent, "1h");

    for args in [
        &["set", "web", "down"][..],
        &["set", "web", "down", "--ttl=1h"],
        &["delete", "web"],
        &["delete", "web", "--ttl=1s"],
        &["set", "web=down", "zone=b", "--json"],
        &["delete", "web", "zone"],
    ] {
        let error = agent.run(args).failure(1);
        assert!(error.contains(r#""web" is held"#), "{args:?}: {error}");
        assert_eq!(agent.keys_of("a"), json!({"web": "up", "zone": "a"}), "{args:?}");
    }

    hold.signal("TERM");
    hold.wait();
    agent.run(&["set", "web", "down"]).success();
}

#[test]
fn the_key_of_a_killed_holder_is_free_long_before_it_expires() {
    let agent = Agent::start("a", &[]);

    start(&agent, "24h").kill();

    block_until("it can be deleted", || agent.run(&["delete", "web"]).code == Some(0));
}

#[test]
fn a_change_that_a_restarted_agent_accepts_lasts() {
    let agent = Agent::start("a", &[]);
    let mut hold = start(&agent, "1s");
    hold.signal("STOP");
    let agent = agent.restart("a");
    agent.run(&["set", "web", "down"]).success();

    hold.signal("CONT");
    hold.log_line("another client has changed it");
    assert_eq!(agent.keys_of("a"), json!({"web": "down"}));

    hold.wait();
    assert_eq!(agent.keys_of("a"), json!({"web": "down"}));
}

#[test]
fn a_released_key_does_not_go_to_the_holder_of_another_key() {
    let agent = Agent::start("a", &[]);
    let _web = start(&agent, "1h");

    let mut brief = chitchat(["hold", "database", "ready", "--socket"]);
    run(brief.arg(agent.socket()).args(["--", "true"])).success();

    assert_eq!(agent.keys_of("a"), json!({"web": "up"}));
}

#[test]
fn a_key_that_is_handed_to_a_killed_holder_expires() {
    let agent = Agent::start("a", &[]);
    let mut running = start(&agent, "1h");
    let mut killed = start(&agent, "3s");

    killed.kill();
    running.signal("TERM");
    running.wait();

    until_held(&agent, "a", false);
}

#[test]
fn the_key_is_renewed_while_the_command_runs() {
    let agent = Agent::start("a", &[]);
    let _hold = start(&agent, "1s");
    let mut watch = Running::start(chitchat(["watch", "--socket"]).arg(agent.socket()));

    for _ in 0..2 {
        while watch.json_line()["type"] != "key_set" {}
    }
}

/// Only a time to live above 3 s has confirmations between its renewals. This one does not end at a
/// confirmation, which would set the key again before its expiry shows.
#[test]
fn confirmations_do_not_postpone_the_renewal() {
    let agent = Agent::start("a", &[]);
    let _hold = start(&agent, "9500ms");
    let mut watch = Running::start(chitchat(["watch", "--socket"]).arg(agent.socket()));
    while watch.json_line()["type"] != "snapshot_end" {}

    assert_eq!(watch.json_line()["type"], "key_set");
}

#[test]
fn a_failed_write_is_retried_long_before_the_next_renewal() {
    let agent = Agent::start("a", &[]);
    let mut hold = start(&agent, "24h");

    // Replace the agent's socket with one that drops each request.
    std::fs::remove_file(agent.socket()).expect("removed");
    let listener = UnixListener::bind(agent.socket()).expect("a socket");

    finishes("three attempts", move || listener.incoming().take(3).for_each(drop));
    hold.log_line("trying again");
}

#[test]
fn a_watch_skips_renewals_only_on_request() {
    let agent = Agent::start("a", &[]);
    let set = |value| ["set", "web", value, "--ttl=1h"];
    agent.run(&set("up")).success();
    let [mut all, mut changes] = [&[][..], &["--skip-renewals"]].map(|flags| {
        let mut watch =
            Running::start(chitchat(["watch", "--socket"]).arg(agent.socket()).args(flags));
        while watch.json_line()["type"] != "snapshot_end" {}
        watch
    });
    for (command, is_change) in [
        (&set("up")[..], false),
        (&set("down"), true),
        (&set("down"), false),
        (&["delete", "web"], true),
        (&set("down"), true),
    ] {
        agent.run(command).success();
        let event = all.json_line();
        if is_change {
            assert_eq!(changes.json_line(), event);
        }
    }
}
