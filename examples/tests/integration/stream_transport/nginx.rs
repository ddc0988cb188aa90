//! Real processes behind nginx, with the manual's configuration.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the processes report to the test")]

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use chitchat::tls::{TlsConfig, generate_secret};
use chitchat::{ChitchatConfig, Event};
use chitchat_test_support::detector::TOLERANT_PHI;
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::process::{Process, Running, output};
use chitchat_test_support::text::incompressible;
use chitchat_test_support::wait::{block_until, until};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use super::{ANY_PORT, routing, serve};

/// The nodes in the manual's configuration.
const NODES: [(&str, &str); 3] = [
    ("web-0.prod", "10.0.0.1:8080"),
    ("web-1.prod", "10.0.0.2:8080"),
    ("web-2.prod", "10.0.0.3:8080"),
];

struct Node {
    process: Running,
    input: ChildStdin,
}

impl Node {
    fn start(node_id: &str, secret: &str, proxy: SocketAddr) -> Node {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["nginx::node_process", "--ignored", "--nocapture"]).stdin(Stdio::piped());
        command.env("NODE_ID", node_id).env("SECRET", secret).env("PROXY", proxy.to_string());

        let mut process = Running::start(&mut command);
        Node { input: process.take_input().unwrap(), process }
    }

    /// Waits for the node's next result, and skips the output of the test harness.
    fn result(&mut self) -> String {
        loop {
            if let Some((_, result)) = self.process.line().split_once("node: ") {
                return result.trim().to_owned();
            }
        }
    }
}

/// Gives all nodes a command, and waits until they have carried it out.
fn run_on_all(nodes: &mut [Node], command: &str) {
    for node in &mut *nodes {
        writeln!(node.input, "{command}").unwrap();
    }
    for node in nodes {
        assert_eq!(node.result(), "done");
    }
}

fn write_config(directory: &Path, proxy: SocketAddr, servers: [String; 3]) {
    let manual = include_str!("../../../../docs/custom-transports.md");
    let (http, _) = manual.split_once("```nginx").unwrap().1.split_once("```").unwrap();
    let mut http = http.replace("listen 80;", &format!("listen {proxy};"));
    for ((_, documented), actual) in NODES.iter().zip(servers) {
        http = http.replace(documented, &actual);
    }

    // The default paths need root.
    let paths = ["client_body", "fastcgi", "proxy", "scgi", "uwsgi"];
    let paths = paths.map(|name| format!("{name}_temp_path {name};")).concat();
    let config = format!(
        "daemon off; master_process off; pid pid; error_log error.log; events {{}}
         http {{ access_log off; {paths} {http} }}"
    );
    fs::write(directory.join("nginx.conf"), config).unwrap();
}

fn start_nginx(directory: &Path, addr: SocketAddr) -> Process {
    let mut command = Command::new("nginx");
    let nginx = Process::spawn(command.args(["-c", "nginx.conf", "-p"]).arg(directory)).unwrap();
    block_until("nginx listens", || TcpStream::connect(addr).is_ok());
    nginx
}

#[test]
fn a_cluster_behind_nginx_survives_its_restart() {
    if output(Command::new("nginx").arg("-v")).is_err() {
        return eprintln!("skipped: nginx is not installed");
    }

    let directory = tempfile::tempdir().unwrap();
    let proxy = reserved_addr();
    let secret = generate_secret().unwrap();
    let mut nodes = NODES.map(|(node_id, _)| Node::start(node_id, &secret, proxy));
    write_config(directory.path(), proxy, nodes.each_mut().map(Node::result));

    let mut nginx = start_nginx(directory.path(), proxy);
    run_on_all(&mut nodes, "exchange 1000000");

    nginx.kill();
    run_on_all(&mut nodes, "fail-dials 8");

    let _nginx = start_nginx(directory.path(), proxy);
    run_on_all(&mut nodes, "exchange 3000");

    // The seed's connections can carry a small cluster, even if the map matches no id.
    let errors = fs::read_to_string(directory.path().join("error.log")).unwrap();
    assert!(!errors.contains("invalid URL prefix"), "{errors}");
}

/// A node that tolerates silence, so that only a refusal could make it suspect a peer.
#[tokio::test]
#[ignore = "the test above runs it"]
async fn node_process() {
    let [node_id, secret, proxy] =
        ["NODE_ID", "SECRET", "PROXY"].map(|name| env::var(name).unwrap());
    let tls = TlsConfig::from_secret(secret).unwrap();
    let transport = routing::all_at(format!("ws://{proxy}/chitchat"), tls);
    let addr = serve(&transport, ANY_PORT);
    let config = ChitchatConfig::builder("c", node_id)
        .listen([format!("0.0.0.0:{}", addr.port())])
        .seeds([proxy])
        .gossip_interval(Duration::from_millis(200))
        .phi_threshold(TOLERANT_PHI);
    let node = chitchat::spawn(config.build().unwrap(), transport).await.unwrap();
    let (_, mut events) = node.events();
    println!("node: {addr}");

    let mut commands = BufReader::new(stdin()).lines();
    while let Some(command) = commands.next_line().await.unwrap() {
        match command.split_once(' ').unwrap() {
            ("exchange", len) => {
                let value = incompressible(len.parse().unwrap());
                node.set("value", &value).unwrap();
                until("the values of all nodes", || {
                    let state = node.snapshot();
                    let owners =
                        state.live_nodes().filter(|node| node.get("value") == Some(&value));
                    owners.count() == NODES.len()
                })
                .await;
            }
            ("fail-dials", count) => {
                let failed = || node.stats().transport.failures.get("unreachable").copied();
                let goal = failed().unwrap_or(0) + count.parse::<u64>().unwrap();
                until("failed dials", || {
                    assert!(node.health().unwrap().values().all(|peer| !peer.port_closed));
                    failed() >= Some(goal)
                })
                .await;
            }
            _ => panic!("unknown command: {command}"),
        }

        while let Some(event) = events.try_next() {
            assert!(!matches!(event, Ok(Event::Failed { .. }) | Err(_)), "{event:?}");
        }
        println!("node: done");
    }
}
