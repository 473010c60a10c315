//! The owner's consent to a network: the checks before joining, and the inbound filter.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use config::{DnsHost, Inbound, Settings};
use ipnet::IpNet;
use node::{Consent, Exposure, HostNetworks};
use policy::Ports;
use wire::address::ipv6_prefix;
use wire::{Claims, Invite, NetworkId};

use crate::driver::state::{Footprint, peek_footprint, peek_network};
use crate::driver::was_userspace;
use platform::host::{table_number, zone_of_search_domain};
use platform::underlay::Reached;

/// The leading bits of a network's IPv6 prefix that also select its routing table and its loopback
/// address: `fd` and two bytes of its id.
const SHARED_ID_BITS: u8 = 24;
/// Maximum number of entries beside a state directory that are searched for other networks.
const NEIGHBOURS_MAX: usize = 256;

/// Refuses a network that would take the names or the routing table of another one. Runs before the
/// invite is used.
pub(crate) fn check_network(invite: &Invite, reached: &Reached, settings: &Settings) -> Result<()> {
    let similar = IpNet::new_assert(ipv6_prefix(&invite.network).addr().into(), SHARED_ID_BITS);
    if let Some(address) = reached
        .mesh_addresses
        .iter()
        .find(|address| similar.contains(*address))
    {
        bail!(
            "this network's id begins like that of the network in which this machine is \
             {address}, so both would use one routing table: leave that network first, or join \
             from another machine"
        );
    }

    let zone = settings.dns.zone(invite.network_name.as_str());
    let is_resolved = settings.dns.enabled && settings.dns.host == DnsHost::Auto;
    // A container inherits the search domains of its host. The one for short names means nothing
    // here, unless the node of another network runs beside us.
    let is_beside_other = !reached.mesh_addresses.is_empty();
    let is_inherited = |domain: &str| !is_beside_other && zone_of_search_domain(domain).is_some();
    let is_taken = |domain: &&String| {
        format!(".{domain}").ends_with(&format!(".{zone}")) && !is_inherited(domain)
    };
    if is_resolved && let Some(domain) = reached.search_domains.iter().find(is_taken) {
        bail!(
            "this network would answer for the names below {zone}, but this machine already uses \
             the domain {domain}: set another `dns.suffix` in the configuration"
        );
    }
    Ok(())
}

/// Refuses a range that is public or in use on this machine, unless the configuration names it.
pub(crate) fn check_range(own: &Claims, reached: &Reached, settings: &Settings) -> Result<()> {
    match Consent::new(
        host_networks(reached.clone(), &own.network),
        settings.routes.accept.clone(),
        own,
    )
    .objection()
    {
        Some(objection) => bail!("cannot join: {objection}"),
        None => Ok(()),
    }
}

/// Whether another node has connected this machine to `network` with a TUN device. A node in
/// userspace can run beside it.
pub(crate) fn is_connected_to(network: &NetworkId, reached: &Reached) -> bool {
    let own = IpNet::V6(ipv6_prefix(network));
    reached.attached.iter().any(|prefix| own.contains(prefix))
}

/// Removes the network's own prefixes from those of the machine, if [`is_connected_to`] explains
/// them.
pub(super) fn ignore_own_network(reached: &mut Reached, own: &Claims) {
    if !is_connected_to(&own.network, reached) {
        return;
    }
    let ranges = own.network_prefixes();
    for prefixes in [
        &mut reached.attached,
        &mut reached.local,
        &mut reached.routed,
    ] {
        prefixes.retain(|prefix| !ranges.contains(prefix));
    }
    // The machine's own node in this network also has routes to its members and subnets.
    let subnets = reached
        .held
        .iter()
        .filter(|(table, _)| *table == table_number(&own.network));
    let taken: Vec<IpNet> = subnets.map(|(_, prefix)| *prefix).chain(ranges).collect();
    let is_taken = |prefix: &IpNet| taken.iter().any(|taken| taken.contains(prefix));
    reached
        .attached
        .retain(|prefix| reached.local.contains(prefix) || !is_taken(prefix));
}

/// The networks and name servers that the machine reaches without this mesh.
pub(super) fn host_networks(reached: Reached, network: &NetworkId) -> HostNetworks {
    let Reached {
        mut attached,
        held,
        local,
        routed,
        local_addresses,
        mesh_addresses,
        own_addresses,
        name_servers,
        ..
    } = reached;

    attached.extend(
        held.into_iter()
            .filter(|(number, _)| *number != table_number(network))
            .map(|(_, prefix)| prefix),
    );

    // This node may be among the name servers.
    let servers = name_servers
        .into_iter()
        .filter(|server| !own_addresses.contains(server));
    HostNetworks {
        attached,
        local,
        routed,
        name_servers: servers.collect(),
        local_addresses,
        mesh_addresses,
        direct: vec![],
    }
}

/// The ranges and subnets of the networks that have invited this machine. A stranger's network must
/// not receive their packets while their nodes are stopped.
pub(super) fn invited_prefixes(state_dir: &Path) -> Vec<IpNet> {
    let prefixes = |(directory, claims): (PathBuf, Claims)| {
        let subnets = peek_footprint(&directory).subnets;
        subnets.into_iter().chain([claims.ipv4.trunc().into()])
    };
    invited_networks(state_dir).flat_map(prefixes).collect()
}

/// Another network that has invited this machine. The system does not show its addresses and names
/// while its node is stopped.
pub(crate) struct OtherNetwork {
    /// The name of its state directory, which `--network` selects.
    name: String,
    /// What the system shows while its node runs.
    reached: Reached,
}

/// The networks beside `state_dir` that use a TUN device, except for `network`.
pub(crate) fn other_networks(state_dir: &Path, network: &NetworkId) -> Vec<OtherNetwork> {
    let describe = |(directory, claims): (PathBuf, Claims)| {
        if claims.network == *network || was_userspace(&directory) {
            return None;
        }
        let Footprint { zone, subnets } = peek_footprint(&directory);
        let reached = Reached {
            attached: claims
                .network_prefixes()
                .into_iter()
                .chain(subnets)
                .collect(),
            mesh_addresses: vec![claims.ipv6().into()],
            search_domains: Vec::from_iter(zone),
            ..Reached::default()
        };
        let name = directory.file_name()?.to_string_lossy().into_owned();
        Some(OtherNetwork { name, reached })
    };
    invited_networks(state_dir).filter_map(describe).collect()
}

/// Runs a check against the machine as it is, and then as if each stopped network were running.
pub(crate) fn check_beside(
    reached: &Reached,
    others: &[OtherNetwork],
    check: impl Fn(&Reached) -> Result<()>,
) -> Result<()> {
    check(reached)?;
    for OtherNetwork { name, reached } in others {
        check(reached).with_context(|| {
            format!(
                "this machine is still a member of the stopped network {name}. Unless you run \
                 `hopmesh --network {name} leave`, it counts as running"
            )
        })?;
    }
    Ok(())
}

/// The state directories beside `state_dir` whose networks have invited this machine, with its
/// claims there.
fn invited_networks(state_dir: &Path) -> impl Iterator<Item = (PathBuf, Claims)> {
    let is_protected = |parent: &&Path| {
        parent
            .metadata()
            .is_ok_and(|it| !platform::file::is_writable_by_all(parent, &it))
    };
    let entries = state_dir
        .parent()
        .filter(is_protected)
        .and_then(|parent| parent.read_dir().ok());
    let invited = |directory: PathBuf| {
        let claims = peek_network(&directory)?.chain.claims().clone();
        (!claims.roles.is_public()).then_some((directory, claims))
    };
    let entries = entries.into_iter().flatten().flatten().take(NEIGHBOURS_MAX);
    entries.map(|entry| entry.path()).filter_map(invited)
}

/// The inbound filter of a configuration, if it sets one.
pub(crate) fn exposure(settings: &Inbound) -> Option<Exposure> {
    let entries = settings.allow.as_ref()?;
    let ports_of = |entry: &String| match entry.as_str() {
        Inbound::EVERYTHING => Some(Ports::all()),
        Inbound::PUBLISHED => None,
        ports => ports.parse().ok(),
    };
    let has_published = entries.iter().any(|entry| entry == Inbound::PUBLISHED);
    Some(Exposure {
        has_published,
        ports: entries.iter().filter_map(ports_of).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_inbound_filter_has_the_ports_of_the_access_policy() {
        let parse = |list: &str| config::parse(&format!("[inbound]\nallow = [{list}]\n"));
        let valid = [
            "ping",
            "icmp",
            "tcp",
            "udp",
            "tcp/22",
            "udp/53,6000-6100",
            "proto/47",
        ];
        for entry in valid.into_iter().chain([
            "ssh",
            "22",
            "tcp/0",
            "tcp/9-8",
            "tcp/",
            "udp/65536",
            "proto/256",
        ]) {
            let ports = parse(&format!("'{entry}'"))
                .ok()
                .map(|it| exposure(&it.inbound).unwrap().ports);
            assert_eq!(ports, entry.parse().ok(), "{entry}");
        }
        let of = |list| exposure(&parse(list).unwrap().inbound).unwrap();
        assert_eq!(
            of(""),
            Exposure {
                has_published: false,
                ports: Ports::default()
            }
        );
        assert_eq!(
            of("'published'"),
            Exposure {
                has_published: true,
                ports: Ports::default()
            }
        );
        assert!(of("'everything'").ports.is_all());
    }

    #[test]
    fn the_resolver_settings_come_from_the_underlay() {
        let network = NetworkId([7; 16]);
        let link = wire::open::link(
            network,
            "garden".parse().unwrap(),
            wire::NodeId([1; 32]),
            vec![],
        );
        let settings = Settings::default();
        let [own, other] = ["10.77.0.1", "192.0.2.1"].map(|address| address.parse().unwrap());
        let reached = Reached {
            search_domains: vec![format!(
                "lab.garden.{}",
                settings.dns.suffix.trim_end_matches('.')
            )],
            name_servers: vec![own, other],
            own_addresses: vec![own],
            ..Reached::default()
        };
        let error = check_network(&link, &reached, &settings).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("already uses the domain lab.garden."),
            "{error}"
        );
        assert_eq!(host_networks(reached, &network).name_servers, [other]);
    }

    #[test]
    fn a_stopped_network_keeps_its_zone_and_its_routing_table() {
        use crate::driver::state::{save_footprint, store_file};
        use node::state::StateFile;

        let parent = tempfile::tempdir().unwrap();
        let directory = crate::store::StateDirectory::open(&parent.path().join("home")).unwrap();
        let identity = node::Identity::generate([1; 32]);
        let [name, node] = ["home", "a"].map(|name| name.parse().unwrap());
        let range = "10.7.0.0/16".parse().unwrap();
        let home = node::found(name, node, range, &identity, 0, [2; 32]);
        directory
            .write(store_file(StateFile::Identity), &identity.encode())
            .unwrap();
        directory
            .write(store_file(StateFile::Network), &home.encode())
            .unwrap();
        let settings = Settings::default();
        let footprint = Footprint {
            zone: Some(settings.dns.zone("home")),
            subnets: vec![],
        };
        save_footprint(&directory, &footprint);

        let join = |network, name: &str| {
            let link = wire::open::link(network, name.parse().unwrap(), identity.node(), vec![]);
            let others = other_networks(&parent.path().join("new"), &network);
            check_beside(&Reached::default(), &others, |it| {
                check_network(&link, it, &settings)
            })
        };
        let own = home.chain.claims().network;
        let [mut similar, mut other] = [own; 2];
        similar.0[15] ^= 1;
        other.0[0] ^= 1;
        assert!(join(other, "garden").is_ok() && join(own, "home").is_ok());
        for refusal in [join(other, "home"), join(similar, "garden")] {
            let message = refusal.unwrap_err().to_string();
            assert!(message.contains("--network home leave"), "{message}");
        }
    }

    #[test]
    fn a_network_cannot_take_the_routing_table_of_another() {
        let network = NetworkId([7; 16]);
        let issuer = wire::NodeId([1; 32]);
        let link = wire::open::link(network, "garden".parse().unwrap(), issuer, vec![]);
        let beside = |address: &str| {
            let reached = Reached {
                mesh_addresses: vec![address.parse().unwrap()],
                ..Reached::default()
            };
            check_network(&link, &reached, &Settings::default())
        };
        assert!(beside("fd07:799::1").is_err());
        assert!(beside("fd07:807::1").is_ok());
    }
}
