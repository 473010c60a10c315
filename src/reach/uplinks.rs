//! Decides which of the machine's interfaces the mesh may use, from the system's routes and the
//! settings in `[uplinks]`.
//!
//! The node never chooses an interface itself, unless the owner combines some. It asks the system
//! which one a datagram would take, and does not send it if that one is not allowed. The workers
//! send packets without a check, so the paths in use are checked whenever the routes change.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use platform::mark::source_towards;
use platform::underlay::Uplink;
use wire::address::is_private;

/// What the mesh may do with an address of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// Everything that the system's routes allow.
    Full,
    /// Its interface has a route to the internet, but the system prefers another one. Peers may
    /// reach us there if no other direct path works.
    Backup,
    /// Only its local network: its interface is metered, and one that is not leads to the internet.
    Local,
    /// Nothing.
    Excluded,
}

/// An address of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Address {
    ip: IpAddr,
    interface: String,
    its_use: Use,
    /// Whether it is the source of packets to the internet.
    is_outward: bool,
    is_metered: bool,
}

/// The use of each address of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Uplinks {
    addresses: Vec<Address>,
}

impl Uplinks {
    /// `outward` are the source addresses of packets to the internet, at most one per family.
    pub(crate) fn new(
        all: &[Uplink],
        outward: &[IpAddr],
        excluded: &[String],
        metered: &[String],
    ) -> Self {
        let preferred = |is_ipv4: bool| {
            let source = outward.iter().find(|it| it.is_ipv4() == is_ipv4)?;
            let uplink = all.iter().find(|it| it.addresses.contains(source))?;
            Some(&uplink.name)
        };
        let is_free = |name: &String| !is_listed(name, excluded) && !is_listed(name, metered);

        let use_of = |uplink: &Uplink, ip: IpAddr| {
            let name = &uplink.name;
            // IPv4 can replace IPv6, but many machines are out of reach for IPv6 alone.
            let is_replaced = [ip.is_ipv4(), true]
                .into_iter()
                .filter_map(preferred)
                .any(is_free);
            let is_other_preferred = preferred(ip.is_ipv4()).is_some_and(|it| it != name);
            if is_listed(name, excluded) {
                Use::Excluded
            } else if is_listed(name, metered) && is_replaced {
                Use::Local
            } else if uplink.has_default_route && is_other_preferred {
                Use::Backup
            } else {
                Use::Full
            }
        };

        let mut addresses = vec![];
        for uplink in all {
            addresses.extend(uplink.addresses.iter().map(|ip| Address {
                ip: *ip,
                interface: uplink.name.clone(),
                its_use: use_of(uplink, *ip),
                is_outward: outward.contains(ip),
                is_metered: metered.contains(&uplink.name),
            }));
        }
        Self { addresses }
    }

    /// Whether the mesh reaches the internet through a metered interface.
    pub(crate) fn is_metered(&self) -> bool {
        self.outward()
            .any(|it| it.is_metered && it.its_use == Use::Full)
    }

    /// Whether the paths and streams that were chosen under `before` may use the wrong interface
    /// now. A new temporary IPv6 address is no such change, and neither is the loss of a route.
    pub(crate) fn has_moved_since(&self, before: &Self) -> bool {
        let replaces = |new: &Address, old: &Address| match (old.ip, new.ip) {
            (IpAddr::V4(_), IpAddr::V4(_)) => old.ip != new.ip,
            (IpAddr::V6(_), IpAddr::V6(_)) => old.interface != new.interface,
            _ => false,
        };
        let is_other_route = |new| before.outward().any(|old| replaces(new, old));
        self.outward().any(is_other_route) || !self.blocked().is_subset(&before.blocked())
    }

    /// The restricted interfaces that paths could be using, and whether each leads to the internet.
    fn blocked(&self) -> BTreeSet<(&str, bool)> {
        self.restricted()
            .filter(|it| it.is_outward || it.its_use == Use::Excluded)
            .map(|it| (it.interface.as_str(), it.is_outward))
            .collect()
    }

    /// The excluded interface that leads to the internet, if no other one does.
    pub(crate) fn excluded_route(&self) -> Option<&str> {
        let are_all_excluded = self.outward().all(|it| it.its_use == Use::Excluded);
        let first = self.outward().next().map(|it| it.interface.as_str());
        first.filter(|_| are_all_excluded)
    }

    /// Whether the owner has excluded the interface with this name.
    pub(crate) fn is_excluded(&self, name: &str) -> bool {
        self.restricted()
            .any(|it| it.interface == name && it.its_use == Use::Excluded)
    }

    /// The use of an address of this machine.
    pub(crate) fn use_of(&self, local: IpAddr) -> Use {
        let address = self.addresses.iter().find(|it| it.ip == local);
        address.map_or(Use::Full, |it| it.its_use)
    }

    /// Whether other machines may be invited to dial this address of ours.
    pub(crate) fn may_advertise(&self, local: IpAddr) -> bool {
        match self.use_of(local) {
            Use::Full | Use::Backup => true,
            Use::Local => is_private(local),
            Use::Excluded => false,
        }
    }

    /// Whether our address `local` may be used to reach `remote`.
    pub(crate) fn allows_between(&self, local: IpAddr, remote: IpAddr) -> bool {
        match self.use_of(local) {
            Use::Full | Use::Backup => true,
            Use::Local => is_private(remote),
            Use::Excluded => false,
        }
    }

    /// Whether the system's route to `remote` may be used. Unless an interface is restricted, this
    /// makes no system call.
    pub(crate) fn allows(&self, remote: SocketAddr) -> bool {
        if self.restricted().next().is_none() {
            return true;
        }
        let routed = platform::nat64::outbound(remote).ip();
        source_towards(routed).is_none_or(|local| self.allows_between(local, remote.ip()))
    }

    /// Whether the system's route to the internet may be used for IPv4, which the DHT needs.
    pub(crate) fn allows_ipv4_internet(&self) -> bool {
        !self.restricted().any(|it| it.is_outward && it.ip.is_ipv4())
    }

    fn outward(&self) -> impl Iterator<Item = &Address> {
        self.addresses.iter().filter(|it| it.is_outward)
    }

    /// The addresses that must not be used for everything.
    fn restricted(&self) -> impl Iterator<Item = &Address> {
        let addresses = self.addresses.iter();
        addresses.filter(|it| matches!(it.its_use, Use::Local | Use::Excluded))
    }
}

/// Whether a list has the name of an interface. An entry that ends in `*` stands for all names with
/// that beginning.
fn is_listed(name: &str, list: &[String]) -> bool {
    list.iter().any(|entry| match entry.strip_suffix('*') {
        Some(beginning) => name.starts_with(beginning),
        None => name == entry,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CABLE: &str = "192.168.1.10";
    const CABLE_V6: &str = "2001:db8:1::10";
    const MODEM: &str = "100.64.0.2";
    const MODEM_V6: &str = "2001:db8::2";
    const BRIDGE: &str = "172.17.0.1";

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn laptop(outward: &[&str], excluded: &[&str], metered: &[&str]) -> Uplinks {
        let uplink = |name: &str, addresses: &[&str], has_default_route| Uplink {
            name: name.to_owned(),
            addresses: addresses.iter().copied().map(ip).collect(),
            has_default_route,
        };
        let all = vec![
            uplink("eth0", &[CABLE, CABLE_V6], true),
            uplink("wwan0", &[MODEM, MODEM_V6], true),
            uplink("docker0", &[BRIDGE], false),
        ];
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let outward: Vec<IpAddr> = outward.iter().copied().map(ip).collect();
        Uplinks::new(&all, &outward, &names(excluded), &names(metered))
    }

    fn uses(uplinks: &Uplinks) -> [Use; 3] {
        [CABLE, MODEM, BRIDGE].map(|address| uplinks.use_of(ip(address)))
    }

    #[test]
    fn an_uplink_that_the_system_does_not_prefer_is_a_backup() {
        let on_cable = laptop(&[CABLE], &[], &[]);
        let on_modem = laptop(&[MODEM], &[], &[]);
        assert_eq!(uses(&on_cable), [Use::Full, Use::Backup, Use::Full]);
        assert_eq!(uses(&on_modem), [Use::Backup, Use::Full, Use::Full]);
        assert!(on_cable.has_moved_since(&on_modem));
        assert!(!on_cable.has_moved_since(&Uplinks::default()));
    }

    #[test]
    fn a_metered_modem_is_not_used_for_its_ipv6_while_the_cable_works() {
        let both = laptop(&[CABLE, MODEM_V6], &[], &["wwan0"]);
        assert!(!both.is_metered());
        assert!(!both.allows_between(ip(MODEM_V6), ip("2606:4700::1")));
        assert!(both.allows_between(ip(MODEM), ip("192.168.8.1")));

        let on_modem = laptop(&[MODEM, MODEM_V6], &[], &["wwan0"]);
        assert!(on_modem.is_metered());
        assert!(on_modem.allows_between(ip(MODEM_V6), ip("2606:4700::1")));
    }

    #[test]
    fn only_a_change_that_concerns_the_paths_in_use_is_a_move() {
        let both = laptop(&[CABLE, CABLE_V6], &[], &[]);
        let has_moved = |now: Uplinks| now.has_moved_since(&both);
        assert!(!has_moved(laptop(&[CABLE], &[], &[])));
        assert!(!has_moved(laptop(&[CABLE, CABLE_V6], &[], &["wwan0"])));
        assert!(has_moved(laptop(&[CABLE, MODEM_V6], &[], &[])));
        assert!(has_moved(laptop(&[CABLE, CABLE_V6], &["eth0"], &[])));
    }

    #[test]
    fn an_ipv6_route_does_not_replace_the_only_ipv4_route() {
        let uplinks = laptop(&[MODEM, CABLE_V6], &[], &["wwan0"]);
        assert!(uplinks.is_metered() && uplinks.allows_ipv4_internet());
    }

    #[test]
    fn an_excluded_interface_is_not_used_even_if_it_is_the_only_one() {
        let on_modem = laptop(&[MODEM], &["wwan0"], &["wwan0"]);
        assert!(!on_modem.allows_between(ip(MODEM), ip("192.168.8.1")));
        assert_eq!(on_modem.excluded_route(), Some("wwan0"));
        let by_pattern = laptop(&[CABLE], &["ww*"], &[]);
        assert!(by_pattern.is_excluded("wwan0") && by_pattern.excluded_route().is_none());
        assert!(!on_modem.is_metered());
        assert_eq!(
            laptop(&[CABLE, MODEM_V6], &["wwan0"], &[]).excluded_route(),
            None
        );
    }
}
