//! Virtual time for tests on loopback sockets.

use std::time::{Duration, Instant};

const STEP: Duration = Duration::from_millis(1);
/// Real time is awaited once per this many steps, because each wait is slow on a busy machine.
const STEPS_PER_WAIT: u32 = 10;

/// Moves a paused clock in small steps, and no faster than real time. Spawn it first in a test.
///
/// On its own, a paused clock jumps to the next timeout while a packet is still in a socket. With
/// this, the runtime polls its sockets after each millisecond. The clock stands still while the
/// process computes or waits for a core, so a busy machine cannot cause a timeout. All peers must
/// run on the test's runtime.
pub async fn pace() {
    loop {
        let begun = Instant::now();
        for _ in 0..STEPS_PER_WAIT {
            tokio::time::sleep(STEP).await;
        }
        // The kernel's timers, such as that for delayed acknowledgements, run in real time.
        std::thread::sleep((STEP * STEPS_PER_WAIT).saturating_sub(begun.elapsed()));
    }
}
