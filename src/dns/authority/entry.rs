//! Finds what a name stands for in the zone, independently of the requested record type.

use hickory_proto::rr::Name;
use node::{Instance, ZoneGuest, ZoneNode, ZoneService};
use platform::host::SHORT_NAMES_LABEL;
use wire::Shard;
use wire::service::Protocol;

use super::{Authority, Offer, ServiceType};
use crate::dns::reverse::Reverse;

/// The label with the host name of a replica (`addons/work/src/names.rs`).
const HOST_LABEL: &str = "hopmesh.host";
/// The label of a replica that serves under this name. If any replica has it, the others are left
/// out.
pub(super) const ENDPOINT_LABEL: &str = "hopmesh.endpoint";

/// The content of the zone at a name.
pub(super) enum Entry<'a> {
    /// The name does not exist, and nor does any name below it (RFC 8020).
    Nothing,
    /// The name has no records, but names below it may exist (an empty non-terminal).
    EmptyNonTerminal,
    /// The apex of a zone.
    Apex,
    Node(&'a ZoneNode),
    /// A guest of a node.
    Guest(&'a ZoneGuest),
    /// A service, or some of its instances: the healthy ones, the nearest first.
    Instances(Vec<&'a Instance>),
    /// The instances of one service type.
    ServiceType(&'a [Offer]),
    /// The instances with one DNS-SD name: a single one, unless names are very long.
    Offers(Vec<&'a Offer>),
    /// The list of service types.
    Kinds,
    /// The domain to browse.
    BrowsingDomain,
    /// A mesh address, with the name of its node.
    Address(&'a wire::Name),
}

impl Authority {
    /// The apex of the zone that contains `name`, and its entry. Returns `None` if we are not
    /// authoritative for it.
    pub(super) fn find(&self, name: &Name) -> Option<(Name, Entry<'_>)> {
        let labels = lower_case(name);
        let labels: Option<Vec<&str>> = labels
            .as_ref()
            .map(|labels| labels.iter().map(String::as_str).collect());
        let apex = self.domain.apex();
        if !ends_in(name, apex) {
            return self.reverse(&labels?, name);
        }
        // No name in our zone contains non-ASCII bytes.
        let entry = labels.map_or(Entry::Nothing, |labels| {
            self.entry(&labels[..labels.len() - apex.iter().len()])
        });
        Some((apex.clone(), entry))
    }

    /// The service that a name depends on, if the zone does not know it.
    pub(in crate::dns) fn unknown(&self, name: &Name) -> Option<wire::Name> {
        if self.zone.known == Shard::WHOLE {
            return None;
        }

        let own = self.relative(name)?;
        let labels: Vec<&str> = own.iter().map(String::as_str).collect();
        let is_node = |label: &str| {
            label
                .parse()
                .is_ok_and(|name| self.zone.nodes.contains_key(&name))
        };

        let service = match labels[..] {
            [] | ["_dns-sd" | "_tcp" | "_udp"] | [.., "_dns-sd", "_udp"] => return None,
            [short, SHORT_NAMES_LABEL] => short,
            [_, .., SHORT_NAMES_LABEL] => return None,
            // `web on nas`. A type that comes from a `type` label belongs to no single service, so
            // only instances known here are listed.
            [offer, _, "_tcp" | "_udp"] => offer.split(' ').next()?,
            [kind, "_tcp" | "_udp"] => kind.strip_prefix('_')?,
            [label, node] if is_node(node) && self.is_guest(label, node) => return None,
            [service, node] if is_node(node) => service,
            [.., parent] => parent,
        };

        service
            .parse()
            .ok()
            .filter(|name: &wire::Name| !self.zone.knows(name))
    }

    /// The name in the zone for which a name in the search domain stands: `nas.home.internal` for
    /// `nas.short-names.home.internal`. Longer names stand for nothing, so the search domain never
    /// captures `example.com`.
    pub(in crate::dns) fn full_name(&self, name: &Name) -> Option<Name> {
        let apex = self.domain.apex();
        let mut labels = name.iter();
        let short = labels.next()?;
        let is_short = labels
            .next()?
            .eq_ignore_ascii_case(SHORT_NAMES_LABEL.as_bytes())
            && labels.len() == apex.iter().len()
            && ends_in(name, apex);
        if is_short {
            apex.prepend_label(short).ok()
        } else {
            None
        }
    }

    /// Whether the local network takes precedence for the first label of a name, as a short name.
    pub(in crate::dns) fn yields_to_local_name(&self, name: &Name) -> bool {
        let first = lower_case(name).and_then(|labels| labels.first()?.parse().ok());
        first.is_some_and(|name| self.zone.is_chosen_by_user(&name))
    }

    /// Whether a name of our zone exists, or may exist in a shard that this node does not hold.
    pub(in crate::dns) fn may_exist(&self, name: &Name) -> bool {
        self.unknown(name).is_some() || !matches!(self.find(name), None | Some((_, Entry::Nothing)))
    }

    /// The labels of a name below the domain, in lower case. Returns `None` for a name that cannot
    /// be in the zone.
    pub(super) fn relative(&self, name: &Name) -> Option<Vec<String>> {
        let apex = self.domain.apex();
        let mut labels = ends_in(name, apex).then(|| lower_case(name))??;
        labels.truncate(labels.len() - apex.iter().len());
        Some(labels)
    }

    fn is_guest(&self, label: &str, node: &str) -> bool {
        let guest = label.parse::<wire::Name>();
        let node = node.parse::<wire::Name>();
        guest.is_ok_and(|guest| {
            node.is_ok_and(|node| self.zone.guest(&guest, Some(&node)).is_some())
        })
    }

    /// The entry for the labels below the domain.
    fn entry(&self, labels: &[&str]) -> Entry<'_> {
        match labels {
            [] => Entry::Apex,
            ["_tcp" | "_udp"] | ["_dns-sd", "_udp"] => Entry::EmptyNonTerminal,
            ["_services", "_dns-sd", "_udp"] => Entry::Kinds,
            ["b" | "lb", "_dns-sd", "_udp"] => Entry::BrowsingDomain,
            [kind, protocol @ ("_tcp" | "_udp")] => self
                .kind(kind, protocol)
                .map_or(Entry::Nothing, Entry::ServiceType),
            [offer, kind, protocol @ ("_tcp" | "_udp")] => self.offers(offer, kind, protocol),
            [_, .., SHORT_NAMES_LABEL] => Entry::Nothing,
            [below @ .., parent] => self.named(below, parent),
        }
    }

    /// The instances of a service type such as `_http._tcp`. Returns `None` if the type does not
    /// exist.
    fn kind(&self, kind: &str, protocol: &str) -> Option<&[Offer]> {
        let protocol = if protocol == "_tcp" {
            Protocol::Tcp
        } else {
            Protocol::Udp
        };
        let kind = ServiceType {
            protocol,
            name: kind.strip_prefix('_')?.to_owned(),
        };
        self.kinds.get(&kind).map(Vec::as_slice)
    }

    fn offers(&self, label: &str, kind: &str, protocol: &str) -> Entry<'_> {
        let offers = self.kind(kind, protocol).unwrap_or_default().iter();
        let offers: Vec<&Offer> = offers
            .filter(|offer| offer.label.eq_ignore_ascii_case(label))
            .collect();
        if offers.is_empty() {
            Entry::Nothing
        } else {
            Entry::Offers(offers)
        }
    }

    /// A node, a service, a guest, or a name below one. A node hides a service of the same name,
    /// and both hide a guest.
    fn named(&self, below: &[&str], parent: &str) -> Entry<'_> {
        let Ok(name) = parent.parse::<wire::Name>() else {
            return Entry::Nothing;
        };
        if let Some(node) = self.zone.node(&name) {
            return match below {
                [] => Entry::Node(node),
                [service] => self.on_node(service, &name),
                _ => Entry::Nothing,
            };
        }
        match (self.zone.services.get(&name), below) {
            (None, []) => self.guest(&name),
            (None, _) => Entry::Nothing,
            (Some(service), []) => Entry::Instances(serving(service)),
            (Some(service), [hosts @ .., nearest]) => below_service(service, hosts, nearest),
        }
    }

    /// The name of a replica follows it from a silent machine to the next one.
    fn guest(&self, name: &wire::Name) -> Entry<'_> {
        let Some(first) = self.zone.guest(name, None) else {
            return Entry::Nothing;
        };
        if !policy::is_replica(name) || !self.zone.silent_hosts.contains(&first.host) {
            return Entry::Guest(first);
        }
        // The successor must have an instance, because any member can give a guest such a name.
        let set = name
            .as_str()
            .rsplit_once('-')
            .and_then(|(set, _)| set.parse().ok());
        let service = set.and_then(|set| self.zone.services.get(&set));
        let mut healthy = service.into_iter().flat_map(ZoneService::healthy);
        let successor = healthy.find(|instance| instance.guest() == Some(name.as_str()));
        let guest = successor.and_then(|instance| self.zone.guest(name, Some(&instance.node_name)));
        guest.map_or(Entry::EmptyNonTerminal, Entry::Guest)
    }

    /// `<service>.<node>` and `<guest>.<node>`: exists if that node publishes the service or hosts
    /// the guest.
    fn on_node(&self, label: &str, node: &wire::Name) -> Entry<'_> {
        let Ok(name) = label.parse::<wire::Name>() else {
            return Entry::Nothing;
        };
        let service = self.zone.services.get(&name);
        let on_node = service.and_then(|service| selected(service, |i| i.node_name == *node));
        let guest = || self.zone.guest(&name, Some(node)).map(Entry::Guest);
        on_node.or_else(guest).unwrap_or(Entry::Nothing)
    }

    /// Looks up a reverse name in our ranges. Returns `None` for any other name.
    fn reverse(&self, labels: &[&str], name: &Name) -> Option<(Name, Entry<'_>)> {
        let Reverse { prefix, has_more } = Reverse::parse(labels)?;
        let bits = prefix.prefix_len();
        let apex_bits = self.domain.reverse_bits(prefix.addr().is_ipv6());
        if bits < apex_bits || !self.domain.contains(prefix.addr()) {
            return None;
        }
        let bits_per_label = if prefix.addr().is_ipv6() { 4 } else { 8 };
        let apex_labels = usize::from(apex_bits / bits_per_label) + 2;
        let apex = Name::from_labels(name.iter().skip(labels.len() - apex_labels)).ok()?;
        let entry = match self.zone.name_within(prefix.addr()..=prefix.broadcast()) {
            _ if has_more => Entry::Nothing,
            _ if bits == apex_bits => Entry::Apex,
            None => Entry::Nothing,
            Some(node) if bits == prefix.max_prefix_len() => Entry::Address(node),
            Some(_) => Entry::EmptyNonTerminal,
        };
        Some((apex, entry))
    }
}

/// The healthy instances. The name of a set may lead to only some of its replicas.
fn serving(service: &ZoneService) -> Vec<&Instance> {
    let has = |instance: &Instance, label: &str| instance.labels.contains_key(label);
    let is_selective = service
        .healthy()
        .any(|instance| has(instance, ENDPOINT_LABEL));
    let is_left_out =
        |instance: &Instance| has(instance, HOST_LABEL) && !has(instance, ENDPOINT_LABEL);
    service
        .healthy()
        .filter(|instance| !(is_selective && is_left_out(instance)))
        .collect()
}

/// A name below a service: its instance on a node (`laptop.web`) or those of a version (`v2.web`).
/// Any other host name stands for the service itself, so that a service can host several sites by
/// name. This is the wildcard of RFC 4592, limited to host names.
fn below_service<'a>(service: &'a ZoneService, hosts: &[&str], nearest: &str) -> Entry<'a> {
    let is_host = |label: &str| label.parse::<wire::Name>().is_ok();
    if !hosts.iter().all(|label| is_host(label)) {
        return Entry::Nothing;
    }

    // The version of a replica is its ordinal, and a missing replica must not resolve to another
    // one.
    let has_replicas = service
        .instances
        .iter()
        .any(|instance| instance.guest().is_some());
    if nearest.parse::<u32>().is_ok() && has_replicas {
        let is_requested = |instance: &Instance| {
            instance
                .version
                .as_ref()
                .is_some_and(|it| it.as_str() == nearest)
        };
        return selected(service, is_requested).unwrap_or(Entry::Nothing);
    }

    let is_on_node = |instance: &Instance| instance.node_name.as_str() == nearest;
    let has_version = |instance: &Instance| version_label(instance).as_deref() == Some(nearest);
    let has_host_name = |instance: &Instance| host_name(instance) == Some(nearest);
    let named = selected(service, is_on_node)
        .or_else(|| selected(service, has_version))
        .or_else(|| selected(service, has_host_name));
    if let Some(entry) = named {
        return entry;
    }

    // A query for a version that does not exist must not return another version.
    let is_version = nearest
        .strip_prefix('v')
        .is_some_and(|v| v.starts_with(|c: char| c.is_ascii_digit()));
    let is_replica = has_replicas && nearest.parse().is_ok_and(|name| policy::is_replica(&name));
    if is_host(nearest) && !is_version && !is_replica {
        Entry::Instances(serving(service))
    } else {
        Entry::Nothing
    }
}

/// The healthy ones of the selected instances. Returns `None` if none is selected.
fn selected(service: &ZoneService, is_chosen: impl Fn(&Instance) -> bool) -> Option<Entry<'_>> {
    let chosen: Vec<&Instance> = service
        .instances
        .iter()
        .filter(|instance| is_chosen(instance))
        .collect();
    if chosen.is_empty() {
        return None;
    }
    Some(Entry::Instances(
        chosen
            .into_iter()
            .filter(|instance| instance.is_healthy)
            .collect(),
    ))
}

/// The host name of a replica, or else the name of its guest.
pub(super) fn host_name(instance: &Instance) -> Option<&str> {
    instance
        .labels
        .get(HOST_LABEL)
        .map(String::as_str)
        .or(instance.guest())
}

/// A version as a label: `v` and the version, with hyphens for dots and without trailing hyphens.
pub(super) fn version_label(instance: &Instance) -> Option<String> {
    let version = instance.version.as_ref()?.as_str().replace('.', "-");
    Some(format!("v{}", version.trim_end_matches('-')))
}

/// The labels in lower case. Returns `None` if there are non-ASCII bytes.
fn lower_case(name: &Name) -> Option<Vec<String>> {
    let lower = |label: &[u8]| {
        let text = std::str::from_utf8(label)
            .ok()
            .filter(|text| text.is_ascii())?;
        Some(text.to_ascii_lowercase())
    };
    name.iter().map(lower).collect()
}

/// Whether a name is `parent` or below it.
fn ends_in(name: &Name, parent: &Name) -> bool {
    let mut labels = name.iter().rev();
    let mut parent = parent.iter().rev();
    parent.all(|label| {
        labels
            .next()
            .is_some_and(|own| own.eq_ignore_ascii_case(label))
    })
}
