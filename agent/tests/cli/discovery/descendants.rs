//! What `chitchat hold` does with the processes that outlive its command.

use std::process::{ChildStdin, Command, Stdio};

use chitchat_test_support::size::skips_in_quick_run;
use serde_json::json;

use crate::agent::Agent;
use crate::discovery::hold::hold;
use crate::process::Running;
use crate::watching::handlers::is_running;

/// Listens, and prints its process id, and then the name of each signal. It takes a moment to stop on
/// TERM, and survives the others. It also stops when the test closes its input.
const SERVER: &str = r#"use Socket; $| = 1;
    socket(PORT, AF_INET, SOCK_STREAM, 0);
    bind(PORT, sockaddr_in(0, INADDR_LOOPBACK)) and listen(PORT, 1) or die;
    $SIG{$_} = sub { print "$_[0]\n" } for qw(USR1 USR2);
    $SIG{TERM} = sub { print "TERM\n"; select(undef, undef, undef, 0.2); exit };
    open(INPUT, "<&=3") or die;
    print "$$\n";
    1 until defined sysread(INPUT, $_, 1)"#;

struct Server {
    pid: String,
    /// Waiting for `hold` would otherwise close it.
    _input: Option<ChildStdin>,
}

/// Runs a script in which `$START` starts the server.
fn start(agent: &Agent, script: &str) -> (Running, Server) {
    start_command(&mut hold(agent, "1h", &format!("exec 3<&0; {script}")))
}

fn start_command(command: &mut Command) -> (Running, Server) {
    command.env("SERVER", SERVER).env("START", "perl -e eval($ENV{SERVER})");
    let mut hold = Running::start(command.stdin(Stdio::piped()));
    let server = Server { pid: hold.line(), _input: hold.take_input() };
    (hold, server)
}

#[test]
fn a_server_gets_the_signal_that_has_stopped_its_script_and_hold_waits_for_it() {
    let agent = Agent::start("a", &[]);
    for (script, code) in [
        ("$START; true", 143),
        ("$START & wait", 143),
        ("sh -c '$START; true'; true", 143),
        ("setsid $START & wait", 143),
        ("trap 'exit 0' TERM; $START & wait", 0),
    ] {
        let (mut hold, server) = start(&agent, script);

        hold.signal("TERM");

        assert_eq!(hold.wait(), Some(code), "{script}");
        assert!(!is_running(&server.pid), "{script}");
        assert_eq!(hold.line(), "TERM\n", "{script}");
        assert_eq!(agent.keys_of("a"), json!({}), "{script}");
    }
}

/// The other orphan shows when the grace period is over.
#[test]
fn a_server_that_its_script_has_stopped_gets_no_second_signal() {
    const GRACEFUL: &str = r#"use Socket; $| = 1;
        socket(PORT, AF_INET, SOCK_STREAM, 0);
        bind(PORT, sockaddr_in(0, INADDR_LOOPBACK)) and listen(PORT, 1) or die;
        $SIG{TERM} = sub { close PORT; print "closed\n" };
        $SIG{USR1} = sub { print "done\n"; exit };
        print "$$\n";
        sleep 1 while 1"#;

    let agent = Agent::start("a", &[]);
    let script = r#"exec 3<&0; $START & trap 'kill $!' TERM; perl -e "$GRACEFUL" & wait"#;
    let (mut hold, _first) = start_command(hold(&agent, "1h", script).env("GRACEFUL", GRACEFUL));
    hold.line();

    hold.signal("TERM");

    assert_eq!([hold.line(), hold.line()], ["closed\n", "TERM\n"]);
    hold.signal("USR1");
    let rest = std::iter::repeat_with(|| hold.line()).find(|line| line != "USR1\n");
    assert_eq!(rest.as_deref(), Some("done\n"));
    assert_eq!(hold.wait(), Some(143));
}

/// Starts a worker without a port under a script that exits on TERM, but does not pass it on.
fn start_worker(agent: &Agent, other_job: &str) -> (Running, Server) {
    const WORKER: &str = r#"$| = 1;
        $SIG{$_} = sub { print "worker: $_[0]\n"; exit } for qw(TERM USR1);
        print "$$\n";
        sleep 1 while 1"#;

    let script = format!(r#"exec 3<&0; trap exit TERM; perl -e "$WORKER" & {other_job} wait"#);
    start_command(hold(agent, "1h", &script).env("WORKER", WORKER))
}

#[test]
fn a_worker_without_a_port_gets_more_time_than_a_server() {
    let agent = Agent::start("a", &[]);
    let (mut hold, _first) = start_worker(&agent, "$START &");
    hold.line();

    hold.signal("TERM");

    assert_eq!(hold.line(), "TERM\n");
    hold.signal("USR1");
    let worker = std::iter::repeat_with(|| hold.line()).find(|line| line != "USR1\n");
    assert_eq!(worker.as_deref(), Some("worker: USR1\n"));
}

#[test]
fn a_worker_without_a_port_is_stopped_in_the_end() {
    if skips_in_quick_run() {
        return;
    }
    let agent = Agent::start("a", &[]);
    let (mut hold, worker) = start_worker(&agent, "");

    hold.signal("TERM");

    assert_eq!(hold.line(), "worker: TERM\n");
    hold.wait();
    assert!(!is_running(&worker.pid));
}

#[test]
fn a_server_that_survives_the_signal_gets_later_ones_and_then_sigterm() {
    let agent = Agent::start("a", &[]);
    let (mut hold, server) = start(&agent, "$START; true");

    hold.signal("USR1");
    assert_eq!(hold.line(), "USR1\n");
    assert_eq!(agent.keys_of("a"), json!({}), "the key ends with the command");

    hold.signal("USR2");
    let mut signals = [hold.line(), hold.line()];
    signals.sort();
    assert_eq!(signals, ["TERM\n", "USR2\n"]);
    assert_eq!(hold.wait(), Some(128 + rustix::process::Signal::USR1.as_raw()));
    assert!(!is_running(&server.pid));
}

#[test]
fn a_daemon_is_left_alone_if_no_signal_has_stopped_the_command() {
    let agent = Agent::start("a", &[]);
    let (mut hold, daemon) = start(&agent, "trap 'exit 7' USR1; $START & wait");

    hold.signal("USR1");

    assert_eq!(hold.wait(), Some(7));
    assert!(is_running(&daemon.pid));
}

#[test]
fn a_child_that_hold_has_inherited_is_left_alone() {
    let agent = Agent::start("a", &[]);
    let hold = hold(&agent, "1h", "echo started; read _");
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"exec 3<&0; $START & exec "$0" "$@""#]);
    let (mut hold, first) = start_command(shell.arg(hold.get_program()).args(hold.get_args()));
    let second = hold.line();
    let inherited = if second == "started\n" { &first.pid } else { &second };

    hold.signal("TERM");

    assert_eq!(hold.wait(), Some(143));
    assert!(is_running(inherited));
}
