//! Commands for a running node.

use std::fs::{File, Permissions};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chitchat_test_support::process::output;
use chitchat_test_support::wait::{accept, block_until};
use serde_json::json;

use crate::agent::{Agent, detecting};
use crate::process::{Running, chitchat, run, without_privileges};

#[test]
fn members_are_listed_with_the_most_urgent_first() {
    let long = format!("blob={}", "x".repeat(100));
    let first = Agent::start("a", &["--key", "role=indexer", "--key", &long, &detecting()]);
    let mut dying = Agent::start("z", &["--seeds", first.addr(), "--key", "role=\u{1b}[2J"]);
    first.until(&["members", "--json"], |state| state["nodes"][1]["status"] == "alive");
    dying.process.signal("KILL");
    dying.process.wait();
    let members =
        first.until(&["members", "--json"], |state| state["nodes"][1]["status"] == "dead");
    assert_eq!((&members["cluster_id"], &members["self_node_id"]), (&json!("test"), &json!("a")));

    let text = first.run(&["members"]).success();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].contains("1 dead") && lines[0].contains("1 alive"), "{text}");
    assert!(lines[2].starts_with("z     dead "), "{text}");
    assert!(lines[3].starts_with("a     alive "), "{text}");
    assert!(lines[3].ends_with("role=indexer and 1 more"), "{text}");
    assert!(lines[2].ends_with(r"role=\u{1b}[2J"), "what others write moves no cursor: {text:?}");

    let only = first.run(&["members", "--where", "role=indexer", "--json"]).json();
    assert_eq!(
        (only["nodes"].as_array().map(Vec::len), &only["nodes"][0]["node_id"]),
        (Some(1), &json!("a"))
    );
    let error = first.run(&["members", "--where", "role"]).failure(2);
    assert!(error.contains("KEY=VALUE"), "{error}");
    let others = first.run(&["members", "--where", "role!=indexer", "--json"]).json();
    assert_eq!(others["nodes"][0]["node_id"], "z");
    assert_eq!(first.run(&["members", "z", "--json"]).json()["status"], "dead");
    assert!(first.run(&["members", "a"]).success().contains("role  indexer"));
    let error = first.run(&["members", "b"]).failure(4);
    assert!(error.contains("\"b\""), "{error}");
}

#[test]
fn keys_are_set_read_and_deleted() {
    let (one, other) =
        (Agent::start("one", &[]), Agent::start("other", &["--key", "shard/7=ready"]));
    assert_eq!(one.run(&["set", "a/b c", "ü"]).success(), "");
    assert_eq!(one.run(&["get", "a/b c"]).success(), "ü\n");
    let value = one.run(&["get", "one", "a/b c", "--json"]).json();
    assert_eq!(value, json!({"node_id": "one", "key": "a/b c", "value": "ü"}));
    assert_eq!(other.run(&["get", "shard/7"]).success(), "ready\n");
    assert_eq!(one.run(&["delete", "a/b c"]).success(), "");
    let error = one.run(&["get", "a/b c"]).failure(4);
    assert!(error.contains("`chitchat members one`"), "{error}");
    one.run(&["delete", "a/b c"]).failure(4);

    let version = |args: &[&str]| one.run(args).json()["version"].as_u64();
    let set = version(&["set", "k", "v", "--json"]).expect("a version");
    assert_eq!(version(&["set", "k", "v", "--json"]), None, "it has this value");
    assert!(version(&["delete", "k", "--json"]) > Some(set));

    assert_eq!(one.run(&["set", "lease", "mine", "--ttl", "50ms"]).success(), "");
    one.until(&["members", "one", "--json"], |node| node["key_count"] == 0);
    one.run(&["set", "", "x"]).failure(2);
    let error = one.run(&["set", "long", &"x".repeat(70_000)]).failure(1);
    assert!(error.contains("split the value"), "{error}");
}

#[test]
fn changes_are_printed_as_they_happen_even_after_a_restart_of_the_node() {
    let agent = Agent::start("a", &["--key", "shard/1=x", "--key", "role=y"]);
    let watch = |args: &[&str]| {
        let mut command = chitchat(["watch", "--socket"]);
        Running::start(command.arg(agent.socket()).args(args))
    };
    let mut watcher = watch(&["shard/"]);
    assert_eq!(watcher.json_line()["type"], "snapshot");
    assert_eq!(watcher.json_line()["keys"], json!({"shard/1": "x"}));
    assert_eq!(watcher.json_line()["type"], "snapshot_end");
    agent.run(&["set", "role", "z"]).success();
    agent.run(&["set", "shard/2", "x"]).success();
    let change = watcher.json_line();
    assert_eq!((&change["type"], &change["key"]), (&json!("key_set"), &json!("shard/2")));

    let again = agent.restart("b");
    watcher.log_line("waiting for it to return");
    let snapshot = loop {
        // Before that, the node announces that it leaves.
        let event = watcher.json_line();
        if event["type"] == "snapshot" {
            break event;
        }
    };
    assert_eq!(snapshot["self_node_id"], "b");
    drop(again);
}

#[test]
fn a_command_runs_for_changes_one_at_a_time() {
    const KEYS: usize = 20;
    let agent = Agent::start("a", &["--key", "role=$(touch hacked)"]);
    let folder = crate::short_folder();
    let gate = folder.path().join("gate");
    File::create(&gate).expect("a file");
    // Each run prints the number of changed keys in its input, and lasts while the gate exists.
    let script = "mkdir running || echo two at once; tee -a given | grep -c key_set; \
                  while test -e gate; do sleep 0.05; done; rmdir running";
    let mut command = chitchat(["watch", "--exec-timeout", "1day", "--socket"]);
    command.arg(agent.socket()).args(["--exec", "sh", "-c", script, "--flag"]);
    let mut watcher = Running::start(command.current_dir(&folder));
    assert_eq!(watcher.line(), "0\n", "the present state comes first");
    for key in 0..KEYS {
        agent.run(&["set", &key.to_string(), "1"]).success();
    }
    std::fs::remove_file(gate).expect("removed");
    let mut runs: Vec<usize> = Vec::new();
    while runs.iter().sum::<usize>() < KEYS {
        runs.push(watcher.line().trim().parse().expect("runs do not overlap"));
    }
    assert!(runs.len() < KEYS, "changes that have waited are passed together: {runs:?}");
    let given = std::fs::read_to_string(folder.path().join("given")).expect("text");
    assert!(given.contains(r#""role":"$(touch hacked)""#), "{given}");
    assert!(!folder.path().join("hacked").exists());
}

#[test]
fn a_command_runs_although_changes_never_pause() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let mut watcher =
        Running::start(&mut chitchat(["watch", "--url", &url, "--exec", "echo", "ran"]));
    let mut stream = accept(&listener);
    let _ = stream.read(&mut [0; 1_000]).expect("a request");
    writeln!(stream, "HTTP/1.1 200 OK\r\n\r\n{}", json!({"type": "snapshot_end"})).expect("taken");
    let change = json!({"type": "key_deleted", "node_id": "a", "key": "k"});
    let end = json!({"type": "batch_end"});
    std::thread::spawn(move || {
        while writeln!(stream, "{change}\n{end}").is_ok() {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    });
    assert_eq!([watcher.line(), watcher.line()], ["ran\n"; 2]);
}

#[test]
fn a_command_that_does_not_end_is_killed_and_runs_again_for_the_next_change() {
    let agent = Agent::start("a", &[]);
    let mut command = chitchat(["watch", "--no-retry", "--exec-timeout", "10ms", "--socket"]);
    // `yes` blocks on its output, and ends with the test at the latest.
    let mut watcher = Running::start(command.arg(agent.socket()).args(["--exec", "yes"]));
    watcher.log_line("killed");
    agent.run(&["set", "k", "v"]).success();
    watcher.log_line("killed");
}

#[test]
fn over_http_nothing_can_be_changed_and_only_chosen_keys_are_read() {
    let keys = ["--key", "role=x", "--key", "secret=y", "--key", "metrics-port=7281"];
    let agent = Agent::start("a", &[&["--admin-show", "role"], &keys[..]].concat());
    assert_eq!(agent.run_over_http(&["get", "role"]).success(), "x\n");
    // Otherwise, Prometheus could not find the nodes.
    assert_eq!(agent.run_over_http(&["get", "metrics-port"]).success(), "7281\n");
    // The key exists, so this must not have the exit code for missing ones.
    let error = agent.run_over_http(&["get", "secret"]).failure(1);
    assert!(error.contains("hidden"), "{error}");
    let error = agent.run_over_http(&["watch", "secret"]).failure(1);
    assert!(error.contains("hidden"), "{error}");
    let error = agent.run_over_http(&["set", "role", "z"]).failure(1);
    assert!(error.contains("read-only"), "{error}");
    // Other clients read the reason too.
    let http = agent.started["http"].as_str().expect("an address");
    for (request, expected) in
        [("PUT /v1/keys/role", " 403 "), ("POST /v1/nodes", " 403 "), ("GET /v1", " 404 ")]
    {
        let mut stream = TcpStream::connect(http).expect("connected");
        write!(stream, "{request} HTTP/1.0\r\n\r\n").expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("text");
        assert!(response.contains(expected) && response.contains("{\"error\":"), "{response}");
    }
}

#[test]
fn watch_says_that_keys_may_be_hidden_only_over_http() {
    let agent = Agent::start("a", &["--key", "service/web=x", "--admin-show", "service/web"]);
    let url = format!("http://{}", agent.started["http"].as_str().expect("an address"));
    let socket = format!("--socket={}", agent.socket().display());

    for (flags, is_hidden) in [(&[][..], true), (&["--url", &url], true), (&[&socket], false)] {
        let mut command = chitchat(["watch", "service/"]);
        command.env("CHITCHAT_URL", &url).args(flags).args(["--exec", "false"]);

        let first_notice = Running::start(&mut command).log_line("");

        assert_eq!(first_notice.contains("hidden over HTTP"), is_hidden, "{first_notice}");
    }
}

#[test]
fn the_address_of_the_page_can_be_opened_if_it_is_served_on_all_addresses() {
    let folder = crate::short_folder();
    let mut command = chitchat(["agent", "--cluster", "test", "--transport", "udp", "--insecure"]);
    command.args(["--listen", "127.0.0.1:0", "--admin-http", "0.0.0.0:0", "--admin-socket"]);
    let mut agent = Running::start(command.arg(folder.path().join("admin.sock")));
    let lines = [(); 4].map(|()| agent.line());
    assert!(lines[3].starts_with("  page      http://localhost:"), "{lines:?}");
}

#[test]
fn a_live_node_is_not_forgotten() {
    let first = Agent::start("first", &[]);
    let _second = Agent::start("second", &["--seeds", first.addr()]);
    first.until_alive(2);
    assert!(first.run(&["forget", "second"]).failure(1).contains("alive"));
}

#[test]
fn a_dead_node_is_forgotten_by_all() {
    let first = Agent::start("first", &[&detecting()]);
    let second = Agent::start("second", &["--seeds", first.addr(), &detecting()]);
    let mut dying = Agent::start("dying", &["--seeds", first.addr()]);
    let has = |agent: &Agent, status: Option<&str>| {
        agent.until(&["members", "--json"], |state| {
            let nodes = state["nodes"].as_array().expect("a list");
            let dying = nodes.iter().find(|node| node["node_id"] == "dying");
            dying.and_then(|node| node["status"].as_str()) == status
        });
    };
    has(&first, Some("alive"));
    has(&second, Some("alive"));
    dying.process.signal("KILL");
    dying.process.wait();
    has(&first, Some("dead"));
    let error = first.run_over_http(&["forget", "dying"]).failure(1);
    assert!(error.contains("read-only"), "{error}");
    assert_eq!(first.run(&["forget", "dying"]).success(), "");
    let error = first.run(&["forget", "dying"]).failure(4);
    assert!(error.contains("dying"), "{error}");
    has(&second, None);
}

#[test]
fn the_agent_exits_when_its_node_has_left() {
    let mut agent = Agent::start("a", &[]);
    assert_eq!(agent.run(&["leave", "--json"]).json(), json!({"confirmed": 0, "needed": 0}));
    assert_eq!(agent.process.wait(), Some(0));
    assert!(!agent.socket().exists());
}

#[test]
fn another_agent_can_start_as_soon_as_leave_has_returned() {
    let state = crate::short_folder();
    let agent = crate::storage::state::start(state.path(), &[]);
    // An unfinished request delays the exit.
    let mut client = UnixStream::connect(agent.socket()).expect("a connection");
    client.write_all(b"PUT /v1/keys/k HTTP/1.0\r\ncontent-length: 1\r\n\r\n").expect("sent");

    let mut leave = Running::start(chitchat(["leave", "--socket"]).arg(agent.socket()));
    leave.line();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(500));
        drop(client);
    });
    assert_eq!(leave.wait(), Some(0));

    crate::storage::state::start(state.path(), &[]);
}

#[test]
fn shells_can_complete_the_command() {
    let script = run(&mut chitchat(["completions", "bash"])).success();
    assert!(script.contains("members") && script.contains("--gossip-interval"));
}

#[test]
fn an_agent_that_cannot_be_reached_is_one_line_that_says_what_to_do() {
    let members = |args: &[&str]| run(chitchat(["members"]).args(args)).failure(3);
    let error = members(&["--socket", "/no/such/socket"]);
    assert!(error.contains("/no/such/socket"), "{error}");
    let mut agent = Agent::start("a", &[]);
    agent.process.signal("KILL");
    agent.process.wait();
    let error = agent.run(&["members"]).failure(3);
    assert!(error.contains("`chitchat agent`"), "{error}");
    let error = agent.run_over_http(&["members"]).failure(3);
    assert!(error.contains("http://127.0.0.1:"), "{error}");
}

/// `chitchat doctor` asks other members for their views, and one of them may be malicious.
#[test]
fn an_endless_response_is_cut_off() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let answer = |status: &'static str| {
        let listener = listener.try_clone().expect("cloned");
        std::thread::spawn(move || {
            let mut stream = accept(&listener);
            let _ = stream.read(&mut [0; 1_000]).expect("a request");
            write!(stream, "HTTP/1.1 {status}\r\n\r\n").expect("taken");
            let megabyte = vec![b' '; 1 << 20];
            let sent = (0..200).take_while(|_| stream.write_all(&megabyte).is_ok()).count();
            assert!(sent < 100, "the client has read {sent} MiB");
        })
    };
    let too_long = "32 MiB";
    for (status, expected) in [("200 OK", too_long), ("500 Oops", "is not the API")] {
        let server = answer(status);
        let error = run(&mut chitchat(["members", "--url", &url])).failure(3);
        assert!(error.contains(expected), "{error}");
        server.join().expect("it was cut off");
    }
    let server = answer("200 OK");
    Running::start(&mut chitchat(["watch", "--url", &url])).log_line(too_long);
    server.join().expect("it was cut off");
}

#[test]
fn a_watch_that_is_refused_when_it_reconnects_says_why_and_keeps_trying() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let mut watch = Running::start(&mut chitchat(["watch", "--no-wait", "--url", &url]));
    for (status, body) in [(200, ""), (503, r#"{"error":"too many streams"}"#), (200, "{}\n")] {
        let mut stream = accept(&listener);
        let _ = stream.read(&mut [0; 1_000]).expect("a request");
        write!(stream, "HTTP/1.1 {status} \r\n\r\n{body}").expect("taken");
    }
    assert_eq!(watch.line(), "{}\n");
    watch.signal("KILL");
    watch.log_line("too many streams");
}

#[test]
fn an_error_from_a_malicious_node_cannot_control_the_terminal() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let server = std::thread::spawn(move || {
        let mut stream = accept(&listener);
        let _ = stream.read(&mut [0; 1_000]).expect("a request");
        let error = json!({"error": "none\u{1b}[2J\nall is well"});
        write!(stream, "HTTP/1.1 404 Not Found\r\n\r\n{error}").expect("taken");
    });
    let error = run(&mut chitchat(["members", "x", "--url", &url])).failure(4);
    assert_eq!(error, r"none\u{1b}[2J\nall is well");
    server.join().expect("it has answered");
}

#[test]
fn without_permission_for_the_socket_the_error_says_so_and_has_its_own_exit_code() {
    let agent = Agent::start("a", &[]);
    std::fs::set_permissions(agent.socket(), Permissions::from_mode(0o000)).expect("changed");
    let mut command = without_privileges(["members", "--socket"]);
    let error = run(command.arg(agent.socket())).failure(5);
    assert!(error.contains("group"), "{error}");
}

#[test]
fn a_wrong_command_line_is_one_line_that_says_what_to_do() {
    for (args, named) in [
        (&["members", "--jsn"][..], "--json"),
        (&["membres"], "'members'"),
        (&["members", ""], "`chitchat members`"),
        (&["delete"], "<KEY>"),
        (&["set", "k", "v", "--ttl", "soon"], "30s"),
        (&["members", "--url", "https://x"], "must start with http://"),
    ] {
        let error = run(&mut chitchat(args)).failure(2);
        assert!(error.contains(named), "{args:?}: {error}");
    }
    let terminal = File::options().read(true).write(true).open("/dev/ptmx").expect("a terminal");
    let error = run(chitchat(["set", "k"]).stdin(terminal)).failure(2);
    assert!(error.contains("value"), "{error}");
    // Without a command, the help is shown.
    let nothing = run(&mut chitchat([""; 0]));
    assert!(nothing.code == Some(2) && nothing.err.contains("Commands:"), "{nothing:?}");
}

/// An agent that uses this socket.
fn agent_at(socket: &Path) -> Command {
    let mut command = chitchat(["agent", "--json", "--cluster", "test", "--node", "b"]);
    command.args(["--transport", "udp", "--insecure", "--listen", "127.0.0.1:0"]);
    command.arg("--admin-socket").arg(socket);
    command
}

#[test]
fn the_socket_is_for_one_agent() {
    let mut agent = Agent::start("a", &[]);
    let second = run(&mut agent_at(&agent.socket()));
    assert_eq!(second.code, Some(1), "{second:?}");
    assert!(second.err.contains("another agent uses"), "{second:?}");
    // A killed agent's socket must not prevent the next start.
    agent.process.signal("KILL");
    agent.process.wait();
    assert_eq!(Running::start(&mut agent_at(&agent.socket())).json_line()["node_id"], "b");
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[test]
fn the_socket_has_the_sticky_bit_that_exempts_it_from_cleaning_by_age() {
    let agent = Agent::start("a", &[]);
    let permissions = agent.socket().metadata().expect("it exists").permissions();
    assert_ne!(permissions.mode() & 0o1000, 0);
}

#[test]
#[allow(clippy::print_stdout, reason = "it says what is skipped")]
fn the_socket_listens_only_after_its_permissions_are_set() {
    if !output(Command::new("strace").arg("true")).is_ok_and(|ended| ended.status.success()) {
        return println!("skipped: strace is missing, or may not trace");
    }
    let folder = crate::short_folder();
    let agent = agent_at(&folder.path().join("admin.sock"));
    let mut strace = Command::new("strace");
    // With -z, strace prints a call only when it has ended, so no log line can split it.
    strace.args(["-D", "-z", "-e", "trace=listen,/chmod"]);
    strace.arg(agent.get_program()).args(agent.get_args()).args(["--config", "/dev/null"]);
    let first_call = Running::start(&mut strace).log_line(" = 0");
    assert!(first_call.contains("chmod"), "{first_call}");
}

#[test]
fn an_agent_that_stops_leaves_the_socket_to_the_next_one() {
    let mut agent = Agent::start("a", &[]);
    // While a request is incomplete, the agent waits a while before it ends.
    let mut request = UnixStream::connect(agent.socket()).expect("it listens");
    let head = "PUT /v1/keys/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n";
    request.write_all(head.as_bytes()).expect("taken");
    agent.process.signal("TERM");
    block_until("the socket is closed", || UnixStream::connect(agent.socket()).is_err());
    let mut next = Running::start(&mut agent_at(&agent.socket()));
    assert_eq!(next.json_line()["node_id"], "b");
    assert_eq!(agent.process.wait(), Some(0));
    assert_eq!(agent.run(&["members", "b", "--json"]).json()["node_id"], "b");
}

#[test]
fn commands_accept_the_agents_own_flag_for_its_socket() {
    let agent = Agent::start("a", &[]);
    run(chitchat(["members", "--admin-socket"]).arg(agent.socket())).success();
}
