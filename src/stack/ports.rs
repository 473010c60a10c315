//! The bound ports of one protocol.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;

/// The ports for sockets that ask for none, as on Linux.
const EPHEMERAL: RangeInclusive<u16> = 32768..=60999;

/// The traffic that a socket receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Binding {
    /// That for a port of the node's own addresses.
    Port(u16),
    /// That for any port of the addresses to which the node forwards.
    Forwarded,
}

impl Binding {
    /// The port, or 0.
    pub(super) fn port(self) -> u16 {
        match self {
            Self::Port(port) => port,
            Self::Forwarded => 0,
        }
    }
}

/// The sockets, by their binding.
pub(super) struct Ports<T>(pub(super) BTreeMap<Binding, T>);

impl<T> Default for Ports<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Ports<T> {
    /// Binds a socket. Port 0 selects a free one.
    pub(super) fn bind(&mut self, mut binding: Binding, socket: T) -> io::Result<Binding> {
        if binding == Binding::Port(0) {
            binding = Binding::Port(ephemeral(|port| {
                !self.0.contains_key(&Binding::Port(port))
            })?);
        }
        if self.0.contains_key(&binding) {
            let message = format!("port {} of this node is in use", binding.port());
            return Err(io::Error::new(ErrorKind::AddrInUse, message));
        }
        self.0.insert(binding, socket);
        Ok(binding)
    }
}

/// A random port that is free (RFC 6056 section 3.3.1).
pub(super) fn ephemeral(is_free: impl Fn(u16) -> bool) -> io::Result<u16> {
    let mut random = [0; 2];
    platform::entropy::fill(&mut random);
    let first =
        EPHEMERAL.start() + u16::from_le_bytes(random) % (EPHEMERAL.end() - EPHEMERAL.start());
    let mut candidates = (first..=*EPHEMERAL.end()).chain(*EPHEMERAL.start()..first);
    let port = candidates.find(|port| is_free(*port));
    port.ok_or_else(|| io::Error::new(ErrorKind::AddrInUse, "all ports of this node are in use"))
}
