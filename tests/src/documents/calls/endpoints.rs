//! Finds the server of a node that publishes its `port`. The server must listen on all these addresses.
//! Try them in turn, because an IPv6-only member cannot reach an IPv4 address.

pub(crate) fn endpoints(state: &chitchat::NodeState) -> Vec<std::net::SocketAddr> {
    let Some(Ok(port)) = state.get("port").map(str::parse::<u16>) else { return Vec::new() };
    state.advertise_addrs().iter().map(|addr| (addr.ip(), port).into()).collect()
}
