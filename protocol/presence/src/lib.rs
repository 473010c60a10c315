//! Which machines are online, and when the others were last seen. `sightings` collects the facts.
//!
//! In a small network, a node is online if we have a session with it. In a larger one, most
//! sessions exist only on demand, so a node is also online if links lead from us to it, and no
//! member has reported it or the nodes between as gone. A leaf knows that only of its peers. A guest
//! is online if its host is, and says so.

pub mod limits;
mod machines;
pub(crate) mod sightings;

pub use machines::MachineDetails;
pub use machines::MachineView;
pub use sightings::LastSeen;
pub use sightings::Sightings;

use access::AccessQueries;
use component::{PeerState, state};
use directory::Directory;
use membership::MembershipQueries;
use naming::NamingQueries;
use overlay::Peering;
use registry::ZoneGuest;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;
use std::time::{Duration, Instant};
use wire::credential::CLOCK_SKEW_S;
use wire::record::{Content, Key, Sighting};
use wire::{GuestKey, NodeId, Record};
use zeroize::Zeroizing;

/// The state of the other components, as far as presence reads it.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub membership: MembershipQueries<'a>,
    /// The records, and the lighthouses.
    pub directory: &'a Directory,
    /// The peers, and the links of other members.
    pub peering: &'a Peering,
    /// The guests.
    pub naming: NamingQueries<'a>,
    /// The tags of guests, and the revisions that members report.
    pub access: AccessQueries<'a>,
}

/// One action.
pub enum PresenceOutput {
    /// Sign a record of this node and publish it.
    Publish(Box<Content>, Key),
    /// Send a record to a leaf, which would not get it otherwise.
    SendToLeaf(NodeId, Record),
    /// Write the state file at about this time. A crash may lose the change.
    WriteBy(Instant),
}

/// The commands and inputs of presence. Their effects wait in [`Sightings::poll_output`].
pub struct PresenceCommands<'a> {
    sightings: &'a mut Sightings,
    view: View<'a>,
}

#[derive(Clone, Copy)]
pub struct PresenceQueries<'a> {
    sightings: &'a Sightings,
    view: View<'a>,
}

impl Sightings {
    /// The commands and inputs.
    pub fn commands<'a>(&'a mut self, view: View<'a>) -> PresenceCommands<'a> {
        PresenceCommands {
            sightings: self,
            view,
        }
    }

    #[must_use]
    pub fn queries<'a>(&'a self, view: View<'a>) -> PresenceQueries<'a> {
        PresenceQueries {
            sightings: self,
            view,
        }
    }
}

/// Whether a machine is online, and when it last was.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Presence {
    /// `None` for a guest whose host is online, but too old to report its guests, and for most
    /// machines of a large network until `DirectoryCommands::survey` has returned true.
    pub is_online: Option<bool>,
    /// When it was last online, in seconds since 1970; `None` if we do not know of any such time.
    pub last_seen_s: Option<u64>,
    /// The time since then; also `None` if the clock has been set back before it.
    pub age: Option<Duration>,
}

impl PresenceCommands<'_> {
    fn queries(&self) -> PresenceQueries<'_> {
        self.sightings.queries(self.view)
    }

    /// The content of [`state::StateFile::LastSeen`]. Forgets the machines that are no longer in
    /// the network.
    pub fn encode_last_seen(&mut self, now: Instant) -> Zeroizing<Vec<u8>> {
        let members = self.view.membership.members();
        let stored = self.sightings.last_seen.keys();
        let stored = stored.flat_map(|address| members.with_address((*address).into()));
        // No other member can have been online since the last write.
        let linked = self.view.peering.topology().states().map(|(id, _)| id);
        let recent = linked.chain(self.view.peering.peers().keys());
        let recent = recent.filter_map(|id| members.credentials(id));

        let seen_members = stored.chain(recent).chain([members.own()]);
        let seen =
            |(address, presence): (Ipv6Addr, Presence)| Some((address, presence.last_seen_s?));
        let presence = self
            .queries()
            .presence_of(seen_members.map(|it| it.node), now);
        self.sightings.last_seen = presence.into_iter().filter_map(seen).collect();

        let stored = self.sightings.last_seen.iter();
        let stored = stored.map(|(&address, &unix_s)| LastSeen { address, unix_s });
        state::encode(&stored.collect::<Vec<_>>())
    }
}

impl PresenceQueries<'_> {
    /// Those of these members that are known to be offline.
    #[must_use]
    pub fn offline_among(self, members: &BTreeSet<NodeId>, now: Instant) -> BTreeSet<NodeId> {
        if members.is_empty() {
            return BTreeSet::new();
        }
        let presence = self.presence_of(members.iter().copied(), now);
        let is_offline = |node: &NodeId| {
            let claims = self.view.membership.members().credentials(node);
            let known = claims.and_then(|claims| presence.get(&claims.ipv6()));
            known.is_some_and(|it| it.is_online == Some(false))
        };
        members.iter().copied().filter(is_offline).collect()
    }

    /// The presence of these members and of all guests, by their IPv6 mesh addresses.
    #[must_use]
    pub fn presence_of(
        self,
        members: impl Iterator<Item = NodeId>,
        now: Instant,
    ) -> BTreeMap<Ipv6Addr, Presence> {
        let network_s = self.view.membership.clock().network_s(now);
        let own = self.view.membership.members().own_id();
        let mut reported = self.reported_sightings();
        // Our own observations are newer than our records.
        let sightings = &self.sightings;
        let observed = sightings.guests.iter().chain(sightings.absences.values());
        reported.extend(observed.map(|it| (own, *it)));

        let online = self.online_nodes(&reported, now);
        let reports = Reports::new(&reported, network_s);
        let presence = |address: Ipv6Addr, is_online: Option<bool>, reported_s: Option<u64>| {
            let stored_s = self.sightings.last_seen.get(&address).copied();
            let last_seen_s = if is_online == Some(true) {
                Some(network_s)
            } else {
                stored_s.max(reported_s)
            };
            let past_s =
                last_seen_s.filter(|seen_s| *seen_s <= network_s.saturating_add(CLOCK_SKEW_S));
            let age = past_s.map(|seen_s| Duration::from_secs(network_s.saturating_sub(seen_s)));
            Presence {
                is_online,
                last_seen_s,
                age,
            }
        };

        let knows_all = self.view.directory.has_all_soft_state(now);
        let of_member = |node: NodeId| {
            let address = self.view.membership.members().credentials(&node)?.ipv6();
            let is_online = online.contains(&node);
            let is_online = (is_online || knows_all).then_some(is_online);
            let seen_s = reports.nodes.get(&node).copied();
            Some((address, presence(address, is_online, seen_s)))
        };

        let mut all: BTreeMap<_, _> = members.filter_map(of_member).collect();
        for guest in self.view.naming.guests() {
            let host = of_member(guest.host).map_or_else(Presence::default, |(_, it)| it);
            let (is_online, seen_s) = self.guest_presence(&guest, host, &reports);
            let is_online = is_online.filter(|_| knows_all || guest.host == own);
            all.insert(guest.v6, presence(guest.v6, is_online, seen_s));
        }

        all
    }

    fn online_nodes(self, reported: &[(NodeId, Sighting)], now: Instant) -> BTreeSet<NodeId> {
        let peers = self.view.peering.peers();
        let mut online: BTreeSet<NodeId> = peers.connected().map(|peer| peer.node()).collect();
        let needs_links = !online.is_empty() && !self.view.peering.keeps_all(self.view.directory);
        if needs_links && self.view.directory.has_all_soft_state(now) {
            let absent = reported
                .iter()
                .filter_map(|(_, sighting)| self.absent_node(sighting));
            let silent = peers
                .missing()
                .filter(|peer| peer.state(now) == PeerState::Offline);
            let gone: BTreeSet<NodeId> = absent.chain(silent.map(|peer| peer.node())).collect();
            let directory = self.view.directory;
            let has_lighthouses = directory.lighthouses().next().is_some();
            let reports_absences =
                |node: &NodeId| !has_lighthouses || directory.is_lighthouse(node);
            online = self
                .view
                .peering
                .topology()
                .reachable(online, &gone, reports_absences);
        }
        online.insert(self.view.membership.members().own_id());
        online
    }

    /// Whether a guest is online, and when its host last saw it.
    fn guest_presence(
        self,
        guest: &ZoneGuest,
        host: Presence,
        reports: &Reports,
    ) -> (Option<bool>, Option<u64>) {
        let is_host_online = host.is_online == Some(true);
        match reports.guests.get(&(guest.host, guest.key)) {
            Some(None) => (Some(is_host_online), host.last_seen_s),
            Some(seen_s) => (Some(false), *seen_s),
            None => (Some(false), None),
        }
    }
}

/// When members have last seen other machines, in seconds since 1970.
#[derive(Default)]
struct Reports {
    nodes: BTreeMap<NodeId, u64>,
    /// By host and key; `None` if the guest is connected.
    guests: BTreeMap<(NodeId, GuestKey), Option<u64>>,
}

impl Reports {
    /// Ignores times that lie far after `unix_s`, because they would hide all later ones.
    fn new(reported: &[(NodeId, Sighting)], unix_s: u64) -> Self {
        let is_past = |seen_s: u64| seen_s <= unix_s.saturating_add(CLOCK_SKEW_S);
        let mut reports = Self::default();
        for &(reporter, sighting) in reported {
            match sighting {
                Sighting::NodeGone { node, seen_s, .. } if is_past(seen_s) => {
                    let latest_s = reports.nodes.entry(node).or_default();
                    *latest_s = seen_s.max(*latest_s);
                }
                Sighting::GuestGone { key, seen_s } if is_past(seen_s) => {
                    reports.guests.insert((reporter, key), Some(seen_s));
                }
                Sighting::GuestOnline { key } => {
                    reports.guests.insert((reporter, key), None);
                }
                Sighting::NodeGone { .. } | Sighting::GuestGone { .. } => {}
            }
        }
        reports
    }
}
