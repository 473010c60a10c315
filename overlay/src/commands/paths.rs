//! The inputs and queries for this machine's addresses, its paths and streams, and its settings.

use super::{PeeringCommands, PeeringQueries};
use crate::path_mtu;
use crate::sent::{Handshakes, TrafficStats};
use crate::shaping::ShapingParams;
use crate::stream::is_cut_off;
use crate::stream_address::StreamAddress;

use component::{CommandError, Selected};
use nat::Remote;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use wire::record::{Content, Key};
use wire::{Candidate, Kind, NodeId, Record, StreamUrl};

/// The addresses of this machine.
impl PeeringCommands<'_> {
    /// Updates the addresses of this machine's interfaces. Call it whenever they may have changed.
    pub fn handle_candidates(&mut self, candidates: Vec<Candidate>, now: Instant) {
        self.with(
            |parts, context| parts.handle_candidates(candidates, context, now),
            now,
        );
    }

    /// Sets the addresses from which this machine sends to the internet, with our port.
    pub fn handle_sources(&mut self, sources: Vec<Candidate>) {
        self.parts.prober.handle_sources(sources);
    }

    /// Call it when the machine reaches the internet through another interface or address, or an
    /// interface may no longer be used. Paths for which `is_allowed` is false end at once.
    pub fn handle_uplink_change(&mut self, is_allowed: impl Fn(Remote) -> bool, now: Instant) {
        self.with(
            |parts, context| parts.handle_uplink_change(&is_allowed, context.transport, now),
            now,
        );
    }

    /// Handles a report of our address from a STUN server.
    pub fn handle_observation(&mut self, server: SocketAddr, observed: SocketAddr, now: Instant) {
        self.with(
            |parts, context| parts.handle_observation(server, observed, context, now),
            now,
        );
    }

    /// Sets the external addresses that a router forwards to us.
    pub fn handle_port_mapping(&mut self, external: Vec<Candidate>, now: Instant) {
        self.with_prober(
            |prober, context| prober.handle_port_mapping(external, context, now),
            now,
        );
    }

    /// Sets whether IPv6 is switched off on this host. Other nodes then do not use our IPv6 mesh
    /// address.
    pub fn handle_ipv4_only(&mut self, is_ipv4_only: bool, now: Instant) {
        self.with_prober(|prober, _| prober.handle_ipv4_only(is_ipv4_only), now);
        self.publish_ipv4_only();
    }

    /// Tells the leaves of a large network whether IPv6 is off here. They lack our link state when
    /// they answer for our name. A missing record means that it is on.
    pub fn publish_ipv4_only(&mut self) {
        let node = self.view.own();
        let is_ipv4_only = self.parts.reachability().is_ipv4_only;
        let key = Key::only(Kind::Ipv4Only, node);
        let held = self.view.directory.registry().get(&key);
        let is_needed = held.is_some() || self.view.members().is_large();
        if is_needed && held.is_some_and(Record::is_ipv4_only) != is_ipv4_only {
            let content = Content::Ipv4Only { node, is_ipv4_only };
            self.transport.publish(content, key);
        }
    }

    /// Sets the TCP port on which this host accepts datagrams in WebSockets.
    pub fn handle_stream_port(&mut self, port: Option<u16>, now: Instant) {
        self.with_prober(|prober, _| prober.handle_stream_port(port), now);
    }
}

/// The addresses of this machine.
impl PeeringQueries<'_> {
    /// This machine's addresses on the internet, as far as they are known. Behind a NAT, they
    /// belong to its router.
    #[must_use]
    pub fn public_addresses(self, now: Instant) -> Vec<IpAddr> {
        self.parts.reachability().outside(now)
    }

    /// Whether an address is in the same local network as one of this machine's.
    #[must_use]
    pub fn is_neighbour(self, ip: IpAddr) -> bool {
        self.parts.reachability().is_neighbour(ip)
    }
}

/// Packets and paths.
impl PeeringCommands<'_> {
    /// A stream was opened, and `remote` is its other end. If we opened it, starts handshakes with
    /// the peers that may be there.
    pub fn handle_stream_opened(
        &mut self,
        number: u32,
        remote: &StreamAddress,
        dialled: bool,
        now: Instant,
    ) {
        self.with(
            |parts, context| {
                parts
                    .streams
                    .handle_opened(number, remote, dialled, context, now)
            },
            now,
        );
    }

    /// Sets the URLs of the invite with which this node has joined, the most promising first. They
    /// are dialled while it knows no member's URL.
    pub fn handle_invite_urls(&mut self, urls: Vec<StreamUrl>) {
        self.parts.streams.invite_urls = urls;
    }

    /// A stream was closed.
    pub fn handle_stream_closed(&mut self, number: u32, now: Instant) {
        self.with(
            |parts, context| parts.handle_stream_closed(number, context.transport, now),
            now,
        );
    }

    /// The host cannot send this probe unfragmented ([`crate::Io::TransmitWhole`]).
    pub fn handle_refused(&mut self, node: NodeId, token: u64, now: Instant) {
        self.with(
            |_, context| path_mtu::handle_refused(node, token, context.transport, now),
            now,
        );
    }

    /// The host had to fragment packets to this remote although it should not have.
    pub fn handle_too_long(&mut self, remote: Remote, now: Instant) {
        self.with(
            |_, context| path_mtu::handle_too_long(remote, context.transport, now),
            now,
        );
    }

    /// Sends an overlay ping. [`crate::Io::PingDone`] reports the result under the returned
    /// ticket, after `timeout` at the latest.
    ///
    /// # Errors
    /// [`CommandError`].
    pub fn ping(
        &mut self,
        selector: &str,
        timeout: Duration,
        now: Instant,
    ) -> Result<(u64, Selected), CommandError> {
        if self.view.membership.is_revoked() {
            return Err(CommandError::Revoked);
        }
        self.view.membership.must_be_active()?;
        let selected = self.view.membership.select(selector)?;
        if selected.node == self.view.own() {
            return Err(CommandError::Oneself(selected.name));
        }
        self.add_peer(selected.node, now);
        let ticket = self
            .with(
                |parts, context| parts.pings.start(selected.node, timeout, context, now),
                now,
            )
            .ok_or(CommandError::TooManyPings)?;
        Ok((ticket, selected))
    }
}

/// Packets and paths.
impl PeeringQueries<'_> {
    /// The addresses of the members that have this URL, in case its name cannot be resolved.
    #[must_use]
    pub fn addresses_behind(self, url: &StreamUrl) -> Vec<IpAddr> {
        let owners = crate::endpoints::owners_of(url, self.view.directory, self.view.members());
        let peers = owners
            .iter()
            .filter_map(|node| self.transport.peers.get(node));
        let candidates = peers.flat_map(|peer| peer.paths.candidates.targets());
        nat::distinct(
            candidates.map(|candidate| candidate.socket_address().ip()),
            usize::MAX,
        )
    }

    /// Whether peers are missing, and this machine's network may be the reason.
    #[must_use]
    pub fn is_cut_off(self) -> bool {
        let peers = &self.transport.peers;
        peers.missing().next().is_some() && is_cut_off(peers, self.parts.link_states.topology())
    }
}

/// Counters and settings.
impl PeeringCommands<'_> {
    /// Sets whether this node sends no UDP to its peers, and so reaches them only through streams.
    pub fn force_streams(&mut self, is_forced: bool, now: Instant) {
        let transport = &mut self.transport;
        if std::mem::replace(&mut transport.is_stream_forced, is_forced) != is_forced {
            for peer in transport.peers.values_mut() {
                peer.paths.handle_local_change(now);
                peer.paths.handle_upgrade(now);
            }
        }
    }

    /// Applies the settings of shaping, which is off until then. The caller must run a
    /// [`fastpath::Shaper`].
    pub fn handle_shaping(&mut self, params: ShapingParams) {
        self.parts
            .shaping
            .replace(params, &mut self.transport.peers);
    }
}

/// Counters and settings.
impl<'a> PeeringQueries<'a> {
    /// Traffic that this node has sent on its own account, by kind.
    #[must_use]
    pub fn sent(self) -> &'a TrafficStats {
        self.transport.sent()
    }

    /// Number of handshakes that led to a session, including rekeys.
    #[must_use]
    pub fn handshakes(self) -> Handshakes {
        self.parts.sessions.counts
    }
}
