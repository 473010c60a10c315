//! Services that a node publishes, as the user or the configuration defines them.

use minicbor::{Decode, Encode};
use registry::zone::HTTPS_LABEL;
use std::collections::BTreeMap;
use wire::Name;
use wire::service::{HealthCheck, Protocol, Sharing, Target, Version};

/// A service of which this node publishes an instance. There is at most one for each combination of
/// name and version.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PublishedService {
    /// Name of the service.
    #[n(0)]
    pub name: Name,
    /// Its version, if there are several.
    #[n(1)]
    pub version: Option<Version>,
    /// Its transport protocol.
    #[n(2)]
    pub protocol: Protocol,
    /// The port on which it listens, at the node's mesh addresses.
    #[n(3)]
    pub port: u16,
    /// Labels by which clients can select instances.
    #[n(4)]
    pub labels: BTreeMap<String, String>,
    /// Seconds after which other nodes delete it unless it is renewed.
    #[n(5)]
    pub ttl_s: u32,
    /// The other nodes that may publish under this name, if we own it. This is a property of the
    /// name: the latest service decides for all versions.
    #[n(6)]
    pub sharing: Sharing,
    /// How this node checks its health.
    #[n(7)]
    pub health: HealthCheck,
    /// The host to which this node proxies connections; `None` if the service runs on this machine.
    /// Other nodes do not receive it. The field was added later, so a file without it means `None`.
    #[n(8)]
    pub target: Option<Target>,
    /// Whether this node proxies connections to the server while that listens only at 127.0.0.1 or
    /// ::1. The field was added later, so a file without it means `false`.
    #[cbor(n(9), skip_if = "std::ops::Not::not")]
    pub proxies_loopback: bool,
    /// Set by [`PublishedService::with_https`], so that earlier versions refuse the file. They
    /// would ignore the label, and proxy plain TCP to an application that trusts the proxy's
    /// headers.
    #[cbor(n(10), skip_if = "std::ops::Not::not")]
    pub has_https_guard: bool,
    /// Whether the proxy starts each connection with a PROXY header. Earlier versions refuse a file
    /// that sets this: without the header, callers could send their own.
    #[cbor(n(11), skip_if = "std::ops::Not::not")]
    pub sends_proxy_header: bool,
    /// Whether the owner leaves the port of a server open that [`Self::trusts_proxy`].
    #[cbor(n(12), skip_if = "std::ops::Not::not")]
    pub keeps_port_open: bool,
    /// Whether requests through HTTPS name their caller, even if the server's port is not closed.
    #[cbor(n(13), skip_if = "std::ops::Not::not")]
    pub sends_identity: bool,
}

impl PublishedService {
    /// The name of the guest on which it runs; `None` if it is reached at the node's own addresses.
    #[must_use]
    pub fn guest(&self) -> Option<&str> {
        self.labels
            .get(registry::zone::GUEST_LABEL)
            .map(String::as_str)
    }

    /// Whether this node serves it with HTTPS.
    #[must_use]
    pub fn is_https(&self) -> bool {
        self.target.is_some()
            && self
                .labels
                .get(HTTPS_LABEL)
                .is_some_and(|value| value == "true")
    }

    /// Whether its server may believe the proxy about the caller, so that others must not reach it.
    #[must_use]
    pub fn trusts_proxy(&self) -> bool {
        self.is_https() || self.sends_proxy_header
    }

    /// The same service behind HTTPS on `port`. Without a target, requests go to its former port on
    /// this machine. `None` unless it is a TCP service with a port that does not run on a guest.
    #[must_use]
    pub fn with_https(mut self, port: u16) -> Option<Self> {
        if self.protocol != Protocol::Tcp || self.guest().is_some() {
            return None;
        }

        let target = self
            .target
            .or_else(|| format!("localhost:{}", self.port).parse().ok())?;
        self.labels
            .insert(HTTPS_LABEL.to_owned(), "true".to_owned());

        // `listening` would look at our own proxy.
        let health = if self.health == HealthCheck::Listening {
            HealthCheck::Tcp
        } else {
            self.health
        };

        Some(Self {
            port,
            target: Some(target),
            health,
            proxies_loopback: false,
            has_https_guard: true,
            ..self
        })
    }

    /// The same service behind a proxy that sends a PROXY header. `None` unless it is a TCP service
    /// that does not run on a guest.
    #[must_use]
    pub fn with_proxy_header(self) -> Option<Self> {
        let is_possible = self.protocol == Protocol::Tcp && self.guest().is_none();
        let proxies_loopback = self.target.is_none();
        is_possible.then_some(Self {
            proxies_loopback,
            sends_proxy_header: true,
            ..self
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use component::state::{StateError, decode, encode};
    use wire::{NodeId, cbor};

    #[test]
    fn published_services_round_trip() {
        let published = PublishedService {
            name: "web".parse().unwrap(),
            version: Some("2".parse().unwrap()),
            protocol: Protocol::Udp,
            port: 80,
            labels: [("tier".to_owned(), "a".to_owned())].into(),
            ttl_s: 60,
            sharing: Sharing::Nodes(vec![NodeId([1; 32])]),
            health: "http:/up".parse().unwrap(),
            target: None,
            proxies_loopback: false,
            has_https_guard: false,
            sends_proxy_header: false,
            keeps_port_open: false,
            sends_identity: false,
        };
        let plain = PublishedService {
            version: None,
            sharing: Sharing::Members,
            proxies_loopback: true,
            ..published.clone()
        };
        let target = Some("printer.office:631".parse().unwrap());
        let passed_on = PublishedService {
            version: Some("3".parse().unwrap()),
            target,
            ..published.clone()
        };
        let https = PublishedService {
            protocol: Protocol::Tcp,
            ..published.clone()
        }
        .with_https(443)
        .unwrap();
        let fields = minicbor::Decoder::new(&cbor::encode(&https))
            .array()
            .unwrap();
        assert_eq!(
            fields,
            Some(11),
            "versions without HTTPS must refuse it, and they know at most 10 fields"
        );
        let with_header = https.clone().with_proxy_header().unwrap();
        assert_eq!(
            minicbor::Decoder::new(&cbor::encode(&with_header))
                .array()
                .unwrap(),
            Some(12)
        );
        let all = vec![published, plain, passed_on, https, with_header];
        assert_eq!(decode::<PublishedService>(&encode(&all)), Ok(all));
        assert_eq!(decode::<PublishedService>(b"x"), Err(StateError::Malformed));
    }

    #[test]
    fn a_services_file_without_targets_round_trips_unchanged() {
        let before = [
            &[0x81, 0x88, 0x63][..],
            b"web",
            &[0xf6, 0x00, 0x18, 80, 0xa0, 0x18, 60, 0x82, 0x00, 0x80, 0x64],
            b"none",
        ]
        .concat();
        let read = decode::<PublishedService>(&before).unwrap();
        assert_eq!(
            (read[0].port, &read[0].target, read[0].proxies_loopback),
            (80, &None, false)
        );
        assert_eq!(encode(&read).to_vec(), before);
    }
}
