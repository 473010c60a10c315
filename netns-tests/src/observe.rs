//! Measures the behaviour of a NAT with UDP sockets on both sides, in the terms of RFC 4787.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::Machine;

/// Timeout after which a datagram is regarded as dropped, also on a busy machine.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time by which an earlier datagram on another path can arrive after the last one.
const REORDER_WAIT: Duration = Duration::from_millis(50);
/// Number of new sockets whose ports are compared. With a block of ports, the highest and lowest
/// are then more than half a block apart.
const SOCKETS: u16 = 24;
/// First local port of the measuring sockets. The ports are constant, because a NAT that computes
/// an occupied port drops the packet: with random ports, a few per cent of the runs would fail.
const FIRST_PORT: u16 = 41_000;
/// If the ports of a NAT span more than the largest common block, they are regarded as random.
const LARGEST_BLOCK: u16 = 4096;

/// The part of the remote endpoint on which a behaviour depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependence {
    /// No dependence: endpoint-independent.
    Endpoint,
    /// The address.
    Address,
    /// The address and the port.
    AddressAndPort,
}

/// How a NAT chooses ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// The same as the local port.
    Preserved,
    /// Different ports without a visible rule.
    Translated,
    /// Each port follows the previous one.
    Sequential,
    /// Random ports from a block of this size, a power of two.
    Block(u16),
}

/// The measured behaviour of a NAT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observed {
    /// The mapping behaviour.
    pub mapping: Dependence,
    /// The filtering behaviour.
    pub filtering: Dependence,
    /// How external ports are chosen.
    pub ports: Ports,
    /// The external address of all mappings.
    pub address: Ipv4Addr,
}

/// Public sockets: two on one address, and one on another address.
pub struct Outside {
    /// The socket that is contacted first.
    pub near: UdpSocket,
    /// Another port on the address of `near`.
    pub beside: UdpSocket,
    /// A socket on another address.
    pub far: UdpSocket,
}

impl Outside {
    /// Opens sockets on two public machines.
    #[must_use]
    pub fn new(one: &Machine, other: &Machine) -> Self {
        Self {
            near: one.udp(),
            beside: one.udp(),
            far: other.udp(),
        }
    }

    /// Measures the NAT in front of a machine.
    ///
    /// # Panics
    /// If no datagram gets out, or if mappings have different addresses.
    #[must_use]
    pub fn observe(&self, machine: &Machine) -> Observed {
        let [first, second, third] = [0, 1, 2].map(|n| machine.udp_on(FIRST_PORT + n));
        // A NAT with a block of 512 ports gives two mappings the same port once in 512 times,
        // so measure twice and take the stricter result.
        let (mapping, address) = self.mapping(&first).max(self.mapping(&second));
        let filtering = self.filtering(&third);
        let ports = self.ports(machine, mapping);
        Observed {
            mapping,
            filtering,
            ports,
            address,
        }
    }

    fn mapping(&self, inside: &UdpSocket) -> (Dependence, Ipv4Addr) {
        let [near, beside, far] =
            [&self.near, &self.beside, &self.far].map(|to| mapping(inside, to));
        assert!(
            near.ip() == beside.ip() && near.ip() == far.ip(),
            "{near} {beside} {far}"
        );
        let SocketAddr::V4(v4) = near else {
            panic!("{near} is not IPv4")
        };
        let dependence = match (near == beside, near == far) {
            (true, true) => Dependence::Endpoint,
            (true, false) => Dependence::Address,
            (false, _) => Dependence::AddressAndPort,
        };
        (dependence, *v4.ip())
    }

    fn filtering(&self, inside: &UdpSocket) -> Dependence {
        let mapped = mapping(inside, &self.near);
        let strangers = [
            (&self.far, Dependence::Endpoint),
            (&self.beside, Dependence::Address),
        ];
        for (stranger, dependence) in strangers {
            if gets_in(stranger, &self.near, mapped, inside) {
                return dependence;
            }
        }
        Dependence::AddressAndPort
    }

    fn ports(&self, machine: &Machine, mapping_is: Dependence) -> Ports {
        let sockets: Vec<UdpSocket> = (3..3 + SOCKETS)
            .map(|n| machine.udp_on(FIRST_PORT + n))
            .collect();
        let seen: Vec<u16> = sockets
            .iter()
            .map(|socket| mapping(socket, &self.near).port())
            .collect();
        let own = sockets.iter().map(|socket| {
            socket
                .local_addr()
                .expect("the socket has a local address")
                .port()
        });
        if own.eq(seen.iter().copied()) {
            return Ports::Preserved;
        }
        if seen
            .windows(2)
            .all(|pair| pair[0].checked_add(1) == Some(pair[1]))
        {
            return Ports::Sequential;
        }
        let low = seen.iter().min().expect("at least one port was observed");
        let high = seen.iter().max().expect("at least one port was observed");
        match (high - low).checked_next_power_of_two() {
            Some(size) if size <= LARGEST_BLOCK && mapping_is == Dependence::AddressAndPort => {
                Ports::Block(size)
            }
            _ => Ports::Translated,
        }
    }
}

impl Machine {
    /// Opens an IPv4 UDP socket on any port, with a read timeout.
    ///
    /// # Panics
    /// If there is no free port.
    #[must_use]
    pub fn udp(&self) -> UdpSocket {
        self.udp_on(0)
    }

    /// Like [`Machine::udp`], but on a given port.
    ///
    /// # Panics
    /// If the port is in use.
    #[must_use]
    pub fn udp_on(&self, port: u16) -> UdpSocket {
        let address = self
            .underlay4()
            .expect("the machine must have an IPv4 address");
        let socket = self
            .enter(|| UdpSocket::bind((address, port)).expect("binding a free port must succeed"));
        socket
            .set_read_timeout(Some(ARRIVAL_TIMEOUT))
            .expect("the timeout is not zero");
        socket
    }
}

/// The source address that `outside` sees for a datagram from `inside`.
///
/// # Panics
/// If the datagram does not arrive.
#[must_use]
pub fn mapping(inside: &UdpSocket, outside: &UdpSocket) -> SocketAddr {
    let mark = inside
        .local_addr()
        .expect("the socket has a local address")
        .to_string();
    inside
        .send_to(
            mark.as_bytes(),
            outside
                .local_addr()
                .expect("the socket has a local address"),
        )
        .expect("the destination must be routable");
    let mut buffer = [0; 64];
    loop {
        match outside.recv_from(&mut buffer) {
            Ok((size, from)) if &buffer[..size] == mark.as_bytes() => return from,
            Ok(_) => {}
            Err(error) => panic!("the datagram from {mark} did not arrive outside: {error}"),
        }
    }
}

/// Whether a datagram from `stranger` to `mapped` reaches `inside`. `known` may send to `mapped`,
/// and proves that the mapping still exists.
///
/// # Panics
/// If the datagram from `known` does not arrive.
#[must_use]
pub fn gets_in(
    stranger: &UdpSocket,
    known: &UdpSocket,
    mapped: SocketAddr,
    inside: &UdpSocket,
) -> bool {
    stranger
        .send_to(b"stranger", mapped)
        .expect("the destination must be routable");
    known
        .send_to(b"known", mapped)
        .expect("the destination must be routable");
    let heard = heard_until(inside, b"known");
    heard.iter().any(|datagram| datagram == b"stranger")
}

/// All datagrams that a socket receives before `last` and shortly after it.
///
/// # Panics
/// If `last` does not arrive.
#[must_use]
pub fn heard_until(socket: &UdpSocket, last: &[u8]) -> Vec<Vec<u8>> {
    let mut heard = Vec::new();
    let mut buffer = [0; 2048];
    loop {
        let size = socket
            .recv(&mut buffer)
            .unwrap_or_else(|error| panic!("the last datagram did not arrive: {error}"));
        if &buffer[..size] == last {
            break;
        }
        heard.push(buffer[..size].to_vec());
    }
    socket
        .set_read_timeout(Some(REORDER_WAIT))
        .expect("the timeout is not zero");
    while let Some(datagram) = hears(socket) {
        heard.push(datagram);
    }
    socket
        .set_read_timeout(Some(ARRIVAL_TIMEOUT))
        .expect("the timeout is not zero");
    heard
}

/// The next datagram of a socket; `None` after the timeout.
///
/// # Panics
/// If the socket reports another error.
#[must_use]
pub fn hears(socket: &UdpSocket) -> Option<Vec<u8>> {
    let mut buffer = [0; 2048];
    loop {
        match socket.recv(&mut buffer) {
            Ok(size) => return Some(buffer[..size].to_vec()),
            // A debugger or a suspended process causes this, not the socket.
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return None;
            }
            Err(error) => panic!("a socket failed: {error}"),
        }
    }
}
