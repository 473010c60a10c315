//! The sockets of this machine and their users. Only administrators can identify other users.

use std::io;
use std::net::{IpAddr, SocketAddr};

use windows_sys::Win32::Foundation::ERROR_INSUFFICIENT_BUFFER;
use windows_sys::Win32::NetworkManagement::IpHelper::{
    GetExtendedTcpTable, GetExtendedUdpTable, TCP_TABLE_OWNER_PID_ALL, UDP_TABLE_OWNER_PID,
};
use windows_sys::Win32::Networking::WinSock::{AF_INET, AF_INET6};
use wire::service::Protocol;

use super::accounts::{OWN, STRANGER, User};
use super::call::check_code;
use crate::listeners::ServerSocket;

/// The kernel, which has sockets on behalf of any user, such as those to shared folders.
const SYSTEM_PROCESS: u32 = 4;

/// A socket in a table.
struct Row {
    local: SocketAddr,
    /// Only for TCP.
    remote: Option<SocketAddr>,
    pid: u32,
}

/// The sockets that wait for clients.
pub fn list(protocol: Protocol) -> io::Result<Vec<ServerSocket>> {
    let servers = both_tables(protocol)?
        .filter(|row| row.remote.is_none_or(|remote| remote.ip().is_unspecified()));
    Ok(servers
        .map(|row| ServerSocket {
            address: row.local,
            uid: user_of(row.pid).unwrap_or(STRANGER),
            is_restricted: false,
            is_dual_stack: false,
        })
        .collect())
}

/// The user whose socket at `client` has connected, or sent a datagram, to `server`.
///
/// # Errors
/// `NotFound` if the socket is closed, on another machine, or shares its port with another process;
/// or the system's.
pub fn owner(protocol: Protocol, client: SocketAddr, server: SocketAddr) -> io::Result<u32> {
    let [client, server] = [client, server].map(canonical);
    let is_client = |row: &Row| match row.remote {
        Some(remote) => row.local == client && remote == server,
        // A datagram from another machine may have the port of a local socket that is bound to all
        // addresses.
        None if !client.ip().is_loopback() => false,
        None => {
            row.local == client
                || (row.local.ip().is_unspecified() && row.local.port() == client.port())
        }
    };
    let mut pids: Vec<u32> = both_tables(protocol)?
        .filter(is_client)
        .map(|row| row.pid)
        .collect();
    pids.dedup();
    if let [pid] = pids[..] {
        user_of(pid)
    } else {
        Err(io::ErrorKind::NotFound.into())
    }
}

fn user_of(pid: u32) -> io::Result<u32> {
    if pid <= SYSTEM_PROCESS {
        return Err(io::ErrorKind::NotFound.into());
    }
    let user = User::of_process(pid)?;
    Ok(match user.is_administrator {
        true => 0,
        false if OWN.is_administrator => user.id(),
        false => OWN.id_of(&user.sid),
    })
}

/// IPv6 may be switched off.
fn both_tables(protocol: Protocol) -> io::Result<impl Iterator<Item = Row>> {
    Ok(table(protocol, AF_INET)?
        .into_iter()
        .chain(table(protocol, AF_INET6).unwrap_or_default()))
}

#[expect(unsafe_code, reason = "the standard library lacks these calls")]
fn table(protocol: Protocol, family: u16) -> io::Result<Vec<Row>> {
    let mut size = 0;
    loop {
        let mut words = vec![0_u32; (size as usize).div_ceil(size_of::<u32>())];
        let start = if words.is_empty() {
            std::ptr::null_mut()
        } else {
            words.as_mut_ptr().cast()
        };

        // SAFETY: the calls write at most `size` bytes.
        let code = unsafe {
            match protocol {
                Protocol::Tcp => GetExtendedTcpTable(
                    start,
                    &mut size,
                    0,
                    family.into(),
                    TCP_TABLE_OWNER_PID_ALL,
                    0,
                ),
                Protocol::Udp => {
                    GetExtendedUdpTable(start, &mut size, 0, family.into(), UDP_TABLE_OWNER_PID, 0)
                }
            }
        };

        if code != ERROR_INSUFFICIENT_BUFFER {
            return check_code(code).map(|()| rows(protocol, family, &words));
        }
    }
}

/// Parses a count, and as many of `MIB_TCPROW_OWNER_PID` or its three relatives.
fn rows(protocol: Protocol, family: u16, table: &[u32]) -> Vec<Row> {
    // In words: the length of a row, and the offsets of its local and its remote end. The process
    // is the last word.
    let (length, local, remote) = match (protocol, family) {
        (Protocol::Tcp, AF_INET) => (6, 1, Some(3)),
        (Protocol::Tcp, _) => (14, 0, Some(6)),
        (Protocol::Udp, AF_INET) => (3, 0, None),
        (Protocol::Udp, _) => (7, 0, None),
    };

    let end = |words: &[u32]| {
        let (ip, port) = match family {
            AF_INET => (IpAddr::from(words[0].to_ne_bytes()), words[1]),
            // The scope lies between the address and the port.
            _ => (
                IpAddr::from(std::array::from_fn::<u8, 16, _>(|at| {
                    words[at / 4].to_ne_bytes()[at % 4]
                })),
                words[5],
            ),
        };
        canonical((ip, u16::from_be(port as u16)).into())
    };
    let row = |row: &[u32]| Row {
        local: end(&row[local..]),
        remote: remote.map(|at| end(&row[at..])),
        pid: row[length - 1],
    };

    let Some((count, rows)) = table.split_first() else {
        return vec![];
    };
    rows.chunks_exact(length)
        .take(*count as usize)
        .map(row)
        .collect()
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
