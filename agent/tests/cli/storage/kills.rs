//! Kills during writes and during the import of format 1. The full run has 300 and 100 of them.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::mpsc;
use std::thread::{sleep, spawn};
use std::time::Duration;

use chitchat_test_support::size::quick_or_full;
use chitchat_test_support::wait::{BLOCKING_LIMIT, finishes};
use serde_json::{Value, json};

use crate::storage::state::{start, write_format_1};
use crate::storage::stored::{CONFIGURED, copy_of, keys_of_sample};

const CLIENTS: usize = 4;

/// Whether the agent has acknowledged the batch.
pub(crate) fn send(socket: &Path, batch: &Value) -> bool {
    let body = batch.to_string();
    let request = format!("POST /v1/keys HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut status = [0; 12];
    let exchanged = UnixStream::connect(socket).and_then(|mut stream| {
        stream.write_all(request.as_bytes())?;
        stream.read_exact(&mut status)
    });
    exchanged.is_ok() && status.ends_with(b"200")
}

/// The keys of a client after its batch `number`, which spans several pages and moves a mark.
fn keys_after(client: usize, number: u64) -> BTreeMap<String, String> {
    let keys = (0..3).map(|key| key.to_string()).chain([format!("mark-{}", number % 2)]);
    keys.map(|key| (format!("{client}/{key}"), format!("{number:03000}"))).collect()
}

/// Returns the number of a client's last batch, and asserts that its keys are exactly those.
fn last_batch(keys: &Value, client: usize) -> u64 {
    let Some(first) = keys[format!("{client}/0")].as_str() else { return 0 };
    let number = first.parse().expect("a number");

    let mut of_client: BTreeMap<String, String> =
        serde_json::from_value(keys.clone()).expect("keys");
    of_client.retain(|key, _| key.starts_with(&format!("{client}/")));
    assert!(of_client == keys_after(client, number), "batch {number} of client {client} is torn");
    number
}

#[test]
fn kills_during_writes_lose_nothing_confirmed_and_tear_no_batch() {
    let state = crate::short_folder();
    let mut confirmed = [0; CLIENTS];

    for round in 0..=quick_or_full(10, 300) {
        let mut agent = start(state.path(), &[]);
        let keys = agent.keys_of("a");
        let (sender, confirmations) = mpsc::channel();
        for (client, least) in confirmed.into_iter().enumerate() {
            let last = last_batch(&keys, client);
            assert!(last >= least, "round {round}: client {client} has {last}, and had {least}");

            let (socket, sender) = (agent.socket(), sender.clone());
            spawn(move || {
                (last + 1..u64::MAX).all(|number| {
                    let mark = format!("{client}/mark-{}", (number + 1) % 2);
                    let batch = json!({"set": keys_after(client, number), "delete": [mark]});
                    send(&socket, &batch) && sender.send((client, number)).is_ok()
                })
            });
        }
        drop(sender);

        let first = confirmations.recv_timeout(BLOCKING_LIMIT).expect("a write succeeds");
        // Varies the step of a write at which the kill arrives.
        sleep(Duration::from_micros(round * 1_733 % 20_000));
        agent.process.kill();
        for (client, number) in [first].into_iter().chain(confirmations) {
            confirmed[client] = number;
        }
    }
}

#[test]
fn kills_during_the_import_lose_nothing() {
    /// Each appears with a further step.
    const STEPS: [&str; 5] = ["lock", "state.db.tmp", "state.db.new", "format-1", "state.db"];

    for round in 0..quick_or_full(STEPS.len(), 100) {
        let state = copy_of("0.2.0/state");
        let mut expected = keys_of_sample();
        for number in 0..100 {
            let key = format!("filler/{number}");
            let name = format!("key-{}.json", &blake3::hash(key.as_bytes()).to_hex()[..32]);
            write_format_1(&state.path().join(name), &json!({"key": key, "value": "v"}));
            expected[key] = json!("v");
        }

        let mut agent = start(state.path(), &CONFIGURED);
        let socket = agent.socket();
        let client = spawn(move || send(&socket, &json!({"delete": ["drain"]})));
        let later_steps = STEPS[round % STEPS.len()..].iter().map(|name| state.path().join(name));
        let later_steps: Vec<_> = later_steps.collect();
        finishes("a step of the import", move || {
            while !later_steps.iter().any(|file| file.exists()) {
                sleep(Duration::from_micros(50));
            }
            sleep(Duration::from_micros((round / STEPS.len()) as u64 * 150));
            agent.process.kill();
        });
        let is_confirmed = client.join().expect("no panic");

        let agent = start(state.path(), &CONFIGURED);
        let restored = agent.keys_of("a");
        if is_confirmed || restored["drain"].is_null() {
            expected.as_object_mut().expect("keys").remove("drain");
        }
        assert_eq!(restored, expected, "round {round}");

        // A write completes the import.
        agent.run(&["set", "zone", "b"]).success();
        drop(agent);
        expected["zone"] = json!("b");
        assert_eq!(start(state.path(), &CONFIGURED).keys_of("a"), expected, "round {round}");
    }
}
