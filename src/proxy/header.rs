//! Headers of the PROXY protocol, version 2 (`doc/proxy-protocol.txt` of HAProxy, section 2.2).

use std::net::IpAddr;

use super::socket::Flow;

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The version and command for a connection that the proxy makes for itself.
const LOCAL: u8 = 0x20;
/// The version and command for a connection of a client.
const PROXY: u8 = 0x21;
const UNSPECIFIED: u8 = 0;
const TCP_OVER_IPV4: u8 = 0x11;
const TCP_OVER_IPV6: u8 = 0x21;

/// The header for a health check.
pub(crate) fn without_client() -> Vec<u8> {
    header(LOCAL, UNSPECIFIED, &[])
}

/// The header for the connection of a client.
pub(super) fn for_client(
    Flow {
        source,
        destination,
    }: Flow,
) -> Vec<u8> {
    let octets = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let mut addresses = [octets(source.ip()), octets(destination.ip())].concat();
    addresses.extend(source.port().to_be_bytes());
    addresses.extend(destination.port().to_be_bytes());
    header(
        PROXY,
        if source.is_ipv4() {
            TCP_OVER_IPV4
        } else {
            TCP_OVER_IPV6
        },
        &addresses,
    )
}

fn header(command: u8, transport: u8, addresses: &[u8]) -> Vec<u8> {
    let length =
        u16::try_from(addresses.len()).expect("two addresses with ports have at most 36 bytes");
    [
        SIGNATURE,
        &[command, transport],
        &length.to_be_bytes(),
        addresses,
    ]
    .concat()
}
