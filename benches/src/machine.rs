//! Reads CPU time, memory and network traffic of this process.

use std::time::Duration;

use cpu_time::{ProcessTime, ThreadTime};

use crate::{apart, delay_line};

/// CPU time of all threads so far.
pub(crate) fn cpu_time() -> Duration {
    ProcessTime::now().as_duration()
}

/// CPU time of this thread so far.
pub(crate) fn thread_time() -> Duration {
    ThreadTime::now().as_duration()
}

/// The unit of `/proc/stat`.
fn ticks_per_second() -> Option<u64> {
    cfg_select! {
        unix => Some(rustix::param::clock_ticks_per_second()),
        _ => None,
    }
}

/// Seconds of the machine's processors since it started.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Processors {
    /// In which they ran any process, or the kernel.
    busy: f64,
    all: f64,
}

impl Processors {
    /// `None` where the operating system does not say it as Linux does.
    pub(crate) fn now() -> Option<Processors> {
        let stat = std::fs::read_to_string("/proc/stat").ok()?;
        Processors::parse(&stat, ticks_per_second()? as f64)
    }

    fn parse(stat: &str, ticks_per_second: f64) -> Option<Processors> {
        // User, nice, system, idle, waiting for disks, two kinds of interrupts, stolen. What
        // follows is part of the first two.
        let times = stat.lines().next()?.strip_prefix("cpu ")?.split_whitespace().take(8);
        let times: Vec<f64> = times.map(str::parse).collect::<Result<_, _>>().ok()?;
        let all = times.iter().sum::<f64>() / ticks_per_second;
        let idle = (times.get(3)? + times.get(4)?) / ticks_per_second;
        Some(Processors { busy: all - idle, all })
    }

    /// The share of the machine that others than this process took since, which took `own` itself.
    pub(crate) fn share_of_others(self, before: Processors, own: Duration) -> f64 {
        let others = self.busy - before.busy - own.as_secs_f64();
        (others / (self.all - before.all)).max(0.0)
    }
}

/// Memory that is resident now, in bytes; 0 where the operating system does not say it as Linux
/// does.
pub(crate) fn resident() -> u64 {
    status("VmRSS:").unwrap_or(0)
}

/// Peak resident memory in bytes since the start or [`forget_peak`]; 0 as above.
pub(crate) fn peak_resident() -> u64 {
    status("VmHWM:").unwrap_or(0)
}

/// Resets the peak if possible.
pub(crate) fn forget_peak() {
    let _ = std::fs::write("/proc/self/clear_refs", "5");
}

fn status(name: &str) -> Option<u64> {
    field(&std::fs::read_to_string("/proc/self/status").ok()?, name)
}

/// Reads a field of /proc/self/status, and converts it from KiB to bytes.
fn field(status: &str, name: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1_024)
}

/// Traffic on the loopback device or the delay line, including IP and UDP headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Loopback {
    pub(crate) bytes: u64,
    pub(crate) packets: u64,
}

impl Loopback {
    /// Since the device exists. `None` where others use it as well, or there is none as on Linux.
    pub(crate) fn now() -> Option<Loopback> {
        if !apart::has_own_loopback() {
            return None;
        }
        Loopback::parse(&std::fs::read_to_string("/proc/net/dev").ok()?)
    }

    fn parse(devices: &str) -> Option<Loopback> {
        let label = format!("{}:", delay_line::device());
        let line = devices.lines().find_map(|line| line.trim_start().strip_prefix(&label))?;
        // Eight columns for received traffic come before those for sent traffic.
        let mut sent = line.split_whitespace().skip(8).map(str::parse);
        Some(Loopback { bytes: sent.next()?.ok()?, packets: sent.next()?.ok()? })
    }

    pub(crate) fn since(self, before: Loopback) -> Loopback {
        Loopback { bytes: self.bytes - before.bytes, packets: self.packets - before.packets }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_went_out_is_read_and_not_what_came_in() {
        let devices = "Inter-|   Receive                            |  Transmit\n \
                       face |bytes    packets errs drop fifo frame compressed multicast|bytes    \
                       packets errs drop fifo colls carrier compressed\n    \
                       eth0: 1 2 0 0 0 0 0 0 3 4 0 0 0 0 0 0\n    \
                       lo:     500       6    0    0    0     0          0         0  700 8 0 0 0 0 0 0\n";
        assert_eq!(Loopback::parse(devices), Some(Loopback { bytes: 700, packets: 8 }));
        assert_eq!(Loopback::parse("eth0: 1 2"), None);
    }

    #[test]
    fn what_others_took_of_the_machine_is_what_this_process_did_not() {
        let stat = |user, idle| format!("cpu  {user} 100 0 {idle} 100 0 0 0 50 0\ncpu0 1 2 3\n");
        let before = Processors::parse(&stat(1_000, 5_000), 100.0).unwrap();
        let after = Processors::parse(&stat(1_600, 5_400), 100.0).unwrap();
        assert_eq!(before, Processors { busy: 11.0, all: 62.0 });
        assert_eq!(after.share_of_others(before, Duration::from_secs(1)), 0.5);
        assert_eq!(Processors::parse("intr 1 2", 100.0), None);
    }

    #[test]
    fn memory_is_read_in_bytes() {
        let status = "VmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\nThreads:\t1\n";
        assert_eq!(field(status, "VmRSS:"), Some(1 << 20));
        assert_eq!(field(status, "VmHWM:"), Some(2 << 20));
        assert_eq!(field(status, "Threads:"), None);
    }
}
