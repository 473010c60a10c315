//! The mark for datagrams that carry the mesh itself. Marked packets ignore the routes of the mesh
//! and use the machine's own. Only Linux has marks; `portable/diversion.rs` explains what other
//! systems do instead.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

pub use crate::network::mark::mark;

/// The mark (`SO_MARK`, socket(7)): "HM" in ASCII. All networks on a machine share it, because none
/// of them carries another's datagrams.
pub const MARK: u32 = 0x484d;

/// The mark of a reply to a host that has connected from outside the mesh. It ignores the routes of
/// every mesh, like [`MARK`], but it does not pass a kill switch. The two differ in one bit.
pub const REPLY_MARK: u32 = MARK | 0x2;

/// The local addresses from which this machine sends marked datagrams to the internet, at most one
/// per family. Sends nothing.
#[must_use]
pub fn addresses_to_internet() -> Vec<IpAddr> {
    // Root DNS servers. Any other internet address would work too.
    let somewhere = [
        IpAddr::from([198, 41, 0, 4]),
        IpAddr::from([0x2001, 0x503, 0xba3e, 0, 0, 0, 2, 0x30]),
    ];
    somewhere.into_iter().filter_map(source_towards).collect()
}

/// The local address from which this machine sends marked datagrams to `remote`; `None` if it has
/// no route there. Sends nothing.
#[must_use]
pub fn source_towards(remote: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = if remote.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    let remote = SocketAddr::new(remote, 53);
    crate::network::mark::bypass_mesh(&socket, remote).ok()?;
    socket.connect(remote).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}
