//! Sends a datagram with its own TTL. The TTL is passed with the datagram, because the socket option would affect
//! other threads that are sending at the same time.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::sys::socket::{ControlMessage, MsgFlags, SockaddrStorage, sendmsg};
use socket2::Socket;

/// Sends `bytes` to `remote`. The router that is `ttl` hops away drops the datagram.
pub(super) fn send(socket: &Socket, remote: SocketAddr, bytes: &[u8], ttl: u8) -> io::Result<()> {
    if ttl == 0 {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let hops = i32::from(ttl);
    let control =
        if remote.is_ipv4() { ControlMessage::Ipv4Ttl(&hops) } else { ControlMessage::Ipv6HopLimit(&hops) };
    let address = SockaddrStorage::from(remote);
    sendmsg(socket.as_raw_fd(), &[IoSlice::new(bytes)], &[control], MsgFlags::empty(), Some(&address))?;
    Ok(())
}
