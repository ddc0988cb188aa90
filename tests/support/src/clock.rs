//! Virtual time for tests with real sockets.
//!
//! Tokio's paused clock is not enough for them: it jumps to the next timer while a packet is still
//! in the kernel. The clocks here advance in small steps, between which the runtime polls its
//! sockets. A process that gets no CPU time therefore reaches no timeout.

use std::time::{Duration, Instant};

use tokio::runtime::Builder;
use tokio::time::advance;

/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
/// Virtual time is at most this much faster than real time, so that the kernel and background
/// threads keep up.
const MAX_SPEED: u32 = 5;

/// Runs a test on one thread, in virtual time. Its nodes need `tokio_clock()`.
///
/// Unlike with [`pace`], time also passes while tasks are busy, so a flood cannot stop it.
/// Certificates, the kernel and other processes still follow real time.
pub fn in_virtual_time<T>(test: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build();
    let runtime = runtime.expect("a runtime");
    runtime.spawn(async {
        loop {
            for _ in 0..MAX_SPEED {
                advance(TICK).await;
            }
            std::thread::sleep(TICK);
        }
    });
    runtime.block_on(test)
}

/// Real time is awaited once per this many steps, because each wait is slow on a busy machine.
const STEPS_PER_WAIT: u32 = 10;

/// Moves a paused clock in small steps, and no faster than real time. Spawn it first in a test.
///
/// The clock stands still while any task is busy. All peers must run on the test's runtime.
pub async fn pace() {
    loop {
        let begun = Instant::now();
        for _ in 0..STEPS_PER_WAIT {
            tokio::time::sleep(TICK).await;
        }
        // The kernel's timers, such as that for delayed acknowledgements, run in real time.
        std::thread::sleep((TICK * STEPS_PER_WAIT).saturating_sub(begun.elapsed()));
    }
}
