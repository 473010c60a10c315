//! Diagnosis for the user: how a peer is reached, which NATs and firewalls are in between, and why
//! a path is not direct.
//!
//! This module only reads. It must never change a Node or make decisions, and it must report
//! unknown facts as unknown: a wrong diagnosis costs the user a night.

pub(crate) mod advice;

use super::PeerView;
use crate::calls::meetings::LastMeeting;
use crate::commands::PeeringQueries;
use crate::endpoints;
use crate::limits::STREAM_PORT;
use crate::peer::Peer;
use crate::shaping::{ShapingState, ShapingView};
use advice::{Side, Situation, advise, reason};
use component::{ConnectState, PeerState};
use nat::{Diversion, PunchResult, Remote, StreamChoice};
use problem::{PathAdvice, PathReason};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::address::is_internet;
use wire::{Candidate, Dependence, Name, NatProfile, NodeId};

/// How packets travel to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum PathView {
    /// Directly to the peer.
    Direct {
        /// The peer's address.
        remote: Remote,
    },
    /// Through hops.
    Via {
        /// All hops, in the order in which packets pass them.
        hops: Vec<(NodeId, Name)>,
        /// Whether there is a session over this circuit.
        is_established: bool,
    },
    /// There is no path.
    #[default]
    None,
}

/// Whether a protocol reaches other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reach {
    /// Not known yet.
    #[default]
    Unknown,
    /// It reaches them.
    Works,
    /// It was tried and failed.
    Blocked,
}

/// The NAT, addresses and connectivity of this node, as far as the Node knows them.
#[derive(Debug, Clone, Default)]
pub struct Netcheck {
    /// The NAT or firewall in front of us.
    pub profile: NatProfile,
    /// The addresses that other nodes see us at.
    pub observed: Vec<Observed>,
    /// Public addresses of ours that enough observers agree on.
    pub reflexive: Vec<Candidate>,
    /// Addresses that we advertise.
    pub candidates: Vec<Candidate>,
    /// Whether UDP reaches other nodes.
    pub udp: Reach,
    /// Whether TCP reaches other nodes.
    pub tcp: Reach,
    /// IPv6 beyond our own network.
    pub ipv6: Ipv6View,
    /// The anchors that we are connected to.
    pub anchors: Vec<AnchorView>,
    /// Whether we are an anchor.
    pub is_anchor: bool,
    /// The lighthouses of a large network, possibly including this node, ordered by name.
    pub lighthouses: BTreeSet<Name>,
    /// Beacons received from members on the local network; `None` if this node does not listen for
    /// them.
    pub beacons: Option<u64>,
    /// Interval of the keepalives; `None` until the lifetime of NAT mappings is known.
    pub keepalive: Option<Duration>,
    /// The members that accept streams with TLS on port 443, including ourselves.
    pub web_members: Vec<Name>,
    /// An address that is routed on the internet, of an interface or from the configuration.
    pub public_ipv4: Option<IpAddr>,
    /// The connected peers that are no neighbours, each with the remote of its first hop. Those
    /// without a relay come first, and anchors among them.
    pub distant_peers: Vec<(Name, Remote)>,
    /// One of these peers that has no NAT, and that a dial-back has reached.
    pub open_peer: Option<Name>,
    /// Whether any peer is connected.
    pub has_peer: bool,
    /// Whether the path to any peer leads through a relay.
    pub has_relayed_peer: bool,
    /// The peers that do not answer, if no other is connected.
    pub silent_peers: Vec<Name>,
    /// Whether this machine is a server, for which that is normal.
    pub waits_for_others: bool,
    /// Whether the others depend on dialling us: we are an admin, none of them has a DNS name, and
    /// no connected one has a public address.
    pub is_entrance: bool,
    /// Whether the machine has lost an address since a peer last answered.
    pub has_moved: bool,
}

/// Our address as seen by another node or server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// The address that it saw.
    pub address: SocketAddr,
    /// Name of the node or server.
    pub by: String,
}

/// IPv6 beyond our own network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Ipv6View {
    /// Whether we have a global address.
    pub has_address: bool,
    /// Whether it reaches other nodes.
    pub reach: Reach,
}

/// An anchor that we are connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnchorView {
    pub node: NodeId,
    pub name: Name,
    /// The address at which we reach it.
    pub remote: Remote,
    /// Round trip to it.
    pub round_trip: Option<Duration>,
}

/// State of the port mapping on the router. Only the daemon knows it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum PortMappingView {
    /// Not known.
    #[default]
    Unknown,
    /// Port mapping is disabled.
    Off,
    /// Waiting for routers to answer.
    Asking,
    /// A router forwards a port to us.
    Mapped {
        /// Protocol of the mapping: `UPnP`, `PCP` or `NAT-PMP`.
        protocol: &'static str,
        /// Address and port on the router.
        external: SocketAddr,
    },
    /// No router has mapped a port.
    Failed {
        /// The reason, as text.
        why: String,
        /// Whether the router has answered that it has no public address.
        lacks_address: bool,
    },
}

/// State of the DHT. Only the daemon knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DhtView {
    /// Whether the DHT is enabled.
    pub is_enabled: bool,
    /// Number of known DHT nodes.
    pub nodes: u32,
    /// Whether the DHT has answered.
    pub is_bootstrapped: bool,
    /// Whether it has had time to answer, and does not.
    pub is_silent: bool,
    /// Time since we last published our address record.
    pub last_published: Option<Duration>,
}

/// Explains how a peer is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Why {
    pub node: NodeId,
    pub name: Name,
    /// The NAT or firewall in front of us.
    pub ours: NatProfile,
    /// The NAT or firewall in front of the peer; `None` until the peer has reported it.
    pub theirs: Option<NatProfile>,
    /// The current path.
    pub path: PathView,
    /// Round trip of that path.
    pub round_trip: Option<Duration>,
    /// Probes of that path that were not answered, per thousand.
    pub loss_per_mille: Option<u16>,
    /// MTU of that path, in bytes.
    pub mtu: Option<u16>,
    /// The choice of that path, and the shaping of the packets on it.
    pub shaping: ShapingView,
    /// Attempts to reach the peer directly, latest first.
    pub attempts: Vec<WhyAttempt>,
    /// Time until the next attempt.
    pub next_try: Option<Duration>,
    /// Why the path is as it is.
    pub reason: PathReason,
    /// Ways to get a direct path. Each is sufficient.
    pub advice: Vec<PathAdvice>,
}

/// An attempt to reach a peer directly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WhyAttempt {
    /// The method, as text.
    pub strategy: String,
    /// Number of datagrams sent.
    pub probes: u32,
    /// How long it took, or has taken so far.
    pub took: Duration,
    /// The result, as text.
    pub result: String,
    /// Time since it began.
    pub ago: Duration,
}

impl PeeringQueries<'_> {
    /// How packets travel to a peer.
    pub(crate) fn path_of(self, peer: &Peer) -> PathView {
        let primary = if peer.is_connected() {
            peer.paths.data_path()
        } else {
            None
        };
        let named = |node: NodeId| (node, self.view.membership.name_of(&node));
        match primary.or(peer.paths.circuit()) {
            Some(Remote::Circuit(label)) => {
                let hops = self.transport.circuits.hops_of(label);
                PathView::Via {
                    hops: hops.into_iter().map(named).collect(),
                    is_established: primary.is_some(),
                }
            }
            Some(remote @ (Remote::Udp { .. } | Remote::Stream(_))) => PathView::Direct { remote },
            None => PathView::None,
        }
    }

    /// Returns the current state of our NAT, addresses and connectivity.
    #[must_use]
    pub fn netcheck(self, now: Instant) -> Netcheck {
        let reachability = self.parts.reachability();
        let peers = &self.transport.peers;
        let connected = peers.values().filter(|peer| peer.is_connected());
        let remotes: Vec<Remote> = connected.filter_map(|peer| peer.paths.primary()).collect();
        let mut addresses = remotes
            .iter()
            .filter_map(|remote| remote.address())
            .peekable();
        let has_stream = remotes
            .iter()
            .any(|remote| matches!(remote, Remote::Stream(_)));

        let works = |is_so: bool| if is_so { Reach::Works } else { Reach::Unknown };
        let observed = |(node, address): (&NodeId, &SocketAddr)| Observed {
            address: *address,
            by: self.view.membership.name_of(node).to_string(),
        };
        let anchor = |node: NodeId| {
            let round_trip = peers.get(&node)?.paths.round_trip();
            Some(AnchorView {
                node,
                name: self.view.membership.name_of(&node),
                remote: peers.direct_remote(&node)?,
                round_trip,
            })
        };

        Netcheck {
            profile: reachability.profile,
            observed: reachability.observed_by.iter().map(observed).collect(),
            reflexive: reachability.seen.reflexive(now),
            candidates: reachability.advertised.to_vec(),
            udp: match addresses.peek() {
                Some(_) => Reach::Works,
                // TCP is tried only after UDP has failed for a while.
                None if has_stream => Reach::Blocked,
                None => Reach::Unknown,
            },
            tcp: works(has_stream),
            ipv6: Ipv6View {
                has_address: reachability.advertised.iter().any(is_global_ipv6),
                reach: works(
                    addresses
                        .filter_map(Candidate::new)
                        .any(|remote| is_global_ipv6(&remote)),
                ),
            },
            anchors: peers
                .anchors(self.parts.link_states.topology())
                .into_iter()
                .filter_map(anchor)
                .collect(),
            is_anchor: reachability.is_anchor,
            lighthouses: self
                .view
                .directory
                .lighthouses()
                .map(|node| self.view.membership.name_of(&node))
                .collect(),
            beacons: self.parts.discovery.beacons_received(),
            keepalive: self.parts.roster.idle_interval(),
            web_members: self.web_members(),
            public_ipv4: reachability.public_ipv4(),
            distant_peers: self.distant_peers(),
            open_peer: self.open_peer(),
            has_peer: !remotes.is_empty(),
            has_relayed_peer: remotes.iter().any(|it| matches!(it, Remote::Circuit(_))),
            silent_peers: self.silent_peers(now),
            waits_for_others: self.waits_for_others(),
            is_entrance: self.is_entrance(),
            has_moved: reachability.has_moved(),
        }
    }

    fn distant_peers(self) -> Vec<(Name, Remote)> {
        let transport = &self.transport;
        let reachability = self.parts.reachability();
        let first_hop = |peer: &Peer| match peer.paths.primary()? {
            Remote::Circuit(label) => {
                let (hop, _) = transport.circuits.first_hop(label)?;
                transport.peers.direct_remote(&hop)
            }
            direct @ (Remote::Udp { .. } | Remote::Stream(_)) => Some(direct),
        };
        let is_neighbour = |address: SocketAddr| reachability.is_neighbour(address.ip());

        let connected = transport.peers.connected();
        let mut distant: Vec<(NodeId, Remote)> = connected
            .filter_map(|peer| Some((peer.node, first_hop(peer)?)))
            .filter(|(_, remote)| !remote.address().is_some_and(is_neighbour))
            .collect();
        let topology = self.parts.link_states.topology();
        let is_relayed = |node: &NodeId| transport.peers.direct_remote(node).is_none();
        distant.sort_by_key(|(node, _)| (is_relayed(node), !topology.is_anchor(node)));
        let named = |(node, remote)| (self.view.membership.name_of(&node), remote);
        distant.into_iter().map(named).collect()
    }

    fn open_peer(self) -> Option<Name> {
        let topology = self.parts.link_states.topology();
        let peers = &self.transport.peers;
        let is_open = |peer: &&Peer| {
            let address = peers.direct_remote(&peer.node).and_then(|it| it.address());
            let profile = topology.state(&peer.node).map(|state| state.profile);
            address.is_some_and(|address| is_internet(address.ip()))
                && profile.is_some_and(|it| {
                    !it.translates && it.filtering == Dependence::AddressDependent
                })
        };
        let peer = peers.connected().find(is_open)?;
        Some(self.view.membership.name_of(&peer.node))
    }

    fn is_entrance(self) -> bool {
        let has_public_address = |peer: &Peer| {
            let targets = peer.paths.candidates.targets();
            targets.iter().any(Candidate::is_public_ipv4)
        };
        self.view.members().own().roles.admin
            && self.endpoints().next().is_none()
            && !self.transport.peers.connected().any(has_public_address)
    }

    /// The peers that do not answer, if no other is connected.
    pub(super) fn silent_peers(self, now: Instant) -> Vec<Name> {
        let peers = &self.transport.peers;
        if peers.connected().next().is_some() {
            return vec![];
        }
        let silent = peers
            .values()
            .filter(|it| it.state(now) == PeerState::Offline);
        let names: BTreeSet<Name> = silent
            .map(|it| self.view.membership.name_of(&it.node))
            .collect();
        names.into_iter().collect()
    }

    /// Whether this machine is a server that has stayed in its place. If nobody answers, the others
    /// are then probably asleep or away.
    pub(super) fn waits_for_others(self) -> bool {
        let reachability = self.parts.reachability();
        let is_server = self.is_entrance()
            || self.has_endpoints()
            || reachability.may_be_dialled()
            || !reachability.mapped.is_empty()
            || self.view.routing.has_services();
        is_server && !reachability.has_moved()
    }

    /// The invited members that have a URL on port 443, or listen there and are known to speak TLS.
    fn web_members(self) -> Vec<Name> {
        let mut nodes = BTreeSet::new();
        if self.parts.reachability().stream_port == Some(STREAM_PORT) {
            nodes.insert(self.view.own());
        }
        for (node, url) in endpoints::urls(self.view.directory, self.view.members()) {
            nodes.extend((url.server().port == STREAM_PORT).then_some(node));
        }

        for (node, state) in self.parts.link_states.topology().states() {
            nodes.extend((state.stream_port == Some(STREAM_PORT)).then_some(*node));
        }

        nodes.retain(|node| {
            self.view
                .members()
                .chain(node)
                .is_some_and(|chain| !chain.claims().roles.is_public())
        });
        nodes
            .iter()
            .map(|node| self.view.membership.name_of(node))
            .collect()
    }

    /// Explains how a node is reached. `None` for ourselves and for nodes that have never been
    /// members.
    #[must_use]
    pub fn why(self, node: &NodeId, now: Instant) -> Option<Why> {
        let view = self.peer(node, now)?;
        let peer = self.transport.peers.get(node);
        let targets = peer
            .map(|peer| peer.paths.candidates.targets())
            .unwrap_or_default();

        // Collect the facts about both sides, from which the reason and the advice follow.
        let netcheck = self.netcheck(now);
        let topology = self.parts.link_states.topology();
        // The records of a missing peer may describe the place that it has left.
        let meeting = peer.and_then(|peer| peer.meeting(now));
        let addresses = meeting.map_or(&targets, |it| &it.theirs.candidates);
        let recorded = || Some(topology.state(node)?.profile);
        let theirs = Side {
            profile: meeting.map(|it| it.theirs.profile).or_else(recorded),
            has_ipv6: addresses.iter().any(is_global_ipv6),
            ..Side::default()
        };
        let situation = Situation {
            peer: &view.name,
            path: &view.path,
            state: view.state,
            ours: Side {
                profile: Some(netcheck.profile),
                udp: netcheck.udp,
                has_ipv6: netcheck.ipv6.has_address,
                has_port_mapping: !self.parts.reachability().mapped.is_empty(),
            },
            theirs,
            has_anchor: netcheck.is_anchor || !netcheck.anchors.is_empty(),
            has_web_port: !netcheck.web_members.is_empty(),
            addresses: targets.len(),
            is_called: meeting.is_none() && self.parts.calls.has_called(node),
        };

        // List what we have tried, and when we try again.
        let (mut attempts, next_handshake) =
            peer.map_or((vec![], None), |peer| handshakes(peer, targets.len(), now));
        attempts.extend(meeting.map(|meeting| call_attempt(meeting, now)));
        let escalation = peer.map(|peer| &peer.punching.escalation);
        attempts.extend(
            escalation
                .into_iter()
                .flat_map(|escalation| punch_attempts(escalation, now)),
        );

        let is_relayed =
            matches!(view.path, PathView::Via { .. }) && view.shaping.diversion.is_none();
        let next_punch = if is_relayed {
            escalation.and_then(nat::Escalation::next_try)
        } else {
            None
        };
        let next_try = if view.state == PeerState::Revoked {
            None
        } else {
            next_handshake.or(next_punch.map(|at| at.saturating_duration_since(now)))
        };

        // Incompatible revisions and a deliberate choice of path explain more than the NATs do.
        let (reason, advice) = match peer.and_then(|peer| self.revision_mismatch(peer, now)) {
            Some(problem) => {
                let upgrade = PathAdvice::Upgrade {
                    problem: problem.clone(),
                };
                (PathReason::Incompatible { problem }, vec![upgrade])
            }
            None => match choice_reason(&view.shaping).or_else(|| self.preference_reason(&view)) {
                Some(reason) => (reason, vec![]),
                None => (reason(&situation), advise(&situation)),
            },
        };

        Some(Why {
            ours: netcheck.profile,
            theirs: theirs.profile,
            attempts,
            next_try,
            reason,
            advice,
            round_trip: view.round_trip,
            loss_per_mille: view.loss_per_mille,
            mtu: view.mtu,
            shaping: view.shaping,
            path: view.path,
            name: view.name,
            node: view.node,
        })
    }

    /// The setting or the trial that explains the primary path, if one does.
    fn preference_reason(self, view: &PeerView) -> Option<PathReason> {
        let paths = &self.transport.peers.get(&view.node)?.paths;
        let peer = view.name.to_string();
        if self.transport.is_stream_forced && paths.primary().is_some() {
            return Some(PathReason::StreamForcedHere);
        }
        if let Some(choice) = paths.stream_choice() {
            return Some(match choice {
                StreamChoice::Faster(udp_rate) => PathReason::UdpThrottled {
                    udp_kbit_per_s: udp_rate * 8 / 1000,
                },
                StreamChoice::FasterForPeer => PathReason::UdpThrottledFromPeer { peer },
                StreamChoice::ForcedByPeer => PathReason::StreamForcedThere { peer },
            });
        }
        if paths.is_on_backup() {
            return Some(PathReason::BackupUplink);
        }

        // A metered link does not explain a relayed or a missing path.
        let is_over_udp = paths.primary().is_some_and(|it| it.address().is_some());
        if !is_over_udp && view.state != PeerState::Idle {
            return None;
        }
        let directory = self.view.directory;
        if directory.is_metered(&self.view.own()) {
            return Some(PathReason::MeteredHere);
        }
        directory
            .is_metered(&view.node)
            .then_some(PathReason::MeteredThere { peer })
    }
}

/// Why packets do not simply use the primary path, if they do not.
fn choice_reason(shaping: &ShapingView) -> Option<PathReason> {
    Some(match (shaping.diversion, shaping.state) {
        (Some(Diversion::Loss(per_mille)), _) => PathReason::DetourForLoss {
            percent: per_mille.div_ceil(10).into(),
        },
        (Some(Diversion::Delay(round_trip)), _) => PathReason::DetourForDelay {
            round_trip_ms: round_trip.as_millis() as u64,
        },
        (Some(Diversion::Stall), _) => PathReason::DetourForStall,
        (None, ShapingState::On(count @ 2..)) => PathReason::CombinedUplinks { count },
        (None, _) => return None,
    })
}

/// All initiations since the session was lost, as one attempt; and the time until the next one.
fn handshakes(peer: &Peer, addresses: usize, now: Instant) -> (Vec<WhyAttempt>, Option<Duration>) {
    let ConnectState::Handshaking {
        attempts,
        since,
        next,
    } = peer.connect_state
    else {
        return (vec![], None);
    };

    let took = now.saturating_duration_since(since);
    let addresses = u32::try_from(addresses).unwrap_or(u32::MAX);
    let attempt = WhyAttempt {
        strategy: "handshake with every known address".to_owned(),
        probes: attempts.saturating_mul(addresses),
        took,
        result: "no answer yet".to_owned(),
        ago: took,
    };

    let attempts = if attempt.probes > 0 {
        vec![attempt]
    } else {
        vec![]
    };
    (attempts, Some(next.saturating_duration_since(now)))
}

/// The hole punch after a call through the DHT.
fn call_attempt(meeting: &LastMeeting, now: Instant) -> WhyAttempt {
    let punch = meeting.search.unwrap_or(nat::Strategy::Plain);
    WhyAttempt {
        strategy: format!("call through the DHT, then {punch}"),
        probes: meeting.knocks,
        took: meeting.lasted,
        result: "only the call got through".to_owned(),
        ago: now.saturating_duration_since(meeting.began),
    }
}

/// Attempts at hole punching, latest first.
fn punch_attempts(
    escalation: &nat::Escalation,
    now: Instant,
) -> impl Iterator<Item = WhyAttempt> + '_ {
    escalation.history().rev().map(move |attempt| WhyAttempt {
        strategy: attempt.strategy.to_string(),
        probes: attempt.probes,
        took: attempt.lasted,
        result: match attempt.result {
            PunchResult::Won { address, .. } => format!("answered at {address}"),
            PunchResult::Failed => "no answer".to_owned(),
        },
        ago: now.saturating_duration_since(attempt.begun),
    })
}

fn is_global_ipv6(candidate: &Candidate) -> bool {
    let ip = candidate.socket_address().ip();
    ip.is_ipv6() && is_internet(ip)
}
