//! Parsers for the values of settings, whatever their origin. Their errors say what to write.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use chitchat::protocol::LinkLimits;
use chitchat::{ChitchatConfig, ChitchatConfigBuilder, ConfigError};
use chitchat_admin::__internal::parse_duration;
use tracing_subscriber::filter::{LevelFilter, Targets};

const DEFAULT_PORT: u16 = 7280;

/// The addresses or host names in a text. None contains a comma or a space.
pub(crate) fn split_addresses(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| letter == ',' || letter.is_whitespace())
        .filter(|part| !part.is_empty())
}

/// Adds the default port to an address that clearly has none.
pub(crate) fn with_port(address: &str) -> String {
    // `2001:db8::7:7280` is an IP address, but probably not the one that was meant.
    let is_ambiguous = address
        .rsplit_once(':')
        .is_some_and(|(host, port)| host.parse::<IpAddr>().is_ok() && port.parse::<u16>().is_ok());
    let has_zone = address.split_once('%').is_some_and(|(ip, zone)| {
        ip.contains(':') && ip.parse::<IpAddr>().is_ok() && !zone.contains(':')
    });
    let is_name = !address.contains(':') && address.parse::<u64>().is_err();

    match address.parse() {
        Ok(ip) if !is_ambiguous => SocketAddr::new(ip, DEFAULT_PORT).to_string(),
        _ if has_zone => format!("[{address}]:{DEFAULT_PORT}"),
        _ if is_name || address.ends_with(']') => format!("{address}:{DEFAULT_PORT}"),
        _ => address.to_owned(),
    }
}

/// Like [`with_port`], for an address of this node.
///
/// Kubernetes passes a pod's addresses without brackets. If this host has `fd00::1:5`, that does
/// not mean port 5.
pub(super) fn own_with_port(address: &str) -> String {
    match address.parse::<Ipv6Addr>() {
        Ok(ip) if UdpSocket::bind((ip, 0)).is_ok() => format!("[{ip}]:{DEFAULT_PORT}"),
        _ => with_port(address),
    }
}

/// Why an address of this node, after [`own_with_port`], is not valid on this host as it is now.
/// `None` if the verdict does not depend on the host.
pub(super) fn missing_on_host(setting: &'static str, address: &str) -> Option<String> {
    if address.parse::<Ipv6Addr>().is_ok() {
        // With the default port at its end, it only lacks its brackets.
        let (ip, port) =
            address.rsplit_once(':').filter(|(_, port)| port.parse() != Ok(DEFAULT_PORT))?;
        return Some(format!(
            "this host does not have {address} yet; write [{address}]:{DEFAULT_PORT}, or \
             [{ip}]:{port} if {port} is the port"
        ));
    }
    match ChitchatConfig::builder("cluster", "node").listen([address]).build() {
        Err(ConfigError::UnknownZone { text, .. }) => {
            Some(ConfigError::UnknownZone { option: setting, text }.to_string())
        }
        _ => None,
    }
}

pub(super) fn without_scheme(text: &str) -> Result<&str, String> {
    match text.split_once("://") {
        Some((scheme, _)) => {
            Err(format!("{text:?} has the scheme {scheme}://; write only HOST:PORT"))
        }
        None => Ok(text.trim()),
    }
}

pub(crate) fn seed(text: &str) -> Result<String, String> {
    let seed = without_scheme(text)?;
    accepted(|builder| builder.seeds([seed])).map(|()| seed.to_owned())
}

/// Validates a single setting with the library, so that the error can name its origin.
pub(super) fn accepted(
    apply: impl FnOnce(ChitchatConfigBuilder) -> ChitchatConfigBuilder,
) -> Result<(), String> {
    let valid = ChitchatConfig::builder("cluster", "node").listen(["0.0.0.0:0"]);
    let config = apply(valid).build().map_err(|error| error.to_string())?;
    // Also validates key-values, which the transport limits.
    config.protocol().validate_with(LinkLimits::default()).map_err(|error| error.to_string())
}

pub(super) fn id(text: &str, which: &str) -> Result<String, String> {
    let (cluster, node) = if which == "cluster" { (text, "node") } else { ("cluster", text) };
    let config = ChitchatConfig::builder(cluster, node).listen(["0.0.0.0:0"]).build();
    config.map(|_| text.to_owned()).map_err(|error| error.to_string())
}

pub(super) fn text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

pub(super) fn address(text: &str) -> Result<SocketAddr, String> {
    let address = without_scheme(text)?.parse();
    address
        .map_err(|_| format!("{text:?} is not an IP address with a port, such as 127.0.0.1:7281"))
}

pub(super) fn boolean(text: &str) -> Result<bool, String> {
    match &*text.trim().to_ascii_lowercase() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("{text:?} is not a boolean; use true or false")),
    }
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text.trim())
        .ok_or_else(|| format!("{text:?} is not a duration, such as 500ms, 30s or 24h"))
}

pub(super) fn duration_or_off(text: &str) -> Result<Option<Duration>, String> {
    if boolean(text) == Ok(false) { Ok(None) } else { duration(text).map(Some) }
}

pub(super) fn count(text: &str) -> Result<usize, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not a whole number, such as 1024"))
}

pub(super) fn number(text: &str) -> Result<f64, String> {
    text.trim().parse().map_err(|_| format!("{text:?} is not a number, such as 8 or 12.5"))
}

pub(super) fn size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let size = text.trim().parse::<bytesize::ByteSize>().ok();
    size.and_then(|size| size.as_u64().try_into().ok())
        .ok_or_else(|| format!("{text:?} is not a size in bytes, such as 1200, 64KiB or 4MB"))
}

pub(super) fn choice<T: Copy>(text: &str, kind: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text.trim()));
    chosen.map(|(_, value)| *value).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        format!("unknown {kind} {text:?}; use one of: {}", names.join(", "))
    })
}

pub(super) fn log_filter(text: &str) -> Result<Targets, String> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let parts: Vec<&str> = parts
        .map(|part| if part.eq_ignore_ascii_case("warning") { "warn" } else { part })
        .collect();

    // The filter would interpret a single unknown word as the name of a module.
    let are_known =
        parts.iter().all(|part| part.contains('=') || part.parse::<LevelFilter>().is_ok());
    match parts.join(",").parse::<Targets>() {
        // Without a default, the filter would drop even the errors of all other modules.
        Ok(filter) if are_known && filter.default_level().is_none() => {
            Ok(filter.with_default(LevelFilter::INFO))
        }
        Ok(filter) if are_known => Ok(filter),
        _ => {
            Err(format!("{text:?} is not a log level; use error, warn, info, debug, trace or off"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_with_a_zone_gets_the_default_port() {
        for address in ["fe80::1%eth0", "[fe80::1%eth0]", "[fe80::1%eth0]:7280"] {
            assert_eq!(seed(&with_port(address)).as_deref(), Ok("[fe80::1%eth0]:7280"));
        }
        let ambiguous = seed(&with_port("fe80::1%eth0:7280")).unwrap_err();
        assert!(ambiguous.contains("such as [fe80::1%eth0]:7280"), "{ambiguous}");
    }
}
