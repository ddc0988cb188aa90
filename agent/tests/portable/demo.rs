//! Runs the demo without a browser.

use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::Command;

use chitchat_test_support::cores::reserve_cpu;
use chitchat_test_support::wait::block_until;
use serde_json::{Value, json};

use crate::process::{Running, chitchat};

/// For tests in which no node may be marked dead: a stall of five seconds does no harm.
pub(crate) const TOLERATE_STALLS: &str = "--gossip-interval=1s";

/// A running demo. Killed on drop.
pub(crate) struct Demo {
    process: Running,
    folder: PathBuf,
    pub(crate) url: String,
    pub(crate) token: String,
}

impl Demo {
    pub(crate) fn start() -> Demo {
        Demo::start_with(&mut chitchat(["demo", "--no-browser"]))
    }

    pub(crate) fn start_with(command: &mut Command) -> Demo {
        let mut process = Running::start(command);
        let folder = printed_folder(&process.line());
        loop {
            if let Some((_, address)) = process.line().split_once("Open:") {
                let (url, token) = address.trim().split_once("/#token=").expect("a token");
                return Demo { process, folder, url: url.to_owned(), token: token.to_owned() };
            }
        }
    }

    /// Checks the status of the response, and returns its JSON, if any.
    #[track_caller]
    fn call(&self, route: &str, body: &Value, status: u16) -> Value {
        let (method, path) = route.split_once(' ').expect("a method and a path");
        let response = send(method, &format!("{}{path}", self.url), &self.token, body);
        assert!(response.starts_with(&format!("HTTP/1.0 {status} ")), "{route}: {response}");
        let (_, body) = response.split_once("\r\n\r\n").expect("a head");
        serde_json::from_str(body).unwrap_or_default()
    }

    /// What the HTTP API says about a member.
    pub(crate) fn member(&self, name: &str) -> Value {
        self.call(&format!("GET /v1/nodes/{name}"), &Value::Null, 200)
    }

    /// Runs a command of the agent on `node-1`.
    #[cfg(unix)]
    pub(crate) fn command(&self, args: &[&str]) {
        let socket = self.folder.join("node-1/admin.sock");
        crate::process::run(chitchat(args).arg("--socket").arg(socket)).success();
    }

    #[cfg(unix)]
    pub(crate) fn signal(&self, name: &str) {
        self.process.signal(name);
    }

    fn node(&self, position: usize) -> Value {
        self.call("GET /demo/overview", &Value::Null, 200)["nodes"][position].take()
    }
}

impl Drop for Demo {
    /// Spares the nodes, which then remove the directory and exit.
    fn drop(&mut self) {
        self.process.kill();
    }
}

fn printed_folder(output: &str) -> PathBuf {
    let found = output.lines().find_map(|line| line.split_once(" are in "));
    found.expect("it names its folder").1.into()
}

/// With HTTP/1.0, which has no chunks.
fn send(method: &str, url: &str, token: &str, body: &Value) -> String {
    let (host, path) = url.strip_prefix("http://").expect("HTTP").split_once('/').expect("a path");
    let mut stream = std::net::TcpStream::connect(host).expect("it listens");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = format!(
        "{method} /{path} HTTP/1.0\r\nhost: {host}\r\nauthorization: Bearer {token}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    response
}

#[test]
fn the_check_performs_each_action_and_cleans_up() {
    // All links shake hands concurrently, and no node may be marked dead meanwhile.
    let cpu = reserve_cpu(100);
    let mut check = Running::start(&mut chitchat(["demo", "--check", TOLERATE_STALLS]));
    // Line by line, so that the deadline applies to each step.
    let mut told = String::new();
    let mut read_until = |result: &str| {
        while !told.contains(result) {
            told.push_str(&check.line());
            told.push('\n');
        }
    };
    read_until("all links have switched to TCP");
    drop(cpu);
    read_until("all members reject the untrusted node");
    assert_eq!(check.wait(), Some(0));
    for node in ["node-2", "node-3", "node-4"] {
        assert!(told.contains(&format!("all others mark {node} dead")), "{told}");
        assert!(told.contains(&format!("{node} is back, and all others mark it alive")), "{told}");
    }
    for result in [
        r#""backup" is on all nodes after "#,
        r#""merge" is only on node-1, node-2, node-3 after "#,
        r#""reindex" is only on node-4, node-5, node-6 after "#,
        r#""upload" is on all nodes after "#,
        "all links have switched to TCP",
        "all links are back on QUIC, and no node was marked dead",
        "all views agree again",
        r#""hello" is on all nodes after "#,
        "all others know that node-5 has left",
        "1 MB is on all nodes",
    ] {
        assert!(told.contains(result), "{result} is missing:\n{told}");
    }
    assert!(!printed_folder(&told).exists(), "it cleans up");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn the_demo_runs_on_a_host_without_ipv6() {
    let without_ipv6 = |program| {
        let script = r#"ip link set lo up && ip -6 address flush dev lo && exec "$0" "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net", "sh", "-c", script, program]);
        command
    };
    if !without_ipv6("true").output().is_ok_and(|output| output.status.success()) {
        return println!("skipped: network namespaces cannot be used here");
    }
    let mut command = without_ipv6(env!("CARGO_BIN_EXE_chitchat"));
    let mut demo = Running::start(command.args(["demo", "--no-browser"]));
    let told = [(); 4].map(|()| demo.line()).join("\n");
    demo.kill();
    assert!(told.contains("over IPv4 only"), "{told}");
    assert!(told.contains("all of them see each other"), "{told}");
}

#[test]
fn a_killed_demo_leaves_nothing_behind_even_if_all_nodes_are_paused() {
    let mut demo = Demo::start();
    for number in 1..=5 {
        demo.call(&format!("POST /demo/actions/node-{number}/pause"), &Value::Null, 204);
    }
    assert!(demo.folder.exists());
    demo.process.kill();
    // The nodes detect it, remove the folder, and exit.
    block_until("the directory is removed", || !demo.folder.exists());
}

#[test]
fn routes_check_their_input_and_need_the_token() {
    let mut demo = Demo::start();
    let write = |node, key: &str| json!({ "type": "write", "node": node, "key": key, "value": "é\n".repeat(40_000) });
    for (body, status) in [
        (write("untrusted", "key"), 404),
        (write("node-1", &"k".repeat(2_000)), 400),
        (json!({ "type": "broadcast", "node": "node-1", "text": "t".repeat(40_000) }), 400),
        (json!({ "type": "dance" }), 422),
    ] {
        assert!(demo.call("POST /demo/commands", &body, status)["error"].is_string());
    }
    demo.call("POST /demo/actions/node-6/kill", &Value::Null, 404);
    let large = write("node-1", "large");
    demo.call("POST /demo/commands", &large, 204);
    block_until("the value arrives", || {
        demo.node(5)["view"]["members"]["node-1"]["keys"][0]["key"] == "large"
    });

    let owner = demo.member("node-1");
    assert_eq!(owner["keys"]["large"], large["value"]);
    demo.call("PUT /v1/keys/key", &Value::Null, 404);

    demo.token = "wrong".to_owned();
    for route in [
        "GET /v1/nodes",
        "GET /v1/nodes/node-1",
        "GET /v1/self",
        "GET /v1/watch",
        "GET /v1/broadcasts/demo",
        "GET /v1/targets",
        "GET /metrics",
        "GET /operator",
        "GET /operator/v1/nodes",
        "GET /operator/wrong/v1/nodes",
        "GET /demo/overview",
        "POST /demo/commands",
        "POST /demo/actions/node-1/kill",
        "POST /operator/demo/commands",
    ] {
        demo.call(route, &Value::Null, 401);
    }
}

#[cfg(unix)]
#[test]
fn without_a_temporary_directory_the_error_names_one_that_containers_have() {
    let mut demo = chitchat(["demo", "--no-browser"]);

    let error = crate::process::run(demo.env("TMPDIR", "/dev/null/missing")).failure(1);

    assert!(error.contains("; set TMPDIR to "), "{error}");
    assert!(error.contains("/dev/shm"), "{error}");
}

#[cfg(unix)]
#[test]
fn commands_reach_the_nodes_however_long_the_temporary_path_is() {
    use std::os::unix::fs::PermissionsExt as _;

    use crate::process::run;

    let folder = tempfile::tempdir().expect("a folder");
    let long = folder.path().join("long".repeat(30));
    std::fs::create_dir(&long).expect("a folder");
    let mut demo = Demo::start_with(chitchat(["demo", "--no-browser"]).env("TMPDIR", long));
    assert_eq!(demo.folder.metadata().expect("a folder").permissions().mode() & 0o777, 0o700);
    let line = demo.process.line();
    let (_, socket) = line.trim().split_once("--socket ").expect("it names a socket");

    assert!(run(&mut chitchat(["members", "--socket", socket])).success().contains("node-6"));
    run(&mut chitchat(["set", "shard", "7", "--socket", socket])).success();
    block_until("the key arrives", || {
        let key = &demo.node(3)["view"]["members"]["node-1"]["keys"][0];
        key["key"] == "shard" && key["delay_ms"].is_number()
    });
    run(&mut chitchat(["leave", "--socket", socket])).success();
    block_until("the node has left", || demo.node(0)["condition"] == "left");

    demo.process.signal("INT");
    assert_eq!(demo.process.wait(), Some(0));
    assert!(!demo.folder.exists());
}

/// All users of a machine can see the arguments of its processes.
#[cfg(unix)]
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn the_browser_gets_an_address_that_works_once_and_only_for_its_user() {
    use std::os::unix::fs::PermissionsExt;

    let folder = tempfile::tempdir().expect("a folder");
    let (browser, seen) = (folder.path().join("xdg-open"), folder.path().join("seen"));
    let script = format!("#!/bin/sh\necho \"$1\" > {0}.new && mv {0}.new {0}\n", seen.display());
    std::fs::write(&browser, script).expect("the browser is written");
    std::fs::set_permissions(&browser, PermissionsExt::from_mode(0o700)).expect("it may run");
    let path = std::env::var("PATH").expect("a path");
    let path = format!("{}:{path}", folder.path().display());
    let demo = Demo::start_with(chitchat(["demo"]).env("PATH", path));
    let token = demo.token.clone();
    let get = |url| send("GET", url, "", &Value::Null);
    block_until("the browser starts", || seen.exists());
    let address = std::fs::read_to_string(seen).expect("an address");
    assert!(!address.contains(&token), "{address}");

    match get_as_another_user(address.trim()) {
        Some(refusal) => assert!(refusal.starts_with("HTTP/1.0 403 "), "{refusal}"),
        None => println!("skipped: a request as another user needs root and bash"),
    }
    let first = get(address.trim());
    assert!(first.contains(&format!("location: {}/#token={token}\r\n", demo.url)), "{first}");
    let second = get(address.trim());
    assert!(second.starts_with("HTTP/1.0 410 ") && !second.contains(&token), "{second}");
}

#[cfg(unix)]
fn get_as_another_user(url: &str) -> Option<String> {
    use std::os::unix::process::CommandExt as _;

    const NOBODY: u32 = 65_534;
    let (host, path) = url.strip_prefix("http://").expect("HTTP").split_once('/').expect("a path");
    let script =
        r#"exec 3<>"/dev/tcp/$0" && printf 'GET /%s HTTP/1.0\r\n\r\n' "$1" >&3 && cat <&3"#;
    let mut client = Command::new("bash");
    client.args(["-c", script, &host.replace(':', "/"), path]).uid(NOBODY).gid(NOBODY);
    Some(String::from_utf8(client.output().ok()?.stdout).expect("text"))
}
