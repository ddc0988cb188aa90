//! Hosts on a virtual switch, built from Linux network namespaces. Only the names of the namespaces
//! are visible outside, so the machine's own network is not affected.

use std::io::Write;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use chitchat_test_support::process::unsupervised_output;

use crate::node_process::Place;

/// Counts the networks of this process.
static NETWORKS: AtomicUsize = AtomicUsize::new(0);

/// The switch. Everything is removed on drop.
pub(crate) struct Network {
    prefix: String,
    namespaces: Vec<String>,
}

/// A host on the switch, with the interface `eth0`.
#[derive(Clone)]
pub(crate) struct Host {
    namespace: String,
}

impl Place for Host {
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("ip");
        // Replaces itself with the program.
        command.args(["netns", "exec", &self.namespace, program]);
        command
    }
}

fn run(program: &str, args: &[&str]) -> Result<String, String> {
    let output = unsupervised_output(Command::new(program).args(args))
        .map_err(|error| format!("{program} cannot be run: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let said = String::from_utf8_lossy(&output.stderr);
        Err(format!("`{program} {}` failed: {}", args.join(" "), said.trim()))
    }
}

fn ip(args: &str) -> Result<String, String> {
    run("ip", &args.split(' ').collect::<Vec<_>>())
}

/// Prints even if the test passes. The test harness hides the output of macros.
pub(crate) fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

impl Network {
    /// Creates a switch without hosts. If that is not permitted, prints a message and returns
    /// `None`.
    pub(crate) fn new() -> Option<Network> {
        let number = NETWORKS.fetch_add(1, Ordering::Relaxed);
        // With the last dash, so that the prefix of network 1 is not one of network 10.
        let prefix = format!("chitchat-{}-{number}-", std::process::id());
        let mut network = Network { prefix, namespaces: Vec::new() };
        match network.build() {
            Ok(()) => Some(network),
            Err(why) => {
                say(&format!("skipped: network namespaces cannot be used here: {why}"));
                None
            }
        }
    }

    /// The common prefix of its namespaces.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// All named namespaces of the machine.
    pub(crate) fn namespaces() -> String {
        ip("netns list").unwrap_or_else(|why| panic!("{why}"))
    }

    fn build(&mut self) -> Result<(), String> {
        let switch = self.namespace("switch")?;
        ip(&format!("-n {switch} link add bridge type bridge"))?;
        ip(&format!("-n {switch} link set bridge up"))?;
        // Check now that both address families and all device types are available.
        let probe = self.namespace("probe")?;
        self.plug(&probe, "probe", "eth0")?;
        ip(&format!("-n {probe} addr add 10.77.255.254/16 dev eth0"))?;
        ip(&format!("-n {probe} addr add fd77::ffff/64 dev eth0 nodad"))?;
        Ok(())
    }

    fn namespace(&mut self, name: &str) -> Result<String, String> {
        let namespace = format!("{}{name}", self.prefix);
        ip(&format!("netns add {namespace}"))?;
        self.namespaces.push(namespace.clone());
        ip(&format!("-n {namespace} link set lo up"))?;
        Ok(namespace)
    }

    fn plug(&self, namespace: &str, name: &str, interface: &str) -> Result<(), String> {
        let switch = format!("{}switch", self.prefix);
        // With a prefix, because `ip` would take some short names for keywords.
        let port = format!("port-{name}");
        ip(&format!(
            "-n {switch} link add {port} type veth peer name {interface} netns {namespace}"
        ))?;
        ip(&format!("-n {switch} link set {port} master bridge up"))?;
        ip(&format!("-n {namespace} link set {interface} up"))?;
        Ok(())
    }

    /// Limits the link from the switch to a host to a rate such as `2mbit`. Returns `false` if the
    /// kernel cannot do that.
    pub(crate) fn limit_towards(&self, host: &str, rate: &str) -> bool {
        self.tc(&format!("qdisc add dev port-{host} root tbf rate {rate} burst 8k latency 300ms"))
            .inspect_err(|why| say(&format!("skipped: links cannot be limited here: {why}")))
            .is_ok()
    }

    /// The bytes that this link has carried since it was limited, with all headers.
    pub(crate) fn carried_towards(&self, host: &str) -> usize {
        let json = self.tc(&format!("-s -j qdisc show dev port-{host}")).expect("it is limited");
        let mut queues: serde_json::Value = serde_json::from_str(&json).expect("JSON");
        serde_json::from_value(queues[0]["bytes"].take()).expect("a number")
    }

    fn tc(&self, args: &str) -> Result<String, String> {
        ip(&format!("netns exec {}switch tc {args}", self.prefix))
    }

    /// Adds a host with these addresses, such as `10.77.0.1` and `fd77::1`. Without an IPv6
    /// address, IPv6 is disabled.
    pub(crate) fn host(&mut self, name: &str, addrs: &[&str]) -> Host {
        let namespace = self.namespace(name).expect("what worked for the probe works");
        let host = Host { namespace };
        if addrs.iter().all(|addr| !addr.contains(':')) {
            for which in ["all", "default"] {
                host.set(&format!("net/ipv6/conf/{which}/disable_ipv6"), "1");
            }
        }
        self.plug(&host.namespace, name, "eth0").expect("what worked for the probe works");
        for addr in addrs {
            host.add_addr(addr);
        }
        host
    }

    /// Gives a host another interface on the switch, with one address such as `172.17.0.1/16`.
    /// `port` is a short name that no host has.
    pub(crate) fn add_interface(&self, host: &Host, port: &str, interface: &str, addr: &str) {
        // All interfaces share the switch, and each must answer only for its own addresses.
        host.set("net/ipv4/conf/all/arp_ignore", "1");
        self.plug(&host.namespace, port, interface).expect("what worked for the probe works");
        let flags = if addr.contains(':') {
            host.set(&format!("net/ipv6/conf/{interface}/disable_ipv6"), "0");
            " nodad"
        } else {
            ""
        };
        host.ip(&format!("addr add {addr} dev {interface}{flags}"));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Removing a namespace removes its devices, once its last process has ended.
        for namespace in self.namespaces.drain(..).rev() {
            if let Err(why) = ip(&format!("netns del {namespace}")) {
                say(&why);
            }
        }
    }
}

impl Host {
    /// Runs `ip` on this host.
    #[track_caller]
    pub(crate) fn ip(&self, args: &str) {
        ip(&format!("-n {} {args}", self.namespace)).unwrap_or_else(|why| panic!("{why}"));
    }

    pub(crate) fn set(&self, variable: &str, value: &str) {
        let write = format!("echo {value} > /proc/sys/{variable}");
        run("ip", &["netns", "exec", &self.namespace, "sh", "-c", &write])
            .unwrap_or_else(|why| panic!("{why}"));
    }

    /// The number of packets that have left through `eth0`.
    pub(crate) fn packets_sent(&self) -> u64 {
        let counter = "/sys/class/net/eth0/statistics/tx_packets";
        let text = run("ip", &["netns", "exec", &self.namespace, "cat", counter]);
        text.unwrap_or_else(|why| panic!("{why}")).trim().parse().expect("a number")
    }

    /// Skips duplicate address detection (`nodad`), which takes time.
    #[track_caller]
    pub(crate) fn add_addr(&self, addr: &str) {
        if addr.contains(':') {
            self.ip(&format!("addr add {addr}/64 dev eth0 nodad"));
        } else {
            self.ip(&format!("addr add {addr}/16 dev eth0"));
        }
    }

    #[track_caller]
    pub(crate) fn del_addr(&self, addr: &str) {
        let len = if addr.contains(':') { 64 } else { 16 };
        self.ip(&format!("addr del {addr}/{len} dev eth0"));
    }

    /// Replaces this host's nftables with one rule at a hook. Returns `false` if they are not
    /// available.
    pub(crate) fn firewall(&self, hook: &str, rule: &str) -> bool {
        let rules = format!("flush ruleset; table inet t {{ chain c {{ {hook}; {rule}; }}; }}");
        run("ip", &["netns", "exec", &self.namespace, "nft", &rules])
            .inspect_err(|why| say(&format!("skipped: nftables cannot be used here: {why}")))
            .is_ok()
    }

    /// Applies faults to outgoing traffic with the kernel's `netem`. Returns `false` if that is not
    /// available.
    pub(crate) fn impair(&self, netem: &str) -> bool {
        let args =
            format!("netns exec {} tc qdisc add dev eth0 root netem {netem}", self.namespace);
        match ip(&args) {
            Ok(_) => true,
            Err(why) => {
                say(&format!("skipped: no bad links from the kernel here: {why}"));
                false
            }
        }
    }
}
