//! Passes settings on to the library, which has their defaults and checks their ranges.
//!
//! A default that must not exceed another setting follows that one down.

use chitchat::quic::{ConnectionConfig, QuicConfig};
use chitchat::udp::{PlainUdpConfig, PlainUdpTransport};
use chitchat::{ChitchatConfigBuilder as Builder, Limits};

use super::error::ConfigError;
use super::parse::{boolean, count, duration, duration_or_off, number, size};
use super::settings::{CONNECTION_TUNING, Values};

pub(super) fn node(values: &Values, mut builder: Builder) -> Result<Builder, ConfigError> {
    macro_rules! pass_on {
        ($($name:ident: $parse:expr,)+) => {$(
            let name = stringify!($name);
            // Some of the library's defaults follow the gossip interval.
            if let Some(value) = values.single(name, $parse)? && values.is_set(name) {
                builder = builder.$name(value);
            }
        )+};
    }
    pass_on! {
        gossip_interval: duration,
        dead_node_grace_period: duration,
        phi_threshold: number,
        max_interval: duration,
        shared_silence_grace_period: duration,
        detect_closed_ports: boolean,
        fanout: count,
        push_fanout: count,
        push_delay: duration,
        max_push_delay: duration,
        push_bytes_per_second: size,
        marked_for_deletion_grace_period: duration,
        seeds_interval: duration,
        reject_future_generations: boolean,
    }
    Ok(builder.limits(limits(values)?))
}

fn limits(values: &Values) -> Result<Limits, ConfigError> {
    let mut limits = Limits::default();
    values.assign("limits.max_nodes", count, &mut limits.max_nodes)?;
    values.assign("limits.max_key_len", size, &mut limits.max_key_len)?;
    values.assign("limits.max_value_len", size, &mut limits.max_value_len)?;
    values.assign("limits.max_keys_per_node", count, &mut limits.max_keys_per_node)?;
    values.assign("limits.max_bytes_per_node", size, &mut limits.max_bytes_per_node)?;
    values.assign("limits.max_pending_exchanges", count, &mut limits.max_pending_exchanges)?;
    values.assign("limits.max_early_bytes", size, &mut limits.max_early_bytes)?;
    values.assign("limits.max_train_bytes", size, &mut limits.max_train_bytes)?;
    values.assign("limits.max_decompressed_len", size, &mut limits.max_decompressed_len)?;
    values.assign("limits.max_removed_nodes", count, &mut limits.max_removed_nodes)?;
    Ok(limits)
}

pub(super) fn udp(values: &Values) -> Result<PlainUdpConfig, ConfigError> {
    let mut config = PlainUdpConfig::default();
    values.assign("max_message_len", size, &mut config.max_message_len)?;
    config.preferred_message_len = config.preferred_message_len.min(config.max_message_len);
    values.assign("preferred_message_len", size, &mut config.preferred_message_len)?;
    values.assign("send_queue_bytes", size, &mut config.send_queue_bytes)?;
    values.assign("receive_queue_bytes", size, &mut config.receive_queue_bytes)?;
    values.assign("receive_queue_messages", count, &mut config.receive_queue_messages)?;
    values.assign("socket_buffer_bytes", size, &mut config.socket_buffer_bytes)?;
    PlainUdpTransport::with_config(config.clone()).map_err(|error| values.blame(error))?;
    Ok(config)
}

pub(super) fn connections(values: &Values) -> Result<ConnectionConfig, ConfigError> {
    let mut config = ConnectionConfig::default();
    values.assign("max_message_len", size, &mut config.max_message_len)?;
    config.preferred_message_len = config.preferred_message_len.min(config.max_message_len);
    values.assign("preferred_message_len", size, &mut config.preferred_message_len)?;
    values.assign("send_queue_bytes", size, &mut config.send_queue_bytes)?;
    values.assign("receive_queue_bytes", size, &mut config.receive_queue_bytes)?;
    values.assign("receive_queue_messages", count, &mut config.receive_queue_messages)?;
    values.assign("send_queue_bytes_total", size, &mut config.send_queue_bytes_total)?;
    values.assign("max_connections", count, &mut config.max_connections)?;
    config.gossip_connections = config.gossip_connections.min(config.max_connections);
    values.assign("gossip_connections", count, &mut config.gossip_connections)?;
    values.assign("idle_timeout", duration, &mut config.idle_timeout)?;
    values.assign("keep_alive", duration_or_off, &mut config.keep_alive)?;
    values.assign("max_handshakes", count, &mut config.max_handshakes)?;
    config.max_handshakes_per_network =
        config.max_handshakes_per_network.min(config.max_handshakes);
    values.assign("max_handshakes_per_network", count, &mut config.max_handshakes_per_network)?;
    config.validate().map_err(|error| values.blame(error))?;
    Ok(config)
}

pub(super) fn quic(values: &Values) -> Result<QuicConfig, ConfigError> {
    let mut config = QuicConfig::default();
    config.connections = connections(values)?;
    config.max_unproven_handshakes =
        config.max_unproven_handshakes.min(config.connections.max_handshakes);
    values.assign("max_unproven_handshakes", count, &mut config.max_unproven_handshakes)?;
    values.assign("socket_buffer_bytes", size, &mut config.socket_buffer_bytes)?;
    config.validate().map_err(|error| values.blame(error))?;
    Ok(config)
}

/// Warnings about settings that this transport does not have.
pub(super) fn unused(values: &Values, transport: &str) -> Vec<String> {
    let names = match transport {
        "auto" | "quic" => Vec::new(),
        "udp" => CONNECTION_TUNING.iter().map(|(name, ..)| *name).collect(),
        _ => vec!["socket_buffer_bytes", "max_unproven_handshakes"],
    };
    let set = names.into_iter().filter(|name| values.is_set(name));
    set.map(|name| format!("`{name}` has no effect over {transport}; remove it")).collect()
}
