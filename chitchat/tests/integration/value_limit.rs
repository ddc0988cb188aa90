//! The explanations of the limit on a value's size.

use chitchat::__internal::without_value_limit_warning;
use chitchat::transport::memory::MemoryNetwork;
use chitchat::{ChitchatConfigBuilder, ChitchatHandle, Limits};
use chitchat_test_support::log::Log;
use tracing::Level;

use crate::common::virtual_node;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

fn with_limits(max_value_len: usize, max_decompressed_len: usize) -> ChitchatConfigBuilder {
    let mut limits = Limits::default();
    limits.max_value_len = max_value_len;
    limits.max_decompressed_len = max_decompressed_len;
    virtual_node("a").limits(limits)
}

async fn start(config: ChitchatConfigBuilder, max_message_len: usize) -> ChitchatHandle {
    let transport = MemoryNetwork::new(1).transport().with_message_lens(1_400, max_message_len);
    chitchat::spawn(config.build().unwrap(), transport).await.unwrap()
}

fn warnings(log: &Log) -> Vec<String> {
    log.take()
        .into_iter()
        .filter(|(level, _)| *level == Level::WARN)
        .map(|(_, line)| line)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_raised_limit_causes_a_warning_exactly_if_it_cannot_be_reached() {
    let log = Log::start("", Level::INFO);
    let advised = 2 * MIB + 64 * KIB;
    for (max_message_len, max_decompressed_len, obstacle) in [
        (1_088 * KIB, 16 * MIB, Some("`max_message_len`")),
        (2 * MIB + KIB, 16 * MIB, Some("`max_message_len`")),
        (4 * MIB, 2 * MIB, Some("`limits.max_decompressed_len`")),
        (advised, advised, None),
    ] {
        let node = start(with_limits(2 * MIB, max_decompressed_len), max_message_len).await;
        match (&warnings(&log)[..], obstacle) {
            ([warning], Some(obstacle)) => assert!(warning.contains(obstacle), "{warning}"),
            ([], None) => {}
            other => panic!("{other:?}"),
        }
        assert_eq!(node.set("k", "x".repeat(2 * MIB)).is_ok(), obstacle.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_the_user_has_not_raised_causes_no_warning() {
    let log = Log::start("", Level::INFO);
    start(virtual_node("a"), 65_507).await;
    start(without_value_limit_warning(with_limits(16 * MIB, 16 * MIB)), 65_507).await;
    assert_eq!(warnings(&log), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_error_names_the_settings_that_are_exceeded() {
    for (max_value_len, max_message_len, max_decompressed_len, expected) in [
        (KIB, MIB, MIB, &["limits.max_value_len"][..]),
        (MIB, 64 * KIB, MIB, &["max_message_len"]),
        (MIB, MIB, 64 * KIB, &["limits.max_decompressed_len"]),
        (KIB, 64 * KIB, MIB, &["limits.max_value_len", "max_message_len"]),
        (80 * KIB, 64 * KIB, MIB, &["max_message_len", "limits.max_value_len"]),
    ] {
        let node = start(with_limits(max_value_len, max_decompressed_len), max_message_len).await;
        let error = node.set("k", "x".repeat(100 * KIB)).unwrap_err();
        let text = error.to_string();
        let quoted: Vec<_> = text.split('`').skip(1).step_by(2).collect();
        assert_eq!(quoted, expected, "{text}");
    }
}
