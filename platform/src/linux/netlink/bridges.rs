//! Finds the machine's bridges, and those among them that lead only to its own containers and
//! virtual machines.
//!
//! **Must never** take a local network for a container network: its machines would get past the
//! kill switch, and reach our mesh addresses. A bridge therefore qualifies by its name and its
//! ports, which only root can change.

use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressHeaderFlags, AddressMessage};
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::packet_route::route::RouteMessage;

use super::{address_of, is_choosable, is_tun, name_of, output_of};
use crate::underlay::Bridge;

/// How Docker, podman, CNI plugins, nerdctl, libvirt, LXC, LXD and Incus begin the names of their
/// bridges.
const ENGINE_BRIDGES: [&str; 8] = [
    "docker", "podman", "cni", "nerdctl", "virbr", "lxcbr", "lxdbr", "incusbr",
];
/// Docker names the bridge of a user-defined network `br-` and this many hexadecimal digits.
const DOCKER_ID_LENGTH: usize = 12;

/// The bridges among `links`, in their order.
pub(super) fn bridges(
    links: &[LinkMessage],
    addresses: &[AddressMessage],
    routes: &[RouteMessage],
) -> Vec<Bridge> {
    let mut bridges = vec![];
    for link in links {
        let Some(name) = name_of(link).filter(|name| is_plain(name)) else {
            continue;
        };
        if !has_kind(link, InfoKind::Bridge) && !is_engine_name(name) {
            continue;
        }

        let index = link.header.index;
        let is_port =
            |port: &&LinkMessage| attribute!(port, LinkAttribute::Controller) == Some(&index);
        let ports: Vec<&LinkMessage> = links.iter().filter(is_port).collect();

        // A bridge with a default route leads to other machines, whatever its name and ports.
        let is_default = |route: &RouteMessage| route.header.destination_prefix_length == 0;
        let is_uplink = routes
            .iter()
            .any(|route| is_default(route) && output_of(route) == Some(index));
        let is_for_containers = !is_uplink && has_only_containers(name, &ports);

        let containers = if is_for_containers {
            prefixes(index, addresses)
        } else {
            vec![]
        };
        bridges.push(Bridge {
            name: name.to_owned(),
            index,
            containers,
        });
    }
    bridges
}

fn has_only_containers(name: &str, ports: &[&LinkMessage]) -> bool {
    let is_virtual = |port: &&LinkMessage| has_kind(port, InfoKind::Veth) || is_tun(port);
    if is_engine_name(name) {
        return ports.iter().all(is_virtual);
    }
    !ports.is_empty() && ports.iter().all(|port| leads_to_container(port))
}

/// Whether an engine has connected this port to another namespace. A veth within ours may lead to
/// the bridge of a LAN.
fn leads_to_container(port: &LinkMessage) -> bool {
    name_of(port).is_some_and(|name| name.starts_with("veth"))
        && attribute!(port, LinkAttribute::LinkNetNsId).is_some()
}

fn is_engine_name(name: &str) -> bool {
    let is_id =
        |id: &str| id.len() == DOCKER_ID_LENGTH && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    ENGINE_BRIDGES.iter().any(|start| name.starts_with(start))
        || name.strip_prefix("br-").is_some_and(is_id)
}

/// Whether a name can stand in an nftables rule. Linux also allows quotes and wildcards.
fn is_plain(name: &str) -> bool {
    name.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn has_kind(link: &LinkMessage, kind: InfoKind) -> bool {
    attribute!(link, LinkAttribute::LinkInfo)
        .is_some_and(|infos| infos.contains(&LinkInfo::Kind(kind)))
}

/// The prefixes of an interface, except those with a lifetime: a server on another machine has
/// assigned them.
fn prefixes(interface: u32, addresses: &[AddressMessage]) -> Vec<IpNet> {
    let is_static =
        |message: &&AddressMessage| message.header.flags.contains(AddressHeaderFlags::Permanent);
    let own = addresses
        .iter()
        .filter(|message| message.header.index == interface)
        .filter(is_static)
        .filter_map(address_of);
    own.map(|address| address.trunc())
        .filter(is_choosable)
        .collect()
}

#[cfg(test)]
mod tests {
    use rtnetlink::packet_route::address::AddressAttribute;
    use rtnetlink::packet_route::route::RouteAttribute;

    use super::*;

    const INDEX: u32 = 7;

    fn link(name: &str, kind: InfoKind) -> LinkMessage {
        let mut link = LinkMessage::default();
        link.attributes.push(LinkAttribute::IfName(name.to_owned()));
        link.attributes
            .push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(kind)]));
        link
    }

    fn is_for_containers(name: &str, ports: &[(&str, InfoKind)], routes: &[RouteMessage]) -> bool {
        let mut links = vec![link(name, InfoKind::Bridge)];
        links[0].header.index = INDEX;
        for (name, kind) in ports {
            let mut port = link(name, kind.clone());
            port.attributes.push(LinkAttribute::Controller(INDEX));
            port.attributes.extend(
                name.ends_with("-ns")
                    .then_some(LinkAttribute::LinkNetNsId(0)),
            );
            links.push(port);
        }
        let mut address = AddressMessage::default();
        address.header.index = INDEX;
        address.header.prefix_len = 16;
        address.header.flags = AddressHeaderFlags::Permanent;
        address
            .attributes
            .push(AddressAttribute::Local([172, 17, 0, 1].into()));
        bridges(&links, &[address], routes)
            .iter()
            .any(|bridge| !bridge.containers.is_empty())
    }

    #[test]
    fn bridges_of_engines_are_container_networks() {
        for name in [
            "docker0",
            "br-0123456789ab",
            "podman1",
            "cni-podman0",
            "virbr0",
        ] {
            assert!(is_for_containers(name, &[], &[]), "{name}");
        }
        assert!(is_for_containers(
            "apps",
            &[("veth-ns", InfoKind::Veth)],
            &[]
        ));
    }

    #[test]
    fn bridges_that_may_lead_to_other_machines_are_not_container_networks() {
        let container = ("veth-ns", InfoKind::Veth);
        assert!(
            !is_for_containers("br1", &[("veth0", InfoKind::Veth)], &[]),
            "a patch to another bridge"
        );
        assert!(
            !is_for_containers("br1", &[("vnet0", InfoKind::Tun)], &[]),
            "a firewall in a virtual machine"
        );
        assert!(!is_for_containers("br-lan", &[], &[]));
        assert!(!is_for_containers(
            "br0",
            &[container.clone(), ("eth0", InfoKind::Veth)],
            &[]
        ));
        assert!(!is_for_containers("br0", &[("tap0", InfoKind::Tun)], &[]));
        assert!(!is_for_containers(
            "docker0",
            &[container.clone(), ("bond0", InfoKind::Bond)],
            &[]
        ));
        assert!(!is_for_containers("docker\"", &[], &[]));
        let mut default = RouteMessage::default();
        default.attributes.push(RouteAttribute::Oif(INDEX));
        assert!(!is_for_containers("docker0", &[container], &[default]));
    }
}
