//! Finds out which user has opened a TCP connection on this machine.

use std::net::SocketAddrV4;

pub(crate) const CAN_IDENTIFY_CLIENTS: bool = cfg!(target_os = "linux");

/// Whether the client belongs to this process's user, or to root, who can read its memory anyway.
#[cfg(target_os = "linux")]
pub(crate) fn is_own_client(client: SocketAddrV4, server: SocketAddrV4) -> bool {
    const ESTABLISHED: &str = "01";

    let in_table = |addr: SocketAddrV4| {
        format!("{:08X}:{:04X}", u32::from_ne_bytes(addr.ip().octets()), addr.port())
    };
    let (client, server) = (in_table(client), in_table(server));
    let own_user = rustix::process::geteuid().as_raw().to_string();

    let is_own = |row: &str| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        let [_, local, remote, ESTABLISHED, _, _, _, user, ..] = columns[..] else { return false };
        // An IPv6 socket has the IPv4 address at the end of its own.
        local.ends_with(&client) && remote.ends_with(&server) && (user == own_user || user == "0")
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    tables.into_iter().flat_map(std::fs::read_to_string).any(|table| table.lines().any(is_own))
}

/// Other systems do not tell, so no client passes.
#[cfg(not(target_os = "linux"))]
pub(crate) fn is_own_client(_client: SocketAddrV4, _server: SocketAddrV4) -> bool {
    false
}
