//! A program that catches the panics of its decoder.

use std::num::ParseIntError;
use std::panic::{AssertUnwindSafe, catch_unwind};

use chitchat::{LiveValues, LiveValuesWatcher};

use super::*;

const KEYS: [&str; 3] = ["x", "y", "z"];

fn panic_on_13(text: &str) -> Result<u32, ParseIntError> {
    assert_ne!(text, "13");
    text.parse()
}

fn values(view: &LiveValues<u32, ParseIntError>) -> [Option<u32>; 3] {
    KEYS.map(|key| view.get("a", key).copied())
}

#[tokio::test(start_paused = true)]
async fn a_panic_hides_only_its_value_until_the_next_write() {
    type Read = fn(&mut LiveValuesWatcher<u32, ParseIntError>);
    let reads: [Read; 3] = [
        |watcher| drop(watcher.current()),
        |watcher| drop(watcher.changed().now_or_never()),
        |watcher| drop(watcher.wait_for(|_| true).now_or_never()),
    ];
    let [a, _b] = two_nodes().await;

    for read in reads {
        a.set_many(KEYS.map(|key| (key, "1"))).unwrap();
        let mut watcher = a.watch_prefix("", panic_on_13);

        a.set_many(KEYS.into_iter().zip(["2", "13", "2"])).unwrap();
        assert!(catch_unwind(AssertUnwindSafe(|| read(&mut watcher))).is_err());
        let view = watcher.current();
        assert_eq!((values(&view), view.len()), ([Some(2), None, Some(2)], 2));

        a.set("y", "1").unwrap();
        assert_eq!(values(&watcher.current()), [Some(2), Some(1), Some(2)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_a_panic_has_hidden_counts_as_a_change() {
    let [a, _b] = two_nodes().await;
    a.set("x", "1").unwrap();
    let mut watcher = a.watch_key("x", panic_on_13);

    a.set("x", "13").unwrap();
    assert!(catch_unwind(AssertUnwindSafe(|| watcher.current())).is_err());
    assert!(soon("it disappears", watcher.changed()).await.unwrap().is_empty());
}
