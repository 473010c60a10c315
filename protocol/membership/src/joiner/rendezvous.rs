//! The joiner's use of the DHT: it calls the issuer ([`call`]), and enrols on the path that
//! the meeting opens. If the issuer does not answer, a member that stands in for it may.
//!
//! A public link also leads to other admins and members than its issuer. Its joiners therefore
//! announce themselves as well (BEP 5), and look up those entry nodes.

use super::{JoinError, JoinOutput};
use crate::limits::{
    MEETING_INTERVAL, RENDEZVOUS_TIMEOUT, RENDEZVOUS_TIMEOUT_EXPIRED, STAND_IN_AFTER,
};
use call::limits::CALL_SURVEY_TIME;
use call::{
    CallOutput, Caller, Meeting, MeetingParams, PUNCH_FIRST, Polled, Slot, Writer, own_side,
    side_of,
};
use dht::session::{Event as DhtEvent, Request as DhtRequest};
use keys::{Identity, Random};
use nat::{Observations, Observer, Remote, Side, SocketId, stun};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wire::rendezvous::{day, days};
use wire::{Candidate, Invite, NodeId, open};

/// Information about the joiner's machine.
#[derive(Debug, Clone)]
pub struct RendezvousParams {
    /// The machine's own addresses, starting with those from which it sends.
    pub local: Vec<Candidate>,
    /// The wall clock, in seconds since 1970.
    pub unix_s: u64,
}

/// How far a joiner has got through the DHT.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RendezvousStep {
    /// No DHT node has answered yet.
    Entering,
    /// It waits for the answer to its call.
    Calling,
    /// It has an answer, and probes the addresses in it.
    Punching,
    /// One side searches for the other's port.
    Searching,
}

pub(super) struct Rendezvous {
    params: RendezvousParams,
    /// The invite as it was issued. A joiner with a link changes its issuer.
    invite: Invite,
    began: Instant,
    seen: Observations,
    polled: Polled,
    /// `None` until the DHT answers.
    caller: Option<Caller>,
    /// The node that has answered, and our meeting with it.
    meeting: Option<(NodeId, Meeting)>,
    /// Why the latest meeting has failed.
    pub(super) failure: Option<JoinError>,
    /// With a public link: when to announce us and look for entry nodes again.
    next_announcement: Option<Instant>,
    outputs: Vec<JoinOutput>,
}

impl Rendezvous {
    pub(super) fn new(invite: &Invite, params: RendezvousParams, now: Instant) -> Self {
        Self {
            params,
            invite: invite.clone(),
            began: now,
            seen: Observations::default(),
            polled: Polled::default(),
            caller: None,
            meeting: None,
            failure: None,
            next_announcement: None,
            outputs: vec![],
        }
    }

    pub(super) fn step(&self) -> RendezvousStep {
        match (&self.caller, &self.meeting) {
            (None, _) => RendezvousStep::Entering,
            (Some(_), None) => RendezvousStep::Calling,
            (_, Some((_, meeting))) if meeting.search().is_none() => RendezvousStep::Punching,
            (_, Some(_)) => RendezvousStep::Searching,
        }
    }

    /// How long to try in all, while no meeting has failed.
    pub(super) fn time_limit(&self) -> Duration {
        if self.meeting.is_none() && self.params.unix_s > self.invite.expires_s {
            RENDEZVOUS_TIMEOUT_EXPIRED
        } else {
            RENDEZVOUS_TIMEOUT
        }
    }

    /// The paths that the meeting has opened.
    pub(super) fn paths(&self) -> &[Remote] {
        self.meeting.as_ref().map_or(&[], |(_, it)| it.paths())
    }

    pub(super) fn handle_dht(
        &mut self,
        event: DhtEvent,
        identity: &Identity,
        random: &mut Random,
        now: Instant,
    ) {
        match event {
            DhtEvent::State(state) if state.is_entered && self.caller.is_none() => {
                self.call(now);
                let is_link = self.invite.id == open::LINK_ID;
                self.next_announcement = is_link.then_some(now + CALL_SURVEY_TIME);
            }
            DhtEvent::Observed { node, address } => {
                let observer = Observer::Server(node.into());
                self.seen
                    .insert(observer, node.into(), SocketId::MAIN, address.into(), now);
            }
            DhtEvent::Value { seed, bytes } => {
                self.handle_value(seed, &bytes, identity, random, now)
            }
            DhtEvent::Confirmed { tag, ip } => {
                if let Some((_, meeting)) = &mut self.meeting {
                    meeting.handle_confirmed(tag, ip.into(), now);
                }
            }
            DhtEvent::State(_)
            | DhtEvent::Put { .. }
            | DhtEvent::Got { .. }
            | DhtEvent::Peers(_) => {}
        }
    }

    fn call(&mut self, now: Instant) {
        let Invite {
            issuer,
            secret,
            network,
            ..
        } = &self.invite;
        let key = wire::call::key(&secret[..]);
        self.caller = Some(Caller::new(*issuer, key, network, self.unix_s(now), now));
    }

    fn handle_value(
        &mut self,
        slot: Slot,
        value: &[u8],
        identity: &Identity,
        random: &mut Random,
        now: Instant,
    ) {
        let mut writer = self.writer(identity, random, now);
        let caller = self.caller.as_mut();
        let Some(answer) = caller.and_then(|it| it.handle_value(&slot, value, &mut writer, now))
        else {
            return;
        };

        let (ours, theirs) = (self.side(now), side_of(&answer));
        match &self.meeting {
            Some((node, meeting)) if *node == answer.node && meeting.is_between(&ours, &theirs) => {
            }
            // Any member can claim to stand in, so none may displace another node.
            Some((node, _)) if ![*node, self.invite.issuer].contains(&answer.node) => return,
            Some(_) | None => {
                self.end_meeting();
                let params = MeetingParams {
                    ours,
                    theirs,
                    transaction: random.bytes(),
                    seed: random.u64(),
                };
                self.meeting = Some((answer.node, Meeting::new(params, now)));
            }
        }
        if let Some((_, meeting)) = &mut self.meeting {
            meeting.handle_message(slot, &answer, now);
        }
    }

    /// Handles a datagram that may belong to the meeting. Returns whether it has opened a path.
    pub(super) fn handle_datagram(&mut self, bytes: &[u8], remote: Remote, now: Instant) -> bool {
        let (Some((_, meeting)), Remote::Udp { socket, address }) = (&mut self.meeting, remote)
        else {
            return false;
        };
        if stun::is_request(bytes) {
            meeting.handle_knock(socket, address, now);
        }
        meeting.handle_response(bytes, remote)
    }

    /// Returns the actions that are due, and the time of the next ones.
    pub(super) fn poll(
        &mut self,
        identity: &Identity,
        random: &mut Random,
        now: Instant,
    ) -> (Vec<JoinOutput>, Option<Instant>) {
        if let Some((_, meeting)) = self.meeting.as_ref().filter(|(_, it)| now >= it.end()) {
            self.failure = Some(if meeting.is_hopeless() {
                JoinError::HardNats
            } else {
                JoinError::NoPath
            });
            self.end_meeting();
            self.call(now);
        }

        let ours = self.side(now);
        let mut writer = self.writer(identity, random, now);
        let Some(caller) = &mut self.caller else {
            return (vec![], None);
        };
        let may_stand_in =
            self.invite.id != open::LINK_ID && !caller.is_answered() && !caller.allows_stand_in();
        if may_stand_in && now >= caller.began() + STAND_IN_AFTER {
            caller.allow_stand_in(wire::call::key(&self.invite.mac_key()), now);
        }

        let requests = self.polled.replace(caller.slots(now));
        let mut outputs: Vec<_> = requests.into_iter().map(CallOutput::Dht).collect();
        caller.poll(&ours, &mut writer, &mut outputs, now);
        let mut deadlines = vec![caller.deadline(&ours)];
        if let Some((_, meeting)) = &mut self.meeting {
            meeting.poll(|| Some(SocketId(PUNCH_FIRST)), &mut outputs, now);
            deadlines.push(Some(meeting.deadline()));
        }
        outputs.extend(self.announce(&ours, now).into_iter().map(CallOutput::Dht));
        deadlines.push(self.next_announcement);

        self.outputs
            .extend(outputs.into_iter().map(JoinOutput::from));
        let deadline = deadlines.into_iter().flatten().min();
        (std::mem::take(&mut self.outputs), deadline)
    }

    /// The requests for a public link that are due.
    fn announce(&mut self, ours: &Side, now: Instant) -> Vec<DhtRequest> {
        if self.next_announcement.is_none_or(|due| now < due) {
            return vec![];
        }
        self.next_announcement = Some(now + MEETING_INTERVAL);

        let (network, unix_s) = (&self.invite.network, self.unix_s(now));
        let lookup = |day| DhtRequest::Lookup {
            info_hash: open::entry_nodes(network, day),
        };
        let announcement = ours.aim().map(|own| DhtRequest::Announce {
            info_hash: open::joiners(network, day(unix_s)),
            port: own.port(),
        });
        let lookups = days(unix_s).into_iter().map(lookup);
        lookups.chain(announcement).collect()
    }

    fn end_meeting(&mut self) {
        if let Some((first, count)) = self.meeting.take().and_then(|(_, it)| it.sockets()) {
            self.outputs.push(JoinOutput::CloseSockets { first, count });
        }
    }

    fn side(&self, now: Instant) -> Side {
        let local = &self.params.local;
        let addresses: Vec<SocketAddr> = local.iter().map(Candidate::socket_address).collect();
        let profile = self.seen.profile(&addresses, now);
        own_side(local.iter().copied(), profile, &self.seen, now)
    }

    fn writer<'a>(
        &self,
        identity: &'a Identity,
        random: &'a mut Random,
        now: Instant,
    ) -> Writer<'a> {
        Writer {
            identity,
            network: self.invite.network,
            unix_s: self.unix_s(now),
            random,
        }
    }

    fn unix_s(&self, now: Instant) -> u64 {
        self.params.unix_s + now.saturating_duration_since(self.began).as_secs()
    }
}

impl From<CallOutput> for JoinOutput {
    fn from(output: CallOutput) -> Self {
        match output {
            CallOutput::Dht(request) => Self::Dht(request),
            CallOutput::OpenSockets { first, count } => Self::OpenSockets { first, count },
            CallOutput::Knock { remote, bytes, ttl } => Self::Knock { remote, bytes, ttl },
        }
    }
}
