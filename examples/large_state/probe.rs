//! Measures latencies, CPU time and memory.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A thread that repeats and times an action.
pub(crate) struct Probe(mpsc::Sender<()>, JoinHandle<Vec<u128>>);

impl Probe {
    pub(crate) fn start(pause: Duration, action: impl Fn(usize) + Send + 'static) -> Probe {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut times = Vec::new();
            loop {
                let since = Instant::now();
                action(times.len());
                times.push(since.elapsed().as_micros());
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return times;
                }
            }
        });
        Probe(stop, thread)
    }
}

/// Stops probes. Returns the number of their actions, and the 99th percentile and the maximum of
/// their times in microseconds.
pub(crate) fn finish(probes: impl IntoIterator<Item = Probe>) -> (usize, u128, u128) {
    let mut times = Vec::new();
    for Probe(stop, thread) in probes {
        drop(stop);
        times.extend(thread.join().expect("no action panics"));
    }
    times.sort_unstable();
    let Some(max) = times.last() else { return (0, 0, 0) };
    (times.len(), times[(times.len() - 1) * 99 / 100], *max)
}

/// CPU time of this process so far. Only on Linux, which counts it in ticks of 10 ms.
pub(crate) fn cpu_ms() -> Option<u64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let user_and_system = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    user_and_system.map(|ticks| Some(ticks.parse::<u64>().ok()? * 10)).sum()
}

pub(crate) fn cpu_ms_since(before: Option<u64>) -> Option<u64> {
    Some(cpu_ms()? - before?)
}

/// Peak resident memory of this process. Only on Linux.
pub(crate) fn peak_resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1_024)
}
