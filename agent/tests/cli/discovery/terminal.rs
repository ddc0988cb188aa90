//! Commands on a terminal, which util-linux's `script` provides.

use std::io::{BufRead as _, BufReader, PipeWriter, Write as _};
use std::os::unix::net::UnixListener;
use std::process::Command;

use chitchat_test_support::process::output;

use crate::agent::Agent;
use crate::process::{Running, run};
use crate::watching::handlers::send;

/// Asks for a password, as sudo does.
const HANDLER: &str = "exec </dev/tty; stty -echo; echo asks; read word; echo \"got $word\"";
const WATCH: &str = r#""$PROGRAM" watch --socket "$SOCKET" --topic t --exec sh -c "$HANDLER""#;

struct Session {
    screen: Running,
    keyboard: PipeWriter,
}

impl Session {
    #[allow(clippy::print_stderr, reason = "a skipped test says so")]
    fn start(agent: &Agent, shell_command: &str) -> Option<Session> {
        if output(Command::new("script").arg("--version")).is_err() {
            eprintln!("skipped: `script` is missing");
            return None;
        }
        let (input, keyboard) = std::io::pipe().expect("a pipe");
        // The tests may run as a background job, which ignores the keyboard's signals.
        let mut command = Command::new("env");
        command
            .args(["--default-signal", "script", "--quiet", "--return"])
            .args(["--command", shell_command, "/dev/null"])
            .env("SHELL", "/bin/sh")
            .env("PROGRAM", env!("CARGO_BIN_EXE_chitchat"))
            .env("SOCKET", agent.socket())
            .env("HANDLER", HANDLER)
            .env("XDG_STATE_HOME", agent.socket().with_file_name("state"))
            .stdin(input);
        Some(Session { screen: Running::start(&mut command), keyboard })
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).expect("taken");
    }

    #[track_caller]
    fn expect_line(&mut self, text: &str) {
        let line = self.screen.line();
        assert!(line.contains(text), "{line:?} instead of {text:?}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn each_run_can_read_the_terminal_and_ctrl_c_still_ends_the_watch() {
    let agent = Agent::start("a", &[]);
    let Some(mut session) = Session::start(&agent, &format!("exec {WATCH}")) else { return };
    for word in ["one", "two"] {
        send(&agent, word);
        session.expect_line("asks");
        session.press(&format!("{word}\n"));
        session.expect_line(&format!("got {word}"));
    }
    send(&agent, "three");
    session.expect_line("asks");
    session.press("\x03");
    session.expect_line("did not finish handling broadcast");
    assert_eq!(session.screen.wait(), Some(130));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn ctrl_c_ends_the_watch_although_the_command_traps_it() {
    let agent = Agent::start("a", &[]);
    let job = format!("HANDLER=\"trap 'exit 130' INT; $HANDLER\"; exec {WATCH}");
    let Some(mut session) = Session::start(&agent, &job) else { return };
    send(&agent, "one");
    send(&agent, "two");
    session.expect_line("asks");
    session.press("\x03");
    session.expect_line("did not finish handling broadcast");
    assert_eq!(session.screen.wait(), Some(130));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn ctrl_z_at_a_prompt_suspends_the_watch_until_fg() {
    let agent = Agent::start("a", &[]);
    let job = format!("set -m; {WATCH}; echo suspended; fg >/dev/null");
    let Some(mut session) = Session::start(&agent, &job) else { return };
    send(&agent, "text");
    session.expect_line("asks");
    session.press("\x1a");
    while !session.screen.line().contains("suspended") {}
    session.press("word\n");
    while !session.screen.line().contains("got word") {}
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn get_escapes_control_characters_on_a_terminal() {
    let agent = Agent::start("a", &["--key", "k=\u{1b}[2J"]);
    let get = r#""$PROGRAM" get k --socket "$SOCKET""#;
    let Some(mut session) = Session::start(&agent, get) else { return };
    session.expect_line(r"\u{1b}[2J");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn sigwinch_starts_a_drain_only_without_a_terminal() {
    const HOLD: &str = r#""$PROGRAM" hold --socket "$SOCKET" web up --ttl 1h --drain 0s -- sh -c '
        report() { "$PROGRAM" get --socket "$SOCKET" web 2>/dev/null || echo deleted; exit; }
        trap report WINCH
        kill -WINCH $PPID
        while kill -0 $PPID; do sleep 0.05; done' 2>/dev/null"#;

    let agent = Agent::start("a", &[]);
    for (wrapper, expected) in [("", "up"), ("setsid --wait", "deleted")] {
        let Some(mut session) = Session::start(&agent, &format!("{wrapper} {HOLD}")) else {
            return;
        };
        session.expect_line(expected);
        session.screen.wait();
    }
}

/// Prints the process id of `hold`, and then each signal that it receives.
const PRINT_SIGNALS: &str = r#"perl -e '$| = 1;
    $SIG{$_} = sub { print "got $_[0]\n" } for qw(INT QUIT USR1);
    print getppid, "\n";
    sleep 1 while getppid > 1'"#;

/// Returns the session, and a function that sends a signal to its `hold`.
fn hold_in_terminal(agent: &Agent, command: &str) -> Option<(Session, impl Fn(&str) + use<>)> {
    let hold = format!(r#"stty -echo; exec "$PROGRAM" hold --socket "$SOCKET" web up {command}"#);
    let mut session = Session::start(agent, &hold)?;
    let pid = session.screen.line().trim().to_owned();
    let send = move |signal: &str| {
        run(Command::new("sh").args(["-c", &format!("kill -{signal} {pid}")])).success();
    };
    Some((session, send))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn hold_forwards_the_signals_of_other_processes_in_a_terminal() {
    let agent = Agent::start("a", &[]);
    for (flags, signal) in [("", "INT"), ("", "QUIT"), ("--drain=0s 2>/dev/null", "QUIT")] {
        let command = format!("{flags} -- {PRINT_SIGNALS}");
        let Some((mut session, send)) = hold_in_terminal(&agent, &command) else { return };

        send(signal);

        session.expect_line(&format!("got {signal}"));
        send("TERM");
        assert_eq!(session.screen.wait(), Some(143));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn a_signal_from_the_keyboard_reaches_the_command_of_hold_once() {
    let agent = Agent::start("a", &[]);
    for prefix in ["--", "</dev/null --", "-- setsid"] {
        let command = format!("{prefix} {PRINT_SIGNALS}");
        let Some((mut session, send)) = hold_in_terminal(&agent, &command) else { return };

        for (key, signal) in [("\x03", "INT"), ("\x1c", "QUIT")].repeat(5) {
            session.press(key);
            session.expect_line(&format!("got {signal}"));

            // A second copy would arrive before this signal.
            send("USR1");
            session.expect_line("got USR1");
        }
        send("TERM");
        assert_eq!(session.screen.wait(), Some(143));
    }
}

/// A shell starts its background jobs with SIGINT ignored.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn ctrl_c_also_stops_a_background_job_of_the_command_of_hold() {
    let agent = Agent::start("a", &[]);
    let script = r#"-- sh -c 'trap "" HUP; echo $PPID; sh -c "echo \$\$; exec sleep 600" & wait'"#;
    let Some((mut session, _)) = hold_in_terminal(&agent, script) else { return };
    let job = session.screen.line();

    session.press("\x03");

    assert_eq!(session.screen.wait(), Some(130));
    assert!(!crate::watching::handlers::is_running(&job));
}

/// An agent drops a client that falls behind, but only after a minute. This one ends its stream
/// after many events, which `members` only finds out by reading them all.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn members_keeps_up_with_more_changes_than_it_displays() {
    let agent = Agent::start("a", &[]);
    let nodes = agent.get("/v1/nodes");
    std::fs::remove_file(agent.socket()).expect("removed");
    let listener = UnixListener::bind(agent.socket()).expect("a socket");
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: String = lines.take_while(|line| !line.is_empty()).collect();
            let body =
                if head.contains("/v1/watch") { "{}\n".repeat(5_000) } else { nodes.clone() };
            let _ = write!(client, "HTTP/1.0 200 OK\r\n\r\n{body}");
        }
    });

    let members = r#""$PROGRAM" members --watch --socket "$SOCKET""#;
    let Some(mut session) = Session::start(&agent, members) else { return };

    assert_eq!(session.screen.wait(), Some(3));
    while !session.screen.line().contains("has stopped") {}
}
