//! Properties of services: versions, transport protocols, permissions to publish under a name,
//! health checks and proxy targets.

use crate::NodeId;
use minicbor::{Decode, Encode};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;
use std::str::FromStr;

/// Maximum length of a version in bytes.
const VERSION_LENGTH_MAX: usize = 16;

/// The version of a service, such as `2` or `1.4-rc1`: letters, digits, dots and hyphens. Name and
/// version together identify a service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug, derive_more::Display)]
#[debug("{_0:?}")]
pub struct Version(String);

/// Why a text is not a valid [`Version`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The text is empty or longer than 16 bytes.
    #[error("a version must have 1 to {VERSION_LENGTH_MAX} characters")]
    Length,
    /// A character other than a letter, a digit, a dot or a hyphen.
    #[error("a version can only contain letters, digits, dots and hyphens, not {0:?}")]
    Character(char),
}

impl Version {
    /// The version as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Version {
    type Err = VersionError;

    fn from_str(text: &str) -> Result<Self, VersionError> {
        if let Some(c) = text
            .chars()
            .find(|c| !(c.is_ascii_alphanumeric() || "-.".contains(*c)))
        {
            return Err(VersionError::Character(c));
        }
        if text.is_empty() || text.len() > VERSION_LENGTH_MAX {
            return Err(VersionError::Length);
        }
        Ok(Self(text.to_ascii_lowercase()))
    }
}

crate::cbor_as_text!(Version, Version::as_str, "not a version");

/// The transport protocol of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Protocol {
    /// TCP connections.
    #[n(0)]
    Tcp,
    /// UDP datagrams.
    #[n(1)]
    Udp,
}

impl Protocol {
    /// The name in DNS and in output.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// The nodes that may publish instances under a name in addition to its owner.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub enum Sharing {
    /// No other node.
    #[n(0)]
    #[default]
    Owner,
    /// The listed nodes; at most [`crate::record::SHARED_NODES_MAX`].
    #[n(1)]
    Nodes(#[n(0)] Vec<NodeId>),
    /// Every member.
    #[n(2)]
    Members,
}

/// Longest path of a health check, in bytes: longer than any in practice, and the request still
/// fits into one small segment.
const HEALTH_PATH_LENGTH_MAX: usize = 255;

/// A health check, which the Node only stores and the daemon runs. Its text form is `none`,
/// `listening`, `tcp`, or `http:` and a path.
#[derive(Debug, Clone, PartialEq, Eq, Default, derive_more::Display)]
pub enum HealthCheck {
    /// No check: the instance is healthy while its publisher is connected.
    #[default]
    #[display("none")]
    None,
    /// A socket of its machine listens at its port, or else it accepts connections.
    #[display("listening")]
    Listening,
    /// It accepts connections.
    #[display("tcp")]
    Tcp,
    /// It replies to a GET request for this path with a status from 200 to 399.
    #[display("http:{_0}")]
    Http(HttpPath),
}

/// Path and query of an HTTP request. It starts with a slash and contains only visible ASCII
/// characters, so that it cannot inject another header line.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub struct HttpPath(String);

/// Why a text is not a valid [`HealthCheck`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HealthCheckError {
    /// There is no such check.
    #[error("a health check must be none, listening, tcp, or http: and a path, like http:/healthz")]
    Word,
    /// The path is invalid.
    #[error(
        "the path of a health check must begin with / and have at most {HEALTH_PATH_LENGTH_MAX} \
         visible ASCII characters"
    )]
    Path,
}

impl HealthCheck {
    /// The default check. A local service without `proxies_loopback` has none, so that older
    /// programs and configurations keep their meaning. For UDP on another host, a connection would
    /// prove nothing.
    #[must_use]
    pub fn usual(protocol: Protocol, target: Option<&Target>, proxies_loopback: bool) -> Self {
        match (protocol, target) {
            (Protocol::Tcp, Some(_)) => Self::Tcp,
            (_, None) if proxies_loopback => Self::Listening,
            (Protocol::Udp, Some(_)) | (_, None) => Self::None,
        }
    }
}

impl FromStr for HttpPath {
    type Err = HealthCheckError;

    fn from_str(text: &str) -> Result<Self, HealthCheckError> {
        let is_path = text.starts_with('/')
            && text.len() <= HEALTH_PATH_LENGTH_MAX
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        if is_path {
            Ok(Self(text.to_owned()))
        } else {
            Err(HealthCheckError::Path)
        }
    }
}

impl FromStr for HealthCheck {
    type Err = HealthCheckError;

    fn from_str(text: &str) -> Result<Self, HealthCheckError> {
        match text {
            "none" => Ok(Self::None),
            "listening" => Ok(Self::Listening),
            "tcp" => Ok(Self::Tcp),
            _ => Ok(Self::Http(
                text.strip_prefix("http:")
                    .ok_or(HealthCheckError::Word)?
                    .parse()?,
            )),
        }
    }
}

crate::cbor_as_text!(HealthCheck, ToString::to_string, "not a health check");

/// Maximum length of a host name in text form, in bytes (RFC 1035 section 2.3.4).
const NAME_LENGTH_MAX: usize = 253;
/// Maximum length of one of its labels, in bytes.
const LABEL_LENGTH_MAX: usize = 63;

/// A host that does not run Hopmesh, and a port. Its text form is `printer.office:631`,
/// `192.0.2.9:631` or `[2001:db8::9]:631`.
///
/// The daemon proxies connections to it. The Node only stores it, and never sends it to other
/// nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    host: Host,
    port: NonZeroU16,
}

/// A host, as the user specified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    /// A unicast address.
    Address(IpAddr),
    /// A name in lower case, which the publisher's own resolver looks up.
    Name(String),
}

/// Why a text is not a valid [`Target`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// It is not a host with a port.
    #[error(
        "expected a host with a port from 1 to 65535, such as printer.office:631, 192.0.2.9:631 \
         or [2001:db8::9]:631"
    )]
    Form,
    /// The address cannot belong to a single machine.
    #[error("{0} is not the address of a single machine: use the address of the host")]
    NoMachine(IpAddr),
    /// The address is only valid together with an interface.
    #[error(
        "{0} is a link-local address, which is not enough to identify a host: use another address \
         of the host, or its name"
    )]
    LinkLocal(IpAddr),
}

impl Target {
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.host
    }

    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.get()
    }
}

/// Checks that an address can belong to a single machine, and converts an IPv4-mapped IPv6 address
/// to IPv4.
///
/// # Errors
/// If the address is unspecified, multicast, broadcast or link-local IPv6.
pub fn machine_address(address: IpAddr) -> Result<IpAddr, TargetError> {
    let address = address.to_canonical();
    let is_broadcast = address == IpAddr::V4(Ipv4Addr::BROADCAST);
    if address.is_unspecified() || address.is_multicast() || is_broadcast {
        return Err(TargetError::NoMachine(address));
    }
    if matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
        return Err(TargetError::LinkLocal(address));
    }
    Ok(address)
}

impl FromStr for Target {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        let (host, port) = text.rsplit_once(':').ok_or(TargetError::Form)?;
        // `parse` alone would accept a leading plus sign.
        if !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(TargetError::Form);
        }
        let port = port.parse().map_err(|_| TargetError::Form)?;

        let host = match host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
        {
            Some(v6) => {
                let address = v6.parse().map_err(|_| TargetError::Form)?;
                Host::Address(machine_address(IpAddr::V6(address))?)
            }
            None => match host.parse() {
                Ok(address) => Host::Address(machine_address(IpAddr::V4(address))?),
                Err(_) if is_name(host) => Host::Name(host.to_ascii_lowercase()),
                Err(_) => return Err(TargetError::Form),
            },
        };
        Ok(Self { host, port })
    }
}

/// Whether this is a host name: labels of letters, digits, and inner hyphens or underscores,
/// separated by dots. The last label must contain a non-digit, so that the name cannot be mistaken
/// for an address.
fn is_name(text: &str) -> bool {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        let inner = label
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        let length = (1..=LABEL_LENGTH_MAX).contains(&label.len());
        inner && length && !label.starts_with('-') && !label.ends_with('-')
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    let is_number = last.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= NAME_LENGTH_MAX && text.split('.').all(is_label) && !is_number
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port;
        match &self.host {
            Host::Address(IpAddr::V4(address)) => write!(f, "{address}:{port}"),
            Host::Address(IpAddr::V6(address)) => write!(f, "[{address}]:{port}"),
            Host::Name(name) => write!(f, "{name}:{port}"),
        }
    }
}

crate::cbor_as_text!(Target, ToString::to_string, "not a target");

#[cfg(test)]
mod tests;
