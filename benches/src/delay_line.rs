//! A network with a round trip and packet loss, also on a kernel without netem. `benches/iroh` shares
//! this file.
//!
//! In a new network namespace, all UDP and TCP packets are routed into a TUN device. The delay line
//! reads each one, and either drops it or writes it back half a round trip later. It is a process of
//! its own, so its CPU time and memory are not measured. The program starts itself twice for that:
//!
//! ```text
//! caller ── unshare ──► delay line ── nice ──► measurement
//! ```

use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

/// Tells a process which of the three it is.
const ROLE: &str = "CHITCHAT_BENCHES_DELAY_ROLE";
const LINE: &str = "line";
const MEASUREMENT: &str = "measurement";

const DEVICE: &str = "delay";
/// As on Ethernet, in bytes.
const MTU: usize = 1_500;

/// Takes the device and its MTU. The last rules put table 1 before that of local addresses.
const ROUTING: &str = "
    ip link set lo up
    ip address add 10.0.0.0/8 dev lo
    ip link set $0 mtu $1 txqueuelen 20000 up
    for device in all $0; do
        cd /proc/sys/net/ipv4/conf/$device
        echo 1 >route_localnet
        echo 1 >accept_local
        echo 0 >rp_filter
    done
    ip route add 127.0.0.0/8 dev $0 src 127.0.0.1 table 1
    ip route add 10.0.0.0/8 dev $0 src 10.0.0.1 table 1
    ip rule add pref 2 lookup local
    ip rule add pref 1 iif lo ipproto udp lookup 1
    ip rule add pref 1 iif lo ipproto tcp lookup 1
    ip rule del pref 0";

/// Starts this program again in a network with this round trip, which loses the share `loss` of all
/// packets, and returns only there. Does nothing if both are zero.
pub(crate) fn enter(round_trip: Duration, loss: f64) -> anyhow::Result<()> {
    let is_loopback = round_trip.is_zero() && loss == 0.0;
    if is_loopback || has_role(MEASUREMENT) {
        return Ok(());
    }
    if !has_role(LINE) {
        return hand_over(LINE, "unshare", &["--user", "--map-root-user", "--net"]);
    }
    start(round_trip / 2, loss).context("delay and loss need Linux, and access to /dev/net/tun")?;
    let routing = Command::new("sh").args(["-ec", ROUTING, DEVICE, &MTU.to_string()]).status()?;
    anyhow::ensure!(routing.success(), "delay and loss need iproute2, and policy routing");
    // Busy nodes must not make the line late.
    hand_over(MEASUREMENT, "nice", &[])
}

/// The device that carries the packets between local addresses.
pub(crate) fn device() -> &'static str {
    if has_role(MEASUREMENT) { DEVICE } else { "lo" }
}

fn has_role(role: &str) -> bool {
    std::env::var_os(ROLE).is_some_and(|own| own == role)
}

/// Runs this program with the same arguments under `wrapper`, and exits with its code.
fn hand_over(role: &str, wrapper: &str, flags: &[&str]) -> anyhow::Result<()> {
    let status = Command::new(wrapper)
        .args(flags)
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(ROLE, role)
        .status()
        .with_context(|| format!("delay and loss need Linux, and the command {wrapper}"))?;
    std::process::exit(status.code().unwrap_or(1))
}

/// Creates the device, and returns the packets that are not lost to it after `delay`, until the
/// process exits.
#[cfg(target_os = "linux")]
fn start(delay: Duration, loss: f64) -> std::io::Result<()> {
    use std::hash::{BuildHasher as _, RandomState};
    use std::sync::{Arc, mpsc};
    use std::thread;
    use std::time::Instant;

    let input = Arc::new(tappers::Tun::new_named(tappers::Interface::new(DEVICE)?)?);
    let output = Arc::clone(&input);
    let (queue, packets) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = [0; MTU];
        let dice = RandomState::new();
        for number in 0_u64.. {
            let len = input.recv(&mut buffer).expect("the device can be read");
            let is_lost = (dice.hash_one(number) as f64) < loss * u64::MAX as f64;
            if is_lost {
                continue;
            }

            let due = Instant::now() + delay;
            queue.send((due, buffer[..len].to_vec())).expect("the other thread runs");
        }
    });
    thread::spawn(move || {
        for (due, packet) in packets {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            output.send(&packet).expect("the device can be written");
        }
    });
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn start(_delay: Duration, _loss: f64) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}
