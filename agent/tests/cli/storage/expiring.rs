//! Keys with a time to live, which are stored in the background. Dropping an agent kills it.

use chitchat_test_support::wait::block_until;
use serde_json::json;

use crate::process::{Running, chitchat};
use crate::storage::faults::start_on_full_disk;
use crate::storage::state::{has_row, start, stop};

#[test]
fn keys_with_a_minute_to_live_survive_kills_unless_they_are_held() {
    let state = crate::short_folder();
    let args = ["--key=drain=no", "--key=delayed=configured"];
    let agent = start(state.path(), &args);
    let mut hold = chitchat(["hold", "--ttl=1h", "held", "1", "--", "sleep", "600"]);
    let _hold = Running::start(hold.env("CHITCHAT_ADMIN_SOCKET", agent.socket()));
    block_until("the key is held", || agent.keys_of("a")["held"] == "1");

    for change in ["set brief 1 --ttl=59s", "delete delayed --ttl=1h", "set drain yes --ttl=4min"] {
        agent.run(&Vec::from_iter(change.split(' '))).success();
    }
    block_until("the last is stored", || has_row(state.path(), "expiring", "yes") == Some(true));
    drop(agent);

    let agent = start(state.path(), &args);
    assert_eq!(agent.keys_of("a"), json!({"drain": "yes", "delayed": "configured"}));
    agent.run(&["set", "zone", "a"]).success();
    drop(agent);
    let restored = start(state.path(), &args).keys_of("a");
    assert_eq!(restored, json!({"drain": "yes", "delayed": "configured", "zone": "a"}));
}

#[test]
fn an_orderly_stop_stores_the_latest_changes() {
    let state = crate::short_folder();
    let agent = start(state.path(), &[]);
    agent.run(&["set", "drain=old", "shortened=old", "--ttl=1h"]).success();
    agent.run(&["set", "drain", "new", "--ttl=1h"]).success();
    agent.run(&["set", "shortened", "new", "--ttl=30s"]).success();

    stop(agent);

    assert_eq!(start(state.path(), &[]).keys_of("a"), json!({"drain": "new"}));
}

#[test]
fn a_later_change_or_the_expiry_removes_the_row() {
    let state = crate::short_folder();
    let has_value = |text| has_row(state.path(), "expiring", text) == Some(true);
    let agent = start(state.path(), &["--limits-max-bytes-per-node=4KiB"]);
    let values = ["set=s", "deleted=d", "held=h", "expired=e", "refused=r"];
    agent.run(&[&["set", "--ttl=1h"], &values[..]].concat()).success();
    block_until("they are stored", || has_value("s"));

    agent.run(&["set", "set", &"x".repeat(2_500)]).success();
    assert!(!has_value("s"));
    agent.run(&["delete", "deleted"]).success();
    assert!(!has_value("d"));
    agent.run(&["set", "refused", &"x".repeat(2_500)]).failure(1);
    block_until("the refused change is undone", || has_value("r"));

    let mut hold = chitchat(["hold", "held", "1", "--", "sleep", "600"]);
    let _hold = Running::start(hold.env("CHITCHAT_ADMIN_SOCKET", agent.socket()));
    block_until("the held key is removed", || !has_value("h"));
    agent.run(&["delete", "expired", "--ttl=2s"]).success();
    block_until("the key expires", || agent.keys_of("a")["expired"].is_null());
    block_until("its row is removed", || !has_value("e"));
}

#[test]
fn a_failure_to_store_them_only_warns() {
    let state = crate::short_folder();
    let mut agent = start_on_full_disk(state.path(), &[]);

    agent.run(&["set", "drain=yes", "deleted=1", "--ttl=1h"]).success();
    agent.process.log_line("may not survive the restart");
    agent.run(&["delete", "deleted"]).success();

    assert_eq!(agent.keys_of("a"), json!({"drain": "yes"}));
}
