//! Encodes the socket and the local address at which a datagram arrived in its reply path's token.
//!
//! A reply must leave from the address at which its request arrived, or firewalls and gateways do
//! not match the two. An IPv6 address does not fit into a token, so local addresses are numbered.

use std::collections::VecDeque;
use std::net::IpAddr;

/// The low bits of a token hold the socket's index. The others hold the number of the local
/// address, or 0 if that is unknown.
const SOCKET_BITS: u32 = 16;
/// Bounds the table, because a host may accept datagrams for a whole network. It is scanned for
/// each datagram, so it must stay small. Replies for a forgotten address leave from the default
/// one, and a firewall may drop them.
const MAX_LOCAL_ADDRS: usize = 256;

/// The local addresses at which datagrams have arrived, with their numbers, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(VecDeque<(u64, IpAddr)>);

impl Arrivals {
    /// Returns the token for a datagram that arrived on `socket`, at the local address `at`.
    pub(crate) fn token(&mut self, socket: usize, at: Option<IpAddr>) -> u64 {
        let number = at.map_or(0, |ip| self.number(ip));
        (number << SOCKET_BITS) | socket as u64
    }

    /// Returns the socket and the local address of a token.
    pub(super) fn resolve(&self, token: u64) -> (usize, Option<IpAddr>) {
        let known = self.0.iter().find(|(number, _)| *number == token >> SOCKET_BITS);
        let socket = (token % (1 << SOCKET_BITS)) as usize;
        (socket, known.map(|(_, ip)| *ip))
    }

    /// Returns the number of a local address, and assigns one if it is new. Numbers are never
    /// reused.
    fn number(&mut self, ip: IpAddr) -> u64 {
        if let Some((number, _)) = self.0.iter().find(|(_, known)| *known == ip) {
            return *number;
        }

        let number = self.0.back().map_or(1, |(last, _)| last + 1);
        if self.0.len() == MAX_LOCAL_ADDRS {
            self.0.pop_front();
        }
        self.0.push_back((number, ip));
        number
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_its_address_until_that_is_forgotten_and_never_another() {
        let mut arrivals = Arrivals::default();
        let first = Some(IpAddr::from([198, 51, 100, 1]));
        let token = arrivals.token(3, first);
        assert_eq!(arrivals.token(3, first), token);
        assert_eq!(arrivals.resolve(token), (3, first));
        for host in 0..=255 {
            arrivals.token(3, Some(IpAddr::from([192, 0, 2, host])));
        }
        assert_eq!(arrivals.resolve(token), (3, None));
    }
}
