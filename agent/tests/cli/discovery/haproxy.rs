//! The recipe in `deploy/haproxy`, with real HAProxy, which neither checks nor retries.

mod balancer;
mod clients;
mod network;

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use chitchat_test_support::cores::reserve_cpu;
use chitchat_test_support::ports::reserved_addr;
use chitchat_test_support::size::{is_full_run, quick_or_full};
use chitchat_test_support::wait::block_until;

use self::balancer::{Balancer, TEMPLATE};
use self::clients::{Client, Download, Load};
use self::network::Network;
use crate::agent::{Agent, detecting};
use crate::process::{Running, chitchat};

const SERVICE_UNIT: &str = include_str!("../../../../deploy/haproxy/web.service");
const BALANCER_UNIT: &str = include_str!("../../../../deploy/haproxy/chitchat-haproxy.service");

const SERVER: &str = include_str!("haproxy/server.py");

/// The servers of these tests have no other addresses.
const ALLOW_LOOPBACK: &str = "--allow-loopback";

/// The arguments of the `chitchat` command that a unit starts.
fn arguments_of(unit: &str) -> Vec<String> {
    let unit = unit.replace("\\\n", " ");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=chitchat "));
    line.expect("it starts chitchat").split_whitespace().map(str::to_owned).collect()
}

/// Runs the balancer's unit.
fn follow(agent: &Agent, balancer: &Balancer) -> Running {
    let arguments = arguments_of(BALANCER_UNIT);
    let mut command = chitchat(arguments.iter().map(|argument| balancer.relocate(argument)));
    Running::start(command.arg(ALLOW_LOOPBACK).env("CHITCHAT_ADMIN_SOCKET", agent.socket()))
}

struct Server {
    hold: Running,
    pid: String,
    addr: SocketAddr,
}

impl Server {
    /// Runs the service's unit. Files in `control` change how the server responds.
    fn start(agent: &Agent, addr: SocketAddr, control: &Path) -> Server {
        // The test ends each drain itself, because a busy machine can need longer to reload.
        assert!(SERVICE_UNIT.contains("--drain 5s"));
        let arguments = arguments_of(&SERVICE_UNIT.replace("--drain 5s", "--drain 1h"));
        let own = arguments.iter().take_while(|argument| *argument != "--");
        let mut command = chitchat(own.map(|it| it.replace("${ADDRESS}", &addr.to_string())));
        command.args(["--", "/usr/bin/python3", "-ISc", SERVER]).current_dir(control);
        command.env("CHITCHAT_ADMIN_SOCKET", agent.socket()).env("ADDRESS", addr.to_string());

        let mut hold = Running::start(command.env("START_SECONDS", quick_or_full("0.3", "2")));
        let pid = hold.line().trim().to_owned();
        Server { hold, pid, addr }
    }

    fn signal(&self, name: &str) {
        crate::process::run(Command::new("kill").args(["-s", name, &self.pid])).success();
    }
}

struct Host {
    /// Its place in the network.
    index: usize,
    agent: Agent,
    flags: Vec<String>,
    server: Server,
}

fn borrowed(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

#[test]
fn no_request_fails_in_a_deploy_a_drain_a_restart_of_the_agents_or_an_isolation() {
    let _cpu = reserve_cpu(100);
    let Some(balancer) = Balancer::start() else { return };
    let names = quick_or_full(&["a", "b"][..], &["a", "b", "c"]);
    let replaced = quick_or_full(1, names.len());
    let network = Network::new(1 + names.len());
    let control = crate::short_folder();
    let tell_servers = |file| fs::write(control.path().join(file), "").expect("written");

    let reader_flags = [network.flags(0), vec![detecting()]].concat();
    let reader = Agent::start("balancer", &borrowed(&reader_flags));
    network.connect(0, &reader);
    let _follower = follow(&reader, &balancer);
    let start_host = |(index, name): (usize, &&str)| {
        let flags = network.flags(1 + index);
        let agent = Agent::start(name, &borrowed(&flags));
        network.connect(1 + index, &agent);
        let server = Server::start(&agent, reserved_addr(), control.path());
        Host { index: 1 + index, agent, flags, server }
    };
    let mut hosts: Vec<Host> = names.iter().enumerate().map(start_host).collect();
    let all: Vec<SocketAddr> = hosts.iter().map(|host| host.server.addr).collect();
    let without = |addr| all.iter().copied().filter(|it| *it != addr).collect::<Vec<_>>();
    balancer.until_listed(&all);
    balancer.until_old_workers_exit();
    let load = Load::start(balancer.addr);
    let assert_served_by = |servers: &[SocketAddr], phase| {
        balancer.until_listed(servers);
        load.assert_served_by(servers, phase);
    };

    for Host { agent, server, .. } in hosts.iter_mut().take(replaced) {
        server.hold.signal("TERM");
        assert_served_by(&without(server.addr), "a drain");
        balancer.until_old_workers_exit();
        server.hold.signal("TERM");
        assert_eq!(server.hold.wait(), Some(143));

        *server = Server::start(agent, server.addr, control.path());
        assert_served_by(&all, "a deploy");
    }

    let download = Download::start(balancer.addr);
    if is_full_run() {
        tell_servers("busy");
    }

    let drained = &hosts[0];
    drained.agent.run(&["set", "drain", "yes"]).success();
    assert_served_by(&without(drained.server.addr), "the drain of a host");
    drained.agent.run(&["delete", "drain"]).success();
    assert_served_by(&all, "the return of a host");

    let restart = |(host, name): (Host, &&str)| {
        let agent = host.agent.restart_after(name, &borrowed(&host.flags), || {
            balancer.until_listed(&without(host.server.addr));
        });
        network.connect(host.index, &agent);
        assert_served_by(&all, "the restart of an agent");
        Host { agent, ..host }
    };
    let _restarted: Vec<Host> = hosts.drain(..replaced).zip(names).map(restart).collect();
    let reader = reader.restart_after("balancer", &borrowed(&reader_flags), || {});
    network.connect(0, &reader);
    reader.until_alive(1 + names.len());
    until_keys_are_seen(&reader, names);
    assert_served_by(&all, "the restart of the balancer's agent");

    tell_servers("busy");
    let isolated_at = Instant::now();
    network.isolate_first(true);
    reader.until_alive(1);
    sleep(Duration::from_secs(quick_or_full(1, 30)).saturating_sub(isolated_at.elapsed()));
    assert_served_by(&all, "the isolation");

    network.isolate_first(false);
    reader.until_alive(1 + names.len());
    until_keys_are_seen(&reader, names);
    assert_served_by(&all, "the recovery");

    tell_servers("finish");
    download.assert_complete();
}

fn until_keys_are_seen(reader: &Agent, nodes: &[&str]) {
    for node in nodes {
        reader.until(&["members", node, "--json"], |node| {
            let keys = node["keys"].as_object();
            keys.is_some_and(|keys| keys.keys().any(|key| key.starts_with("service/")))
        });
    }
}

#[test]
#[allow(clippy::print_stdout, reason = "the time is reported, but not asserted")]
fn a_server_is_unlisted_while_it_hangs() {
    let Some(balancer) = Balancer::start() else { return };
    let agent = Agent::start("a", &[]);
    let _follower = follow(&agent, &balancer);
    let control = crate::short_folder();
    let server = Server::start(&agent, reserved_addr(), control.path());
    balancer.until_listed(&[server.addr]);

    let stopped_at = Instant::now();
    server.signal("STOP");
    balancer.until_listed(&[]);
    println!("unlisted after {:?}", stopped_at.elapsed());
    balancer.until_old_workers_exit();
    let mut client = Client::new(balancer.addr);
    assert!(client.post().unwrap_err().contains("503"));

    server.signal("CONT");
    block_until("it serves again", || client.post() == Ok(server.addr));
}

/// An old worker would send such a client's next request to a server that has stopped.
#[test]
fn an_idle_client_does_not_keep_an_old_worker_beyond_the_drain() {
    let Some(balancer) = Balancer::start() else { return };
    let agent = Agent::start("a", &[]);
    let _follower = follow(&agent, &balancer);
    let control = crate::short_folder();
    let server = Server::start(&agent, reserved_addr(), control.path());
    balancer.until_listed(&[server.addr]);
    balancer.until_old_workers_exit();
    let mut client = Client::new(balancer.addr);
    let _without_request = TcpStream::connect(balancer.addr).expect("a connection");
    assert_eq!(client.post(), Ok(server.addr));

    server.hold.signal("TERM");
    balancer.until_listed(&[]);

    balancer.until_old_workers_exit();
    let seconds = |text: &str, setting| -> Option<u32> {
        text.split_once(setting)?.1.split_once('s')?.0.parse().ok()
    };
    let drain = seconds(SERVICE_UNIT, "--drain ").expect("a drain");
    for setting in ["timeout http-keep-alive ", "timeout http-request "] {
        assert!(seconds(TEMPLATE, setting).expect("a timeout") < drain);
    }
}

#[test]
fn only_addresses_reach_the_configuration() {
    let Some(balancer) = Balancer::start() else { return };
    let valid = [reserved_addr(), SocketAddr::new(std::net::Ipv6Addr::LOCALHOST.into(), 1)];
    let invalid = [
        "",
        "127.0.0.1",
        "127.0.0.1:0",
        "127.0.0.1:65536",
        "127.0.0.256:1",
        "0.0.0.0:1",
        "[::ffff:0:0]:1",
        "localhost:1",
        "127.0.0.1:1\n",
        "127.0.0.1:1 backup",
        "127.0.0.1:1\n    server other 127.0.0.1:2",
        "[::1%lo]:2",
        "[:::]:1",
    ];
    let texts = valid.map(|addr| addr.to_string());
    let twice = texts.iter().chain(&texts).map(String::as_str);

    let log = balancer.update(&[ALLOW_LOOPBACK], twice.chain(invalid));

    assert_eq!((log.code, log.err.lines().count()), (Some(0), invalid.len()), "{log:?}");
    assert_eq!(balancer.listed(), Some(valid.into()));
}

/// HAProxy gets no request, so it connects to none of these addresses.
#[test]
fn loopback_addresses_are_skipped_by_default() {
    let Some(balancer) = Balancer::start() else { return };
    let loopback = ["127.0.0.1:1", "127.8.9.10:1", "[::1]:1", "[::ffff:7f00:1]:1"];
    let other = "192.0.2.1:1";

    let log = balancer.update(&[], loopback.into_iter().chain([other]));

    assert_eq!((log.code, log.err.matches(ALLOW_LOOPBACK).count()), (Some(0), 4), "{log:?}");
    assert_eq!(balancer.listed(), Some([other.parse().expect("an address")].into()));
}

#[test]
fn a_configuration_that_haproxy_rejects_replaces_nothing() {
    let Some(balancer) = Balancer::start() else { return };
    let addr = reserved_addr();
    balancer.update(&[ALLOW_LOOPBACK], [&*addr.to_string()]).success();
    let config =
        || fs::read_to_string(balancer.relocate("/etc/haproxy/haproxy.cfg")).expect("read");
    let before = config();
    fs::write(balancer.relocate("/etc/haproxy/haproxy.cfg.in"), "mistake").expect("written");

    let ended = balancer.update(&[], []);

    assert!(ended.code == Some(1) && ended.err.contains("correct its template"), "{ended:?}");
    assert!(ended.err.contains("haproxy.cfg.in:1]: unknown keyword 'mistake'"), "{ended:?}");
    assert_eq!((config(), balancer.listed()), (before, Some([addr].into())));
}

#[test]
fn a_template_may_have_a_description() {
    let Some(balancer) = Balancer::start() else { return };
    let path = balancer.relocate("/etc/haproxy/haproxy.cfg.in");
    let template = fs::read_to_string(&path).expect("read");
    fs::write(path, format!("global\n    description The shop\n{template}")).expect("written");
    let addr = reserved_addr();

    balancer.update(&[ALLOW_LOOPBACK], [&*addr.to_string()]).success();

    assert_eq!(balancer.listed(), Some([addr].into()));
}
