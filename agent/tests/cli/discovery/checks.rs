//! The health checks of `chitchat hold`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::process::output;
use chitchat_test_support::wait::{BLOCKING_LIMIT, accept, block_for, block_until, finishes};
use serde_json::json;

use crate::agent::Agent;
use crate::discovery::hold::until_held;
use crate::process::{Running, chitchat, run};
use crate::watching::handlers::is_running;

fn hold(agent: &Agent, flags: &[&str]) -> Command {
    let mut command = chitchat(["hold", "web", "up", "--ttl=1h", "--socket"]);
    command.arg(agent.socket()).args(flags).args(["--", "sh", "-c", "echo started; read _"]);
    command
}

/// Runs until the test drops its standard input.
fn start(command: &mut Command) -> Running {
    let mut hold = Running::start(command.stdin(Stdio::piped()));
    hold.line();
    hold
}

/// Returns the connection of the next check, and the head of its request.
fn next_request(server: &TcpListener) -> (TcpStream, Vec<String>) {
    let stream = accept(server);
    stream.set_read_timeout(Some(BLOCKING_LIMIT)).expect("a timeout");
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head = lines.take_while(|line| !line.is_empty()).collect();
    (stream, head)
}

fn respond(server: &TcpListener, status: &str) {
    let (mut stream, _) = next_request(server);
    write!(stream, "HTTP/1.1 {status}\r\nlocation: /\r\ncontent-length: 0\r\n\r\n").expect("sent");
}

fn server() -> (TcpListener, String) {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/health?full", server.local_addr().expect("an address"));
    (server, url)
}

#[test]
fn only_a_successful_status_sets_the_key() {
    let agent = Agent::start("a", &[]);
    let ((server, url), (_proxy, proxy)) = (server(), server());
    let mut command = hold(&agent, &["--check", &url, "--check-interval=1h"]);
    let mut hold = start(command.env("http_proxy", &proxy).env("HTTP_PROXY", &proxy));

    respond(&server, "503 Service Unavailable");
    assert!(hold.log_line("").contains("status 503"));
    respond(&server, "302 Found");
    let (mut stream, head) = next_request(&server);
    assert_eq!(head[0], "GET /health?full HTTP/1.1", "the redirect is not followed");
    assert!(head.contains(&format!("Host: {}", server.local_addr().expect("an address"))));
    assert_eq!(agent.keys_of("a"), json!({}));

    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("sent");
    until_held(&agent, "a", true);
    assert_eq!(hold.log_line("chitchat: setting"), "chitchat: setting \"web\": the check passes\n");

    hold.wait();
    assert_eq!(agent.keys_of("a"), json!({}));
}

#[test]
fn a_server_that_curl_accepts_is_listed_and_its_password_is_not_printed() {
    let agent = Agent::start("a", &[]);
    let (server, url) = server();
    let url = url.replace("//", "//user:hunter%32@");
    let mut hold = start(&mut hold(&agent, &["--check", &url, "--check-interval=1h"]));

    respond(&server, "401 Unauthorized");
    let addr = server.local_addr().expect("an address");
    assert!(hold.log_line("").ends_with(&format!("passes: {addr}: status 401 Unauthorized\n")));

    let (mut stream, head) = next_request(&server);
    for header in ["Accept: */*", "Authorization: Basic dXNlcjpodW50ZXIy", &format!("Host: {addr}")]
    {
        assert!(head.iter().any(|line| line == header), "{header}: {head:?}");
    }
    let headers = "Folded: one\r\n two\r\nSpaced : out\r\nNot valid: name\r\n";
    write!(stream, "HTTP/1.1 200 OK\r\n{headers}\r\n").expect("sent");
    until_held(&agent, "a", true);
}

#[test]
fn an_invalid_url_is_not_printed_with_its_password() {
    for url in ["https://user:hunter2@localhost/", "tcp://user:hunter2@localhost:1", "u:hunter2@"] {
        let error = run(&mut chitchat(["hold", "web", "up", "--check", url, "--", "true"]));
        let error = error.failure(2);
        assert!(error.contains("--check <URL>") && !error.contains("hunter2"), "{error}");
    }
}

/// With a single ephemeral port, each attempt to connect to that port reaches itself.
#[test]
#[allow(clippy::print_stdout, reason = "it says what is skipped")]
fn a_connection_of_the_check_to_itself_neither_passes_nor_blocks_the_port() {
    let in_namespace = |script: &str| {
        let prepare = "ip link set lo up; echo 40000 40000 >/proc/sys/net/ipv4/ip_local_port_range";
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec", &format!("{prepare}; {script}")]);
        command
    };
    if !output(&mut in_namespace("true")).is_ok_and(|probe| probe.status.success()) {
        println!("skipped: network namespaces cannot be used here");
        return;
    }

    let agent = Agent::start("a", &[]);
    // The check can have the port for a moment, but TIME_WAIT would last a minute.
    let server = r#"use Socket; $| = 1; print "started\n"; <STDIN>;
        socket(PORT, AF_INET, SOCK_STREAM, 0);
        for (1..100) {
            bind(PORT, sockaddr_in(40000, INADDR_LOOPBACK)) and exit;
            select(undef, undef, undef, 0.13);
        }
        die"#;
    let mut command = in_namespace(r#"exec "$0" "$@""#);
    command.args([env!("CARGO_BIN_EXE_chitchat"), "hold", "web", "up", "--socket"]);
    command.arg(agent.socket()).args(["--check=tcp://127.0.0.1:40000", "--", "perl", "-e", server]);
    let mut hold = start(&mut command);

    assert!(hold.log_line("").ends_with("127.0.0.1:40000: connection refused\n"));
    assert_eq!(hold.wait(), Some(0));
}

#[test]
fn a_changed_reason_is_logged_with_the_first_and_last_lines_of_standard_error() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let file = folder.path().join("reason");
    fs::write(&file, "starting\n").expect("written");
    let mut command = hold(&agent, &["--check-command", r#"cat "$FILE" >&2; exit 1"#]);
    let mut hold = start(command.env("FILE", &file));
    hold.log_line("exit status: 1: starting\n");

    // More than a pipe holds.
    let noise = "noise\n".repeat(20_000);
    fs::write(&file, format!("\nthe cause\r\n{noise}no \x1b database\n\n")).expect("written");

    hold.log_line("until the check passes: exit status: 1: the cause ... no \\u{1b} database\n");
}

#[test]
fn a_check_reads_little_of_an_endless_response() {
    let agent = Agent::start("a", &[]);
    let (server, url) = server();
    let _hold = start(&mut hold(&agent, &["--check", &url, "--check-interval=1h"]));

    let (mut stream, _) = next_request(&server);
    stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").expect("sent");

    finishes("the connection closes", move || while stream.write_all(&[0; 4_096]).is_ok() {});
    until_held(&agent, "a", true);
}

#[test]
fn a_check_that_times_out_closes_its_connection() {
    let agent = Agent::start("a", &[]);
    let (server, url) = server();
    let mut hold = start(&mut hold(&agent, &["--check", &url, "--check-timeout=100ms"]));

    let (mut stream, _) = next_request(&server);

    assert_eq!(stream.read(&mut [0]).expect("it is closed"), 0);
    hold.log_line("timed out after 100ms");
}

#[test]
fn the_key_follows_a_port() {
    let agent = Agent::start("a", &[]);
    let addr = reserved_addr();
    let flags = ["--check", &format!("tcp://{addr}"), "--check-interval=200ms"];
    let mut hold = start(&mut hold(&agent, &flags));
    hold.log_line("not setting");

    for _ in 0..2 {
        let server = TcpListener::bind(addr).expect("the port is reserved");
        block_until("the key is set", || {
            drop(accept(&server));
            agent.keys_of("a") == json!({"web": "up"})
        });

        drop(server);
        until_held(&agent, "a", false);
        hold.log_line(r#"deleting "web": the check fails"#);
    }
}

#[test]
fn the_key_follows_a_command_even_across_a_restart_of_the_agent() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let file = folder.path().join("healthy");
    let script = r#"echo noise >&2; test -e "$FILE" -a -z "$CHITCHAT_SECRET" || exit 7"#;
    let mut command = hold(&agent, &["--check-command", script]);
    let mut hold = start(command.env("FILE", &file).env("CHITCHAT_SECRET", "secret"));
    assert!(hold.log_line("").ends_with("until the check passes: exit status: 7: noise\n"));

    fs::write(&file, "").expect("written");
    until_held(&agent, "a", true);
    fs::remove_file(&file).expect("removed");
    until_held(&agent, "a", false);

    let agent = agent.restart("a");
    fs::write(&file, "").expect("written");
    until_held(&agent, "a", true);
}

#[test]
fn a_deletion_that_fails_is_repeated() {
    let agent = Agent::start("a", &[]);
    let folder = crate::short_folder();
    let (file, moved) = (folder.path().join("healthy"), agent.socket().with_extension("moved"));
    fs::write(&file, "").expect("written");
    let mut hold =
        start(hold(&agent, &["--check-command", r#"test -e "$FILE""#]).env("FILE", &file));
    until_held(&agent, "a", true);

    fs::rename(agent.socket(), &moved).expect("the agent is unreachable");
    fs::remove_file(&file).expect("removed");
    hold.log_line("cannot delete the key");
    fs::rename(&moved, agent.socket()).expect("the agent is reachable");

    until_held(&agent, "a", false);
}

#[test]
fn a_check_leaves_no_process_behind() {
    let agent = Agent::start("a", &[]);
    let mut cases = vec![("", "true", "1h", false), ("", "wait", "200ms", false)];
    cases.push(("", "wait", "1h", true));
    if cfg!(target_os = "linux") {
        // These leave the process group, or even the session.
        cases.extend([("timeout 600", "wait", "200ms", false), ("setsid", "wait", "1h", true)]);
    }

    for (wrapper, end, timeout, exits) in cases {
        let folder = crate::short_folder();
        let file = folder.path().join("pids");
        let script = format!(
            r#"{wrapper} sh -c 'echo $$ >>"$FILE"; exec sleep 600' &
            until test -s "$FILE"; do sleep 0.05; done; {end}"#
        );
        let mut command = hold(&agent, &["--check-command", &script, "--check-timeout", timeout]);
        let mut hold = start(command.env("FILE", &file));
        let pid = block_for("a check", || {
            Some(fs::read_to_string(&file).ok()?.split_once('\n')?.0.to_owned())
        });

        if exits {
            hold.wait();
        }

        block_until("its process is killed", || !is_running(&pid));
    }
}

#[test]
fn with_a_check_the_command_does_not_start_without_an_agent() {
    let agent = Agent::start("a", &[]);
    let mut command = hold(&agent, &["--check-command=false"]);
    drop(agent);

    let ended = run(&mut command);

    assert_eq!((ended.code, &*ended.out), (Some(3), ""));
}

#[test]
fn with_a_check_the_key_is_validated_but_not_changed_before_the_command_starts() {
    let agent = Agent::start("a", &[]);
    agent.run(&["set", "web", "old"]).success();
    let with = |value: &str| {
        let mut command = chitchat(["hold", "web", value, "--check-command=false", "--socket"]);
        let ended = run(command.arg(agent.socket()).args(["--", "echo", "ran"]));
        (ended.code, ended.out)
    };

    assert_eq!(with(&"x".repeat(70_000)), (Some(1), String::new()));
    assert_eq!(with("up"), (Some(0), "ran\n".to_owned()));
    assert_eq!(agent.keys_of("a"), json!({"web": "old"}));
}

#[test]
fn a_check_that_cannot_work_is_rejected() {
    let agent = Agent::start("a", &[]);
    for flags in [
        &["--check=https://localhost/"][..],
        &["--check-command="],
        &["--check-command=true", "--check-interval=0s"],
        &["--check-command=true", "--check=tcp://127.0.0.1:1"],
        &["--check-command=true", "--check-timeout=0s"],
        &["--check-interval=1s"],
        &["--check-timeout=1s"],
    ] {
        let ended = run(&mut hold(&agent, flags));
        assert_eq!((ended.code, &*ended.out), (Some(2), ""), "{flags:?}");
    }
}
