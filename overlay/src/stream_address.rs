//! The other end of a TCP stream.

use crate::limits::STREAM_PORT;
use std::fmt;
use std::net::SocketAddr;
use wire::{HostPort, StreamUrl};

/// The other end of a TCP stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum StreamAddress {
    /// An IP address and a TCP port.
    Ip(SocketAddr),
    /// The URL of a member.
    Url(StreamUrl),
}

impl StreamAddress {
    /// The host and its TCP port, without an IPv6 scope, which has no meaning for other machines.
    #[must_use]
    pub fn server(&self) -> HostPort {
        match self {
            Self::Ip(address) => HostPort {
                host: address.ip().to_string(),
                port: address.port(),
            },
            Self::Url(url) => url.server().clone(),
        }
    }

    /// Whether firewalls and proxies expect TLS there: at a URL, or on port 443.
    #[must_use]
    pub fn is_web(&self) -> bool {
        match self {
            Self::Ip(address) => address.port() == STREAM_PORT,
            Self::Url(_) => true,
        }
    }
}

impl From<SocketAddr> for StreamAddress {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

impl From<StreamUrl> for StreamAddress {
    fn from(url: StreamUrl) -> Self {
        Self::Url(url)
    }
}

impl fmt::Display for StreamAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Url(url) => url.fmt(f),
        }
    }
}
