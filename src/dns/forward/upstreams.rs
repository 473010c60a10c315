//! The servers that the host itself uses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;

use crate::dns::limits::UPSTREAMS_MAX;

/// The port of the upstreams.
const PORT: u16 = 53;
/// Minimum time between two reads of the file: short enough to follow a change of network, and long enough that a flood
/// of queries does not read it each time.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Loopback addresses of other networks' nodes on this machine ([`crate::dns::loopback_address`]). They are not used as
/// upstreams: they forward nothing for us, and one network must not see another's names.
const NODES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 77, 0, 0), 16);

/// The upstreams, and when they were read.
#[derive(Debug, Default)]
pub(super) struct Upstreams {
    read: Option<(Instant, Vec<IpAddr>)>,
}

impl Upstreams {
    /// The host's servers except for `own` addresses, in the host's order. Calls `read` if the list is too old.
    pub(super) fn at(
        &mut self,
        read: impl FnOnce() -> Vec<IpAddr>,
        own: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Vec<SocketAddr> {
        let is_fresh = |at: &Instant| now.checked_duration_since(*at).is_some_and(|age| age < READ_INTERVAL);
        if !self.read.as_ref().is_some_and(|(at, _)| is_fresh(at)) {
            self.read = Some((now, read()));
        }
        let (_, servers) = self.read.as_ref().expect("the list was read above if it was missing");
        let is_node = |address: &IpAddr| matches!(address, IpAddr::V4(v4) if NODES.contains(v4));
        let others = servers.iter().filter(|address| !own.contains(address) && !is_node(address));
        others.take(UPSTREAMS_MAX).map(|address| SocketAddr::new(*address, PORT)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::clock;

    #[test]
    fn upstreams_are_reloaded_periodically_and_exclude_our_addresses() {
        let own = BTreeSet::from(["10.77.0.1".parse().unwrap()]);
        let mut upstreams = Upstreams::default();
        let mut at = |servers: &[&str], now| {
            let read = || servers.iter().map(|server| server.parse().unwrap()).collect();
            upstreams.at(read, &own, now).iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let began = clock::now();
        assert!(at(&[], began).is_empty(), "a host without servers must give an empty list");
        let servers = ["127.77.3.4", "10.77.0.1", "127.0.0.53", "2001:db8::1"];
        assert!(at(&servers, began).is_empty(), "the list must not be read again yet");
        let later = began + READ_INTERVAL;
        assert_eq!(at(&servers, later), ["127.0.0.53:53", "[2001:db8::1]:53"]);
        let servers = ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"];
        assert_eq!(at(&servers, later + READ_INTERVAL), ["192.0.2.1:53", "192.0.2.2:53", "192.0.2.3:53"]);
    }
}
