//! The sockets of this machine and their users. Any user may read the kernel's table.

use std::ffi::CStr;
use std::net::SocketAddr;
use std::{io, ptr};

use nix::libc::sysctlbyname;
use wire::service::Protocol;

use super::socket_table::{self, Row};
use crate::listeners::ServerSocket;

/// The sockets that wait for clients.
///
/// # Errors
/// If the kernel does not provide the list.
pub fn list(protocol: Protocol) -> io::Result<Vec<ServerSocket>> {
    let servers = rows(protocol)?
        .into_iter()
        .filter(|row| row.is_server(protocol));
    Ok(servers
        .map(|row| ServerSocket {
            address: row.local,
            uid: row.uid,
            is_restricted: false,
            is_dual_stack: false,
        })
        .collect())
}

/// The user whose socket at `client` has connected, or sent a datagram, to `server`.
///
/// # Errors
/// `NotFound` if the socket is closed, on another machine, or shares its port with another user's;
/// or if the kernel does not provide the list.
pub fn owner(protocol: Protocol, client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    socket_table::owner(&rows(protocol)?, protocol, client, server)
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn rows(protocol: Protocol) -> io::Result<Vec<Row>> {
    let name = match protocol {
        Protocol::Tcp => c"net.inet.tcp.pcblist_n",
        Protocol::Udp => c"net.inet.udp.pcblist_n",
    };
    // The table may grow between the two calls.
    let mut table = vec![0; 2 * read(name, &mut [])?];
    let length = read(name, &mut table)?;
    table.truncate(length);
    Ok(socket_table::parse(&table))
}

/// Returns the length of the value. An empty buffer asks only for that.
#[expect(unsafe_code, reason = "neither rustix nor nix wraps this call")]
fn read(name: &CStr, buffer: &mut [u8]) -> io::Result<usize> {
    let mut length = buffer.len();
    let start = if buffer.is_empty() {
        ptr::null_mut()
    } else {
        buffer.as_mut_ptr().cast()
    };
    // SAFETY: the name ends with a zero, and the call writes at most `length` bytes from `start`
    // on.
    let result = unsafe { sysctlbyname(name.as_ptr(), start, &raw mut length, ptr::null_mut(), 0) };
    if result == 0 {
        Ok(length)
    } else {
        Err(io::Error::last_os_error())
    }
}
