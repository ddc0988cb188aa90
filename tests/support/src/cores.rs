//! Limits CPU-heavy tests by the number of cores. Tests that mostly wait need no reservation.

use std::sync::{Condvar, LazyLock, Mutex};
use std::thread::available_parallelism;

/// In percent of one core. Cargo runs one test binary at a time, so each can use the whole machine.
static TOTAL: LazyLock<usize> =
    LazyLock::new(|| 100 * available_parallelism().map_or(1, usize::from));
static RESERVED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// A share of the CPU, which is released on drop.
#[derive(Debug)]
#[must_use]
pub struct Reservation {
    percent: usize,
}

/// Blocks until `percent` of one core is available, or the whole machine if that is less.
///
/// Call it once, before the test starts any node. The deadlines of the tests ahead bound the wait.
pub fn reserve_cpu(percent: usize) -> Reservation {
    let percent = percent.min(*TOTAL);
    let reserved = RESERVED.lock().expect("not poisoned");
    let reserved = RELEASED.wait_while(reserved, |reserved| *reserved + percent > *TOTAL);
    *reserved.expect("not poisoned") += percent;
    Reservation { percent }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *RESERVED.lock().expect("not poisoned") -= self.percent;
        RELEASED.notify_all();
    }
}
