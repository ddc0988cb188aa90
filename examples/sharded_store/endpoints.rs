//! Finds the addresses of a node's server.

pub(crate) fn endpoints(state: &chitchat::NodeState) -> Vec<std::net::SocketAddr> {
    let Some(Ok(port)) = state.get("port").map(str::parse::<u16>) else { return Vec::new() };
    state.advertise_addrs().iter().map(|addr| (addr.ip(), port).into()).collect()
}
