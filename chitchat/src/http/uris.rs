//! Node ids as the hosts of URIs.

use axum::http::Uri;
use axum::http::uri::Authority;

use super::Error;
use crate::NodeId;

/// Precedes the two hexadecimal digits of an escaped byte. A host cannot contain `%`.
const ESCAPE: char = '~';

/// Returns the URI of `path` on a node. The path starts with a slash, and may have a query.
///
/// Node ids are case-sensitive and may contain any text, but hosts are not. Everything except
/// lowercase ASCII letters, digits, `-`, `_` and `.` is therefore escaped:
///
/// ```
/// assert_eq!(chitchat::http::uri("node-a", "/keys?limit=1")?, "http://node-a/keys?limit=1");
/// assert_eq!(chitchat::http::uri("Node-A", "/")?, "http://~4eode-~41/");
/// # Ok::<_, chitchat::http::Error>(())
/// ```
///
/// The scheme is `http`, because the stream is already encrypted.
///
/// # Errors
///
/// Fails if the path is malformed, or the node id is empty or too long.
pub fn uri(node_id: &str, path: &str) -> Result<Uri, Error> {
    if !(1..=NodeId::MAX_LEN).contains(&node_id.len()) {
        return Err(Error::InvalidHost { host: node_id.to_owned() });
    }

    // A URI would silently drop everything from a `#` on.
    let is_path = path.starts_with('/') && !path.contains('#');
    let uri = format!("http://{}{path}", escape(node_id)).parse().ok().filter(|_| is_path);
    uri.ok_or_else(|| Error::InvalidPath { path: path.to_owned() })
}

/// Returns the node that a URI names. Each node has only one spelling, and that has no uppercase
/// letters, because a pool would take `Node-A` for `node-a`.
pub(super) fn node_of(uri: &Uri) -> Result<NodeId, Error> {
    let host = uri.authority().map_or("", Authority::as_str);
    let node_id = unescape(host).filter(|id| !id.is_empty() && escape(id) == host);
    node_id.map(NodeId::new).ok_or_else(|| Error::InvalidHost { host: host.to_owned() })
}

fn escape(node_id: &str) -> String {
    let mut host = String::with_capacity(node_id.len());
    for byte in node_id.bytes() {
        match byte {
            b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' => host.push(byte.into()),
            _ => host += &format!("{ESCAPE}{byte:02x}"),
        }
    }
    host
}

fn unescape(host: &str) -> Option<String> {
    let mut parts = host.split(ESCAPE);
    let mut bytes = Vec::from(parts.next()?);
    for part in parts {
        let (digits, plain) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(plain.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_node_id_survives_a_host_without_uppercase_letters(id in "([ -~]|\\PC){1,60}") {
            let uri = uri(&id, "/path").unwrap();
            prop_assert_eq!(uri.path(), "/path");
            prop_assert_eq!(uri.host().unwrap().to_lowercase(), uri.host().unwrap());
            prop_assert_eq!(node_of(&uri).unwrap(), NodeId::new(id));
        }
    }

    #[test]
    fn other_spellings_name_no_node() {
        for host in ["Node-A", "a:80", "u@a", "[::1]", "~4E", "~61", "~4", "~+f", "~ff"] {
            let uri = format!("http://{host}/").parse().unwrap();
            assert_eq!(node_of(&uri), Err(Error::InvalidHost { host: host.into() }));
        }
        assert_matches!(node_of(&Uri::from_static("/path")), Err(Error::InvalidHost { .. }));
    }

    #[test]
    fn a_path_cannot_change_the_host_or_lose_its_end() {
        for path in ["", "-b/", "@b/", "/a b", "/a#b"] {
            assert_eq!(uri("node", path), Err(Error::InvalidPath { path: path.into() }));
        }
        for id in ["", &"x".repeat(256)] {
            assert_matches!(uri(id, "/"), Err(Error::InvalidHost { .. }));
        }
    }
}
