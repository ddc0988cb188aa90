//! Real processes over real sockets with each transport: nodes join, are killed with SIGKILL,
//! suspended, restarted, and leave.

use std::net::{Ipv6Addr, UdpSocket};
use std::time::{Duration, Instant};

use chitchat_test_support::cores::reserve_cpu;
use chitchat_test_support::detector::detecting_phi;
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::size::quick_or_full;
use chitchat_transport::__internal::host;

use crate::node_process::{Here, Process, Starter, until};

macro_rules! over_each_transport {
    ($($module:ident: $transport:literal;)+) => {
        $(
            mod $module {
                #[test]
                fn processes_find_each_other_and_detect_a_kill_a_return_and_a_leave() {
                    super::processes_find_each_other_and_detect_a_kill_a_return_and_a_leave(
                        $transport,
                    );
                }

                #[test]
                #[cfg_attr(not(unix), ignore = "needs Unix")]
                fn a_stopped_process_recovers_and_marks_nobody_dead() {
                    super::a_stopped_process_recovers_and_marks_nobody_dead(
                        $transport,
                    );
                }

                #[test]
                fn many_processes_are_one_cluster() {
                    super::many_processes_are_one_cluster($transport);
                }

                #[test]
                fn a_killed_peer_is_one_warning_with_the_true_cause() {
                    super::a_killed_peer_is_one_warning_with_the_true_cause($transport);
                }
            }
        )+
    };
}

over_each_transport! {
    over_auto: "auto";
    over_quic: "quic";
    over_tcp_with_tls: "tcp-tls";
    over_tcp: "tcp";
    over_udp: "udp";
}

/// Both loopback addresses, or only 127.0.0.1 on machines without IPv6.
fn listen() -> Vec<String> {
    let ipv4 = reserved_addr();
    let mut listen = vec![ipv4.to_string()];
    if UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() {
        listen.push(format!("[::1]:{}", ipv4.port()));
    }
    listen
}

/// Starts nodes with these names. The first one is the seed of all.
fn start(starter: &Starter, names: &[&str], interval: &str) -> Vec<Process> {
    let mut nodes: Vec<Process> = Vec::new();
    for name in names {
        nodes.push(start_one(starter, name, nodes.first(), interval));
    }
    nodes
}

fn start_one(starter: &Starter, name: &str, seed: Option<&Process>, interval: &str) -> Process {
    let seed = seed.map(|seed| seed.addr().to_string());
    start_with_seed(starter, name, seed.as_deref(), interval)
}

fn start_with_seed(starter: &Starter, name: &str, seed: Option<&str>, interval: &str) -> Process {
    let listen = listen();
    let mut args = vec!["--interval", interval];
    args.extend(listen.iter().flat_map(|addr| ["--listen", addr]));
    args.extend(seed.into_iter().flat_map(|seed| ["--seed", seed]));
    starter.start(&Here, name, &args)
}

#[track_caller]
fn expect_live(nodes: &[&Process], live: &str) {
    until(live, nodes, || nodes.iter().all(|node| node.sees(live)));
}

fn processes_find_each_other_and_detect_a_kill_a_return_and_a_leave(transport: &'static str) {
    let starter = Starter::with_phi(transport, detecting_phi(Duration::from_millis(100)));
    let [a, b, c]: [Process; 3] =
        start(&starter, &["a", "b", "c"], "100").try_into().ok().expect("three");
    expect_live(&[&a, &b, &c], "a b c");
    c.kill();
    expect_live(&[&a, &b], "a b");

    let c = start_one(&starter, "c", Some(&a), "100");
    let all = [&a, &b, &c];
    expect_live(&all, "a b c");
    until("the new run's key", &all, || {
        all.iter().all(|node| node.value("c", "pid") == Some(c.pid()))
    });
    c.leave();
    expect_live(&[&a, &b], "a b");
    for node in [&a, &b] {
        until("the event", &[node], || !node.all("left c ").is_empty());
        assert_eq!(node.all("left c ").len(), 1, "{}", node.transcript());
    }
}

/// Suspends a process for ten seconds, far longer than the default settings tolerate silence.
fn a_stopped_process_recovers_and_marks_nobody_dead(transport: &'static str) {
    let starter = Starter::new(transport);
    let nodes = start(&starter, &["a", "b", "c"], "500");
    let [a, b, c] = &nodes[..] else { panic!("three") };
    expect_live(&[a, b, c], "a b c");
    let (before, mark) = (c.id(), c.mark());
    c.set_stopped(true);
    let stopped = Instant::now();
    expect_live(&[a, b], "a b");
    a.set("meanwhile", "yes");
    while stopped.elapsed() < Duration::from_secs(10) {
        std::thread::sleep(Duration::from_millis(100));
    }
    c.set_stopped(false);
    expect_live(&[a, b, c], "a b c");
    until("what was written meanwhile", &[c], || c.value("a", "meanwhile").is_some());
    assert_eq!(c.id(), before, "{}", c.transcript());
    assert_eq!(c.count(mark, "failed "), 0, "{}", c.transcript());
}

fn a_killed_peer_is_one_warning_with_the_true_cause(transport: &'static str) {
    // A node that is short of CPU time warns about handshakes, and can miss the closed port.
    let _cpu = reserve_cpu(60);
    let starter = Starter::with_phi(transport, detecting_phi(Duration::from_millis(500)));
    let [a, b, c]: [Process; 3] =
        start(&starter, &["a", "b", "c"], "500").try_into().ok().expect("three");
    expect_live(&[&a, &b, &c], "a b c");
    // A node lists c before it has connected to it. If c dies during that handshake, the node waits
    // for the handshake's timeout, and cannot confirm the closed port to the other.
    until("both have reached c", &[&a, &b], || a.has_measured("c") && b.has_measured("c"));
    c.kill();
    expect_live(&[&a, &b], "a b");
    // They keep trying to reach it.
    rounds_pass(&a, 10);
    let mut closed = 0;
    for node in [&a, &b] {
        let warnings = node.warnings();
        assert_eq!(warnings.len(), 1, "{}", node.transcript());
        // Only Linux tells a UDP socket of a closed port.
        let causes = ["marked dead: its port is closed", "marked dead: no heartbeat for"];
        assert!(causes.iter().any(|cause| warnings[0].contains(cause)), "{}", node.transcript());
        closed += usize::from(warnings[0].contains(causes[0]));
    }
    assert!(closed > 0 || !host::reports_closed_ports(), "{}", a.transcript());
}

#[track_caller]
fn rounds_pass(node: &Process, count: u64) {
    let rounds = || node.stats()["protocol"]["rounds"].as_u64().expect("a number");
    let end = rounds() + count;
    until("rounds pass", &[node], || rounds() >= end);
}

/// The other node keeps dialling, and neither trusts the other's CA.
fn a_stranger_with_another_ca_causes_no_warning(transport: &'static str) {
    let (ours, theirs) = (Starter::new(transport), Starter::new(transport));
    let healthy = start_one(&ours, "healthy", None, "100");
    let stranger = start_one(&theirs, "stranger", Some(&healthy), "100");
    let dials = |node: &Process| {
        let failures =
            node.stats()["transport"]["failures"]["rejected by unauthenticated client"].as_u64();
        failures.unwrap_or_default()
    };
    until("it is rejected twice", &[&healthy, &stranger], || dials(&healthy) >= 2);
    let is_rejection = |line: &&String| line.contains("unauthenticated client rejected");
    let told = || healthy.log().iter().filter(is_rejection).count();
    // The logs follow the counter, and arrive through other pipes.
    until("both log it", &[&healthy, &stranger], || told() > 0 && !stranger.warnings().is_empty());
    rounds_pass(&healthy, 10);
    assert_eq!(healthy.warnings(), [""; 0], "{}", healthy.transcript());
    assert_eq!(told(), 1, "{}", healthy.transcript());
    // Only the node with the possible misconfiguration logs a warning.
    let warnings = stranger.warnings();
    assert_eq!(warnings.len(), 1, "{}", stranger.transcript());
    assert!(warnings[0].contains("peer authentication failed"), "{}", stranger.transcript());
    assert!(warnings[0].contains("check the trusted CAs"), "{}", stranger.transcript());
}

#[test]
fn a_stranger_with_another_ca_causes_no_warning_over_auto() {
    a_stranger_with_another_ca_causes_no_warning("auto");
}

#[test]
fn a_stranger_with_another_ca_causes_no_warning_over_quic() {
    a_stranger_with_another_ca_causes_no_warning("quic");
}

#[test]
fn a_stranger_with_another_ca_causes_no_warning_over_tcp_with_tls() {
    a_stranger_with_another_ca_causes_no_warning("tcp-tls");
}

fn a_seed_that_is_not_there_is_one_warning(transport: &'static str) {
    // Nothing listens there: systems never choose so low a port for port 0.
    let seed = "127.0.0.1:1";
    let alone = start_with_seed(&Starter::new(transport), "alone", Some(seed), "100");
    until("it warns", &[&alone], || !alone.warnings().is_empty());
    rounds_pass(&alone, 30);
    let warnings = alone.warnings();
    assert_eq!(warnings.len(), 1, "{}", alone.transcript());
    assert!(warnings[0].contains("seed is unreachable"), "{}", alone.transcript());
    assert!(warnings[0].contains(seed), "{}", alone.transcript());
}

#[test]
fn a_seed_that_is_not_there_is_one_warning_over_udp() {
    if host::reports_closed_ports() {
        a_seed_that_is_not_there_is_one_warning("udp");
    }
}

#[test]
fn a_seed_that_is_not_there_is_one_warning_over_auto() {
    a_seed_that_is_not_there_is_one_warning("auto");
}

#[test]
fn a_seed_that_is_not_there_is_one_warning_over_tcp() {
    a_seed_that_is_not_there_is_one_warning("tcp");
}

fn many_processes_are_one_cluster(transport: &'static str) {
    let count = quick_or_full(6, 50);
    let _cpu = reserve_cpu(3 * count);
    let starter = Starter::new(transport);
    let names: Vec<String> = (10..10 + count).map(|number| format!("n{number}")).collect();
    let names: Vec<&str> = names.iter().map(|name| &**name).collect();
    let nodes = start(&starter, &names, "1000");
    let all: Vec<&Process> = nodes.iter().collect();
    expect_live(&all, &names.join(" "));
    let last = &nodes[count - 1];
    last.set("word", "of-the-last-one");
    until("the word", &all, || {
        all.iter()
            .all(|node| node.value(&last.node_id, "word").as_deref() == Some("of-the-last-one"))
    });
    // Does not check that nobody was marked dead meanwhile, because 50 processes on few cores may
    // wait for seconds. The simulation checks that.
    expect_live(&all, &names.join(" "));
}
