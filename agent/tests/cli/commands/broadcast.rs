//! `chitchat broadcast` and `chitchat watch --topic`.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::agent::Agent;
use crate::process::{Running, chitchat};

/// A network in which an agent can be cut off. Each agent advertises a socket of the switch, and
/// all packets pass through these.
struct Switch {
    sockets: [UdpSocket; 3],
    /// The real address of each agent that is connected.
    agents: Mutex<[Option<SocketAddr>; 3]>,
}

impl Switch {
    fn new() -> Arc<Switch> {
        let sockets = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").expect("a port"));
        let switch = Arc::new(Switch { sockets, agents: Mutex::default() });
        for (to, socket) in switch.sockets.iter().enumerate() {
            socket.set_read_timeout(Some(Duration::from_millis(100))).expect("a timeout");
            let switch = Arc::downgrade(&switch);
            std::thread::spawn(move || Switch::forward(&switch, to));
        }
        switch
    }

    fn forward(switch: &Weak<Switch>, to: usize) {
        let mut packet = vec![0; 65_536];
        while let Some(switch) = switch.upgrade() {
            let Ok((len, source)) = switch.sockets[to].recv_from(&mut packet) else { continue };
            let agents = *switch.agents.lock().expect("no panic");
            let from = agents.iter().position(|agent| *agent == Some(source));
            if let (Some(from), Some(target)) = (from, agents[to]) {
                // A lost packet is repeated.
                let _ = switch.sockets[from].send_to(&packet[..len], target);
            }
        }
    }

    fn start(&self, port: usize, node: &str) -> Agent {
        let addr = |port: usize| self.sockets[port].local_addr().expect("an address").to_string();
        let agent = Agent::start(node, &["--advertise", &addr(port), "--seeds", &addr(1)]);
        self.connect(port, Some(&agent));
        agent
    }

    fn connect(&self, port: usize, agent: Option<&Agent>) {
        let addr = agent.map(|agent| agent.addr().parse().expect("an address"));
        self.agents.lock().expect("no panic")[port] = addr;
    }
}

fn watch(agent: &Agent, args: &[&str]) -> Running {
    let mut command = chitchat(["watch", "--topic", "deploy/web", "--socket"]);
    Running::start(command.arg(agent.socket()).args(args))
}

#[test]
fn a_node_that_was_cut_off_while_the_sender_restarted_runs_its_command_once() {
    let switch = Switch::new();
    let (b, mut a, c) = (switch.start(1, "b"), switch.start(0, "a"), switch.start(2, "c"));
    c.until_alive(3);
    let (mut on_b, mut on_c) = (watch(&b, &[]), watch(&c, &["--exec", "cat"]));

    switch.connect(2, None);
    let sent = a.run(&["broadcast", "deploy/web", "$(v2)\n", "--json"]).json();
    assert_eq!(on_b.json_line()["id"], sent["id"]);
    a.process.signal("KILL");
    a.process.wait();
    let a = switch.start(0, "a");
    // The new run can have it only from the relay.
    assert_eq!(watch(&a, &[]).json_line()["relay"], "b");

    switch.connect(2, Some(&c));
    let received = on_c.json_line();
    assert_eq!(
        [&received["text"], &received["node_id"], &received["relay"]],
        ["$(v2)\n", "a", "b"]
    );
    a.run(&["broadcast", "deploy/web", "next"]).success();
    for watcher in [&mut on_b, &mut on_c] {
        assert_eq!(watcher.json_line()["text"], "next");
    }
}

#[test]
fn a_watcher_repeats_nothing_after_its_agent_has_restarted() {
    let sender = Agent::start("sender", &[]);
    let agent = Agent::start("reader", &["--seeds", sender.addr()]);
    let mut watcher = watch(&agent, &[]);
    sender.run(&["broadcast", "deploy/web", "first"]).success();
    assert_eq!(watcher.json_line()["text"], "first");
    let agent = agent.restart("reader");
    agent.run(&["join", sender.addr()]).success();
    sender.run(&["broadcast", "deploy/web", "second"]).success();
    assert_eq!(watcher.json_line()["text"], "second");
}

#[test]
fn bad_input_gets_an_error_that_names_the_limit() {
    let agent = Agent::start("a", &[]);
    let (topic, text) = ("t".repeat(256), "x".repeat(32_769));
    for (args, code, expected) in [
        (&["broadcast", "", "x"][..], 2, "1 to 255 bytes"),
        (&["broadcast", &topic, "x"], 2, "1 to 255 bytes"),
        (&["watch", "--topic", &topic], 2, "1 to 255 bytes"),
        (&["watch", "--topic", "a\nb"], 2, "control characters"),
        (&["watch", "prefix", "--topic", "t"], 2, "cannot be used with"),
        (&["broadcast", "t", &text], 1, "the limit is 32768"),
        (&["broadcast", "t", "x", "--ttl", "2h"], 1, "the limit is 3600s"),
    ] {
        let error = agent.run(args).failure(code);
        assert!(error.contains(expected), "{error}");
    }
    let error = agent.run_over_http(&["watch", "--topic", "t"]).failure(1);
    assert!(error.contains("Unix socket"), "{error}");
}
