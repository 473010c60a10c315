//! The host and port to which a publisher proxies connections for a service. The Node only stores it and never sends it
//! to other nodes; the daemon does the proxying.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;
use std::str::FromStr;

/// Maximum length of a host name in text form, in bytes (RFC 1035 section 2.3.4).
const NAME_LENGTH_MAX: usize = 253;
/// Maximum length of one of its labels, in bytes.
const LABEL_LENGTH_MAX: usize = 63;

/// A host that does not run Hopmesh, and a port. Its text form is `printer.office:631`, `192.0.2.9:631` or `[2001:db8::9]:631`.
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
        "expected a host with a port from 1 to 65535, such as printer.office:631, 192.0.2.9:631 or [2001:db8::9]:631"
    )]
    Form,
    /// The address cannot belong to a single machine.
    #[error("{0} is not the address of a single machine: use the address of the host")]
    NoMachine(IpAddr),
    /// The address is only valid together with an interface.
    #[error(
        "{0} is a link-local address, which is not enough to identify a host: use another address of the host, or its name"
    )]
    LinkLocal(IpAddr),
}

impl Target {
    /// The host.
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.get()
    }
}

/// Checks that an address can belong to a single machine, and converts an IPv4-mapped IPv6 address to IPv4.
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
        let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
        let port = Some(port).filter(|_| is_number).and_then(|port| port.parse().ok());
        let port = port.ok_or(TargetError::Form)?;
        let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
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

/// Whether this is a host name: labels of letters, digits, and inner hyphens or underscores, separated by dots. The
/// last label must contain a non-digit, so that the name cannot be mistaken for an address.
fn is_name(text: &str) -> bool {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_label = |label: &str| {
        let inner = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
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
mod tests {
    use super::*;

    #[test]
    fn targets_round_trip_as_text_and_as_bytes() {
        for (text, again) in [
            ("192.0.2.9:631", "192.0.2.9:631"),
            ("127.0.0.1:1", "127.0.0.1:1"),
            ("[2001:DB8::9]:65535", "[2001:db8::9]:65535"),
            ("[::ffff:192.0.2.9]:80", "192.0.2.9:80"),
            ("Printer:80", "printer:80"),
            ("nas_1.office.example.:445", "nas_1.office.example.:445"),
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!(target.to_string(), again);
            let bytes = crate::cbor::encode(&target);
            assert_eq!(crate::cbor::decode::<Target>(&bytes), Ok(target));
        }
    }

    #[test]
    fn a_target_that_is_not_a_host_is_rejected() {
        let refused = |text: &str| text.parse::<Target>().unwrap_err();
        let label = "a".repeat(64);
        let name = "a.".repeat(128);
        for host in ["", ".", "a..b", "-a", "a-", "a b", "é", "a\0", "1.2.3", "7", "2001:db8::1", "[1.2.3.4]"]
        {
            assert_eq!(refused(&format!("{host}:5")), TargetError::Form, "{host:?}");
        }
        for host in ["[fe80::1%eth0]", "[2001:db8::1", "a/b", &label, &name] {
            assert_eq!(refused(&format!("{host}:5")), TargetError::Form, "{host:?}");
        }
        for text in ["", "host", "host:", "host:0", "host:65536", "host:+5", "host: 5", ":5"] {
            assert_eq!(refused(text), TargetError::Form, "{text:?}");
        }
        for host in ["0.0.0.0", "224.0.0.1", "255.255.255.255", "[::]", "[ff02::1]", "[::ffff:0.0.0.0]"] {
            assert!(matches!(refused(&format!("{host}:5")), TargetError::NoMachine(_)), "{host:?}");
        }
        assert!(matches!(refused("[fe80::1]:5"), TargetError::LinkLocal(_)));
    }
}
