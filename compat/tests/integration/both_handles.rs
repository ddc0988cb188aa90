//! Writes under the lock, beside calls of the native handle.

use chitchat_compat::native::{Batch, Event};
use chitchat_compat::transport::ChannelTransport;
use tokio::time::sleep;

use crate::common::{GRACE_PERIOD, INTERVAL, pair, value};

#[tokio::test(start_paused = true)]
async fn a_write_right_before_a_native_leave_arrives() {
    for keeps_the_lock in [false, true] {
        let (writer, reader) = pair(&ChannelTransport::default()).await;
        let native = writer.native().clone();
        let mut view = writer.chitchat().lock_owned().await;
        view.self_node_state().set("last", "words");
        let _held = keeps_the_lock.then_some(view);
        native.leave().await.unwrap();
        native.shutdown().await.unwrap();
        sleep(INTERVAL * 5).await;
        assert_eq!(value(&*reader.chitchat().lock().await, &writer, "last"), Some("words"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_under_the_lock_wins_over_an_earlier_native_one() {
    let (writer, reader) = pair(&ChannelTransport::default()).await;
    writer.native().set_many([("back", "1"), ("revived", "1")]).unwrap();
    sleep(INTERVAL * 5).await;
    let mut view = writer.chitchat().lock_owned().await;
    let newer = ["back", "deleted", "expiring", "same"].map(|key| (key, "2"));
    writer.native().set_many(newer).unwrap();
    writer.native().delete("revived").unwrap();
    let own = view.self_node_state();
    own.set("back", "1");
    own.set("revived", "1");
    own.set("same", "2");
    own.delete("deleted");
    own.delete_after_ttl("expiring");
    let expected = [("back", "1"), ("expiring", "2"), ("revived", "1"), ("same", "2")];
    assert_eq!(own.key_values().collect::<Vec<_>>(), expected);
    drop(view);
    sleep(INTERVAL * 5).await;
    let state = reader.chitchat().lock().await.node_state(writer.chitchat_id()).cloned().unwrap();
    assert_eq!(state.key_values().collect::<Vec<_>>(), expected);
    sleep(GRACE_PERIOD).await;
    assert_eq!(writer.native().get("expiring"), None);
}

#[tokio::test(start_paused = true)]
async fn a_native_write_wins_over_an_earlier_one_and_releases_no_other_key() {
    let (writer, _reader) = pair(&ChannelTransport::default()).await;
    let native = writer.native();
    let mut view = writer.chitchat().lock_owned().await;
    for key in ["a", "b", "c", "d", "e", "f", "other", "p/old"] {
        view.self_node_state().set(key, "1");
    }
    native.set("a", "2").unwrap();
    native.set_with_ttl("b", "2", GRACE_PERIOD).unwrap();
    native.set_many([("c", "2")]).unwrap();
    native.apply_batch(Batch::new().delete("d")).unwrap();
    native.delete("e").unwrap();
    native.delete_after_ttl("f", INTERVAL).unwrap();
    native.replace_prefix("p/", [("p/new", "2")]).unwrap();
    assert_eq!(native.get("other"), None, "the lock is still held");
    drop(view);
    sleep(INTERVAL * 5).await;
    let state = writer.with_chitchat(|view| view.self_node_state().clone()).await;
    let expected = [("a", "2"), ("b", "2"), ("c", "2"), ("other", "1"), ("p/new", "2")];
    assert_eq!(state.key_values().collect::<Vec<_>>(), expected);
}

#[tokio::test(start_paused = true)]
async fn native_readers_see_no_state_between_the_writes_under_one_lock() {
    let (writer, _reader) = pair(&ChannelTransport::default()).await;
    let (_, mut events) = writer.native().events();
    writer
        .with_chitchat(|view| {
            view.self_node_state().set("key", "intermediate");
            view.self_node_state().set("key", "final");
        })
        .await;
    sleep(INTERVAL).await;

    let values = std::iter::from_fn(|| events.try_next()).filter_map(|event| match event {
        Ok(Event::KeySet { value, .. }) => Some(value.to_string()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(values), ["final"]);
}
