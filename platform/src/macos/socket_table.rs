//! Parses the kernel's table of sockets, which netstat also reads.
//!
//! The table is a header, followed by several records for each socket. Each starts with its length
//! and its kind, and is padded to 8 bytes. The offsets are those of `xinpcb_n` and `xsocket_n` in
//! XNU, whose later versions only append fields.

use std::net::{IpAddr, SocketAddr};

use wire::service::Protocol;

/// The kind of the record with a socket's addresses, and the offsets in it.
const XSO_INPCB: u32 = 0x10;
const REMOTE_PORT: usize = 16;
const LOCAL_PORT: usize = 18;
const FAMILY_FLAGS: usize = 44;
const REMOTE_ADDRESS: usize = 48;
const LOCAL_ADDRESS: usize = 64;
/// The flag of an IPv6 socket. An IPv4 address takes the last 4 of 16 bytes.
const INP_IPV6: u8 = 2;
/// The kind of the record that follows it, and the offsets in that.
const XSO_SOCKET: u32 = 0x01;
const OPTIONS: usize = 20;
const UID: usize = 64;
/// The option of a listening socket.
const SO_ACCEPTCONN: u32 = 2;

/// One socket.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) local: SocketAddr,
    remote: SocketAddr,
    pub(super) uid: u32,
    is_listening: bool,
}

impl Row {
    pub(super) fn is_server(&self, protocol: Protocol) -> bool {
        match protocol {
            Protocol::Tcp => self.is_listening,
            Protocol::Udp => self.remote.port() == 0 && self.local.port() != 0,
        }
    }
}

/// The sockets in a table, up to the first record that is damaged.
pub(super) fn parse(mut table: &[u8]) -> Vec<Row> {
    let mut records = Vec::new();
    while let Some(length) = number(table, 0).filter(|length| *length > 0)
        && let Some(record) = table.get(..length as usize)
    {
        records.push(record);
        table = table
            .get(record.len().next_multiple_of(8)..)
            .unwrap_or_default();
    }
    // In the header, the number of sockets takes the place of the kind.
    records
        .array_windows()
        .skip(1)
        .filter_map(|[addresses, socket]| row(addresses, socket))
        .collect()
}

/// The only user who has a socket that can have sent from `client` to `server`.
pub(super) fn owner(
    rows: &[Row],
    protocol: Protocol,
    client: SocketAddr,
    server: SocketAddr,
) -> Option<u32> {
    let [client, server] =
        [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
    let is_client = |row: &&Row| match protocol {
        Protocol::Tcp => row.local == client && row.remote == server,
        // A datagram from another machine may have the port of a local socket that is bound to all
        // addresses.
        Protocol::Udp if !client.ip().is_loopback() => false,
        Protocol::Udp => {
            row.local == client
                || (row.local.ip().is_unspecified() && row.local.port() == client.port())
        }
    };
    let mut users = rows.iter().filter(is_client).map(|row| row.uid);
    users
        .next()
        .filter(|first| users.all(|other| other == *first))
}

fn row(addresses: &[u8], socket: &[u8]) -> Option<Row> {
    if number(addresses, 4)? != XSO_INPCB || number(socket, 4)? != XSO_SOCKET {
        return None;
    }
    let is_ipv6 = addresses.get(FAMILY_FLAGS)? & INP_IPV6 != 0;
    let end = |address: usize, port: usize| {
        let ip = if is_ipv6 {
            IpAddr::from(field::<16>(addresses, address)?)
        } else {
            IpAddr::from(field::<4>(addresses, address + 12)?)
        };
        Some(SocketAddr::new(
            ip.to_canonical(),
            u16::from_be_bytes(field(addresses, port)?),
        ))
    };
    Some(Row {
        local: end(LOCAL_ADDRESS, LOCAL_PORT)?,
        remote: end(REMOTE_ADDRESS, REMOTE_PORT)?,
        uid: number(socket, UID)?,
        is_listening: number(socket, OPTIONS)? & SO_ACCEPTCONN != 0,
    })
}

fn number(record: &[u8], offset: usize) -> Option<u32> {
    field(record, offset).map(u32::from_ne_bytes)
}

fn field<const N: usize>(record: &[u8], offset: usize) -> Option<[u8; N]> {
    record.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(length: u32, kind: u32, fields: &[(usize, &[u8])]) -> Vec<u8> {
        let mut bytes = [length, kind].map(u32::to_ne_bytes).concat();
        bytes.resize(length.next_multiple_of(8) as usize, 0);
        for (offset, value) in fields {
            bytes[*offset..][..value.len()].copy_from_slice(value);
        }
        bytes
    }

    /// The records of a socket on 127.0.0.1.
    fn socket(local: u16, remote: u16, uid: u32) -> Vec<u8> {
        let ip = [127, 0, 0, 1];
        let ports = [remote, local].map(u16::to_be_bytes).concat();
        let options = if remote == 0 { 6 } else { 4 };
        let addresses = record(104, 0x10, &[(16, &ports), (44, &[1]), (60, &ip), (76, &ip)]);
        let socket = record(76, 1, &[(20, &[options]), (64, &uid.to_ne_bytes())]);
        [addresses, socket, record(204, 0x20, &[])].concat()
    }

    #[test]
    fn finds_servers_and_the_users_of_their_clients() {
        let sockets = [
            socket(1080, 0, 501),
            socket(1080, 50000, 501),
            socket(50000, 1080, 502),
        ];
        let table = [record(24, 3, &[]), sockets.concat(), record(24, 3, &[])].concat();
        let rows = parse(&table);
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!(
            Vec::from_iter(rows.iter().map(|row| row.is_server(Protocol::Tcp))),
            [true, false, false]
        );
        assert_eq!(owner(&rows, Protocol::Tcp, at(50000), at(1080)), Some(502));
        assert_eq!(owner(&rows, Protocol::Tcp, at(50000), at(1081)), None);
        for length in 0..table.len() {
            assert!(parse(&table[..length]).len() <= rows.len());
        }
    }

    #[test]
    fn a_udp_port_of_two_users_has_no_owner() {
        let rows = parse(
            &[
                record(24, 3, &[]),
                socket(7, 0, 501),
                socket(8, 0, 501),
                socket(8, 0, 502),
            ]
            .concat(),
        );
        let owner = |port| {
            owner(
                &rows,
                Protocol::Udp,
                ([127, 0, 0, 1], port).into(),
                ([127, 0, 0, 1], 1080).into(),
            )
        };
        assert_eq!([7, 8, 9].map(owner), [Some(501), None, None]);
    }
}
