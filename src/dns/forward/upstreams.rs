//! The servers and search domains that the host itself uses.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use platform::resolver::Settings;

use crate::dns::limits::UPSTREAMS_MAX;

/// Minimum time between two reads of the file: short enough to follow a change of network, and long
/// enough that a flood of queries does not read it each time.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Loopback addresses of the nodes on this machine ([`crate::dns::loopback_address`]).
const NODES: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(127, 77, 0, 0), 16);

/// The host's settings, and when they were read.
#[derive(Debug, Default)]
pub(super) struct SettingsCache(Option<(Instant, Rc<Settings>)>);

impl SettingsCache {
    /// The settings. Calls `read` if they are too old.
    pub(super) fn at(&mut self, read: impl FnOnce() -> Settings, now: Instant) -> Rc<Settings> {
        self.0
            .take_if(|(at, _)| now.saturating_duration_since(*at) >= READ_INTERVAL);
        self.0
            .get_or_insert_with(|| (now, Rc::new(read())))
            .1
            .clone()
    }
}

/// The servers other than nodes, in order: guests and members must not see the names of another
/// network.
pub(super) fn except_nodes(servers: &[SocketAddr], own: &BTreeSet<IpAddr>) -> Vec<SocketAddr> {
    let others = servers
        .iter()
        .filter(|server| !own.contains(&server.ip()) && !is_node(server.ip()));
    others.copied().take(UPSTREAMS_MAX).collect()
}

/// The servers that the host would ask after ours. They include the nodes of its other networks, so
/// that their names resolve too. A query only moves down the list, so it cannot loop.
pub(super) fn after_ours(servers: &[SocketAddr], own: &BTreeSet<IpAddr>) -> Vec<SocketAddr> {
    match servers
        .iter()
        .rposition(|server| own.contains(&server.ip()))
    {
        Some(ours) => servers[ours + 1..]
            .iter()
            .copied()
            .take(UPSTREAMS_MAX)
            .collect(),
        None => except_nodes(servers, own),
    }
}

/// Whether this is the loopback address of a node.
pub(super) fn is_node(server: IpAddr) -> bool {
    matches!(server, IpAddr::V4(v4) if NODES.contains(&v4))
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::clock;

    fn addresses(text: &str) -> Vec<SocketAddr> {
        text.split(' ')
            .map(|address| SocketAddr::new(address.parse().unwrap(), 53))
            .collect()
    }

    #[test]
    fn the_settings_are_read_again_periodically() {
        let changed = || Settings {
            servers: addresses("192.0.2.1"),
            ..Settings::default()
        };
        let mut cache = SettingsCache::default();
        let began = clock::now();
        assert!(cache.at(Settings::default, began).servers.is_empty());
        assert!(
            cache.at(changed, began).servers.is_empty(),
            "the file must not be read again yet"
        );
        assert_eq!(*cache.at(changed, began + READ_INTERVAL), changed());
    }

    #[test]
    fn only_the_hosts_own_queries_reach_other_nodes() {
        let own = BTreeSet::from([IpAddr::from([10, 77, 0, 1])]);
        let servers =
            addresses("127.77.1.1 10.77.0.1 127.77.3.4 127.0.0.53 2001:db8::1 192.0.2.1 192.0.2.2");
        assert_eq!(
            except_nodes(&servers, &own),
            addresses("127.0.0.53 2001:db8::1 192.0.2.1")
        );
        assert_eq!(
            after_ours(&servers, &own),
            addresses("127.77.3.4 127.0.0.53 2001:db8::1")
        );
        assert_eq!(
            after_ours(&servers[2..], &own),
            except_nodes(&servers, &own)
        );
    }
}
