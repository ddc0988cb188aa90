//! Opens the HTTP address.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::io::Errno;

/// `[::]` stands for all addresses of both families, so it also works on a kernel without IPv6.
pub(crate) async fn bind<Listener>(
    addr: SocketAddr,
    bind: impl AsyncFn(SocketAddr) -> io::Result<Listener>,
) -> io::Result<Listener> {
    let lacks_ipv6 = |error: &io::Error| {
        matches!(Errno::from_io_error(error), Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
    };
    match bind(addr).await {
        Err(error) if addr.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6(&error) => {
            bind((Ipv4Addr::UNSPECIFIED, addr.port()).into()).await
        }
        bound => bound,
    }
}
