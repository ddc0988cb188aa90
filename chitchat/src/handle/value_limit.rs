//! Explains which setting limits the size of a value, or of a whole write.
//!
//! A value must not exceed `max_value_len`. Together with its key and some headers, it must also
//! fit into one message, whose size is limited by the transport's `max_message_len` and by
//! `max_decompressed_len`. Raising only one of the three may therefore have no effect.

use chitchat_protocol::{Config, Limits, LinkLimits, Node, WriteError};

use crate::handle::ChitchatHandle;
use crate::logging::Span;
use crate::types::error::Error;

/// A setting that limits the size of a value.
struct Setting {
    name: &'static str,
    bytes: usize,
    /// A remark on how far it can be raised, with a leading space, or nothing.
    ceiling: &'static str,
}

/// Returns the lower of the two settings that limit the size of a message.
fn message_setting(limits: &Limits, link: LinkLimits) -> Setting {
    if limits.max_decompressed_len < link.max_message_len {
        Setting {
            name: "limits.max_decompressed_len",
            bytes: limits.max_decompressed_len,
            ceiling: "",
        }
    } else {
        let ceiling = " (up to 4 MiB over QUIC and TCP, or 65507 bytes over UDP)";
        Setting { name: "max_message_len", bytes: link.max_message_len, ceiling }
    }
}

/// Returns a warning if `max_value_len` was raised, but no value of that size fits into a message.
///
/// The default causes no warning, although it cannot be reached over UDP either.
#[must_use]
pub fn value_limit_warning(config: &Config, link: LinkLimits) -> Option<String> {
    let max_value_len = config.limits.max_value_len;
    let max_entry_len = config.__max_entry_len(link);
    let is_raised = max_value_len > Limits::default().max_value_len;
    // A key takes at least one byte.
    let is_reachable = max_value_len < max_entry_len;
    if !is_raised || is_reachable {
        return None;
    }

    let Setting { name, ceiling, .. } = message_setting(&config.limits, link);
    Some(format!(
        "`limits.max_value_len` cannot be reached: it is {max_value_len} bytes, but `{name}` \
         allows only {max_entry_len} for a key and its value; on all nodes, lower it, or set \
         `{name}` 64 KiB above it{ceiling}"
    ))
}

/// Returns a message that names the exceeded setting, if `error` rejects a value as too large.
///
/// [`WriteError::ValueTooLong`] cannot do this itself, because it only has the resulting limit.
#[must_use]
pub fn explain_value_limit(node: &ChitchatHandle, error: &Error) -> Option<String> {
    let Error::Rejected(WriteError::ValueTooLong { len, limit }) = *error else { return None };
    let link = node.shared().link_limits()?;
    let core = node.shared().core_even_if_closed();
    let config = core.node.config();

    let max_entry_len = config.__max_entry_len(link);
    let message = message_setting(&config.limits, link);
    let value =
        Setting { name: "limits.max_value_len", bytes: config.limits.max_value_len, ceiling: "" };

    let is_limited_by_value = limit < max_entry_len;
    let Setting { name, bytes, ceiling } = if is_limited_by_value { &value } else { &message };
    // Mention the next obstacle too, because each change takes a restart of all nodes.
    let also = if is_limited_by_value && len > max_entry_len {
        format!(" and `{}`{}", message.name, message.ceiling)
    } else {
        String::new()
    };

    Some(format!(
        "the key and value total {len} bytes, but `{name}` ({bytes} bytes) limits them to {limit}; \
         split the value across several keys, or raise that setting{ceiling}{also} on all nodes"
    ))
}

/// Returns a message if `error` rejects `entries` for lack of room, and whether they would fit once
/// other keys and their tombstones are gone.
#[must_use]
pub fn explain_state_limit(
    node: &ChitchatHandle,
    error: &Error,
    entries: &[(&str, &str)],
) -> Option<(String, bool)> {
    let Error::Rejected(error) = error else { return None };
    let core = node.shared().core_even_if_closed();
    let explanation = explain_full_state(&core.node, error)?;
    if core.node.__inspect().could_hold(entries.iter().copied()) {
        return Some((explanation, true));
    }

    let Limits { max_keys_per_node, max_bytes_per_node, .. } = core.node.config().limits;
    let explanation = format!(
        "this write would exceed `limits.max_keys_per_node` ({max_keys_per_node}) or \
         `limits.max_bytes_per_node` ({max_bytes_per_node}) even without any other key; write \
         less, or raise that setting on all nodes"
    );
    Some((explanation, false))
}

/// Says whether live keys or tombstones fill the state, if `error` is about one of its limits.
fn explain_full_state(node: &Node, error: &WriteError) -> Option<String> {
    let usage = node.state_usage();
    let (setting, limit, used, tombstones) = match *error {
        WriteError::TooManyKeys { limit } => {
            ("max_keys_per_node", limit, usage.entries, usage.tombstones)
        }
        WriteError::StateTooLarge { limit } => {
            ("max_bytes_per_node", limit, usage.bytes, usage.tombstone_bytes)
        }
        _ => return None,
    };

    let percent = 100 * tombstones as u64 / used.max(1) as u64;
    let remedy = if percent >= 50 { "wait, shorten that period" } else { "store less" };
    let grace_period = Span(node.config().marked_for_deletion_grace_period);
    Some(format!(
        "this write would exceed `limits.{setting}` ({limit}), and {percent} % of the node's state \
         is taken by tombstones of deleted and expired keys, which are kept for \
         `marked_for_deletion_grace_period` ({grace_period}); {remedy}, or raise the limit on all \
         nodes"
    ))
}
