//! Shared subscriptions. A message for a group is a job, which one member in the whole mesh
//! receives.
//!
//! The publisher's hub selects the member. If the member is on another hub, the publisher's hub
//! keeps the job until that hub reports an [`Outcome`]. Jobs never travel via a third hub, so the
//! receiver can always check the publisher's grants.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use crate::Broker;
use crate::context::Receiver;
use crate::delivery::Delivery;
use crate::frame::{Item, Outcome};
use crate::loss::{Loss, Party};
use crate::message::Message;
use crate::peer::{Absence, PeerId};

#[derive(Encode, Decode)]
pub(crate) struct Job {
    /// The whole filter, `$share/GROUP/PATTERN`.
    #[n(0)]
    pub group: String,
    /// `None` at the publisher's hub.
    #[n(1)]
    pub ticket: Option<Ticket>,
    /// Whether a disconnected member may get the job. False if the publisher's hub expected a
    /// connected one here.
    #[n(2)]
    pub may_wait: bool,
    /// Refusals by hub since the job last waited. After one, skip that hub's connected members;
    /// after two, skip the hub.
    #[cbor(skip)]
    pub refusals: BTreeMap<PeerId, u64>,
}

/// The hub that a job came from, and the job's sequence number. A job with QoS 0 has no number,
/// because its hub does not keep it.
#[derive(Clone, Copy, Encode, Decode)]
pub(crate) struct Ticket(#[n(0)] pub PeerId, #[n(1)] pub Option<u64>);

impl Job {
    pub(crate) fn new(group: String, ticket: Option<Ticket>) -> Self {
        Self {
            group,
            ticket,
            may_wait: true,
            refusals: BTreeMap::new(),
        }
    }
}

impl Party for Job {
    fn name(&self) -> String {
        "a shared subscription".into()
    }

    fn detail(&self) -> String {
        format!("filter {:?}", self.group)
    }
}

impl Broker {
    /// Gives a job to the next connected member, or else queues it for a disconnected one.
    pub(crate) fn dispatch(&mut self, message: &Message, mut job: Job) {
        let mut members = self.members(message, &job, true);
        let must_wait = members.is_empty();
        if must_wait && job.may_wait {
            members = self.members(message, &job, false);
        }
        match self.select(&job.group, &members) {
            Some(Receiver::Session(id)) => {
                job.refusals.clear();
                let Some(subscribers) = self.index.get(&job.group) else {
                    return;
                };
                let delivery = Delivery {
                    job: Some(job.into()),
                    ..Delivery::new(message, &subscribers.sessions[&id])
                };
                let (session, context) = self.session(id);
                session.enqueue(delivery, context);
            }
            Some(Receiver::Peer(id)) => {
                let interest = self
                    .index
                    .get(&job.group)
                    .and_then(|subscribers| subscribers.peers.get(&id));
                let expiry_s = interest.map_or(0, |interest| interest.expiry_s);
                let (peer, context) = self.peer(id);
                if peer.link.is_none() {
                    job.refusals.clear();
                }
                let item = Item::Job(message.clone(), job.group.clone(), must_wait);
                peer.assign(item, job, expiry_s, context);
            }
            None if matches!(job.ticket, Some(Ticket(_, Some(_)))) => {
                self.settle(job.ticket, Outcome::Refused)
            }
            None => self.context.lose(message, Loss::NoMember, &job),
        }
    }

    /// The receivers that can take a job, each with the number of members that it stands for.
    fn members(
        &self,
        message: &Message,
        job: &Job,
        must_be_connected: bool,
    ) -> Vec<(Receiver, usize)> {
        let Some(subscribers) = self.index.get(&job.group) else {
            return vec![];
        };
        let sessions = subscribers
            .sessions
            .iter()
            .filter_map(|(id, subscription)| {
                let session = &self.sessions[id];
                let is_there =
                    session.connection.is_some() || (!must_be_connected && subscription.qos > 0);
                let fits = || session.fits(&Delivery::new(message, subscription), &self.context);
                (is_there && session.may_receive(message) && fits())
                    .then_some((Receiver::Session(*id), 1))
            });
        let has_refused = |id| {
            job.refusals
                .get(id)
                .is_some_and(|count| must_be_connected || *count > 1)
        };
        let peers = subscribers
            .peers
            .iter()
            .filter(|(id, _)| job.ticket.is_none() && !has_refused(*id));
        let peers = peers.filter_map(|(id, interest)| {
            let peer = &self.peers[id];
            let is_there = !must_be_connected || (peer.link.is_some() && interest.connected > 0);
            (is_there && peer.may_receive(message) && peer.takes_job(message, &self.context))
                .then_some((Receiver::Peer(*id), interest.connected.max(1).into()))
        });
        sessions.chain(peers).collect()
    }

    fn select(&mut self, group: &str, members: &[(Receiver, usize)]) -> Option<Receiver> {
        let turn = self.index.update(group, |subscribers| {
            subscribers.turn = subscribers.turn.wrapping_add(1);
            subscribers.turn
        });
        let position = turn.checked_rem(members.iter().map(|(_, count)| count).sum())?;
        members
            .iter()
            .flat_map(|(receiver, count)| std::iter::repeat_n(*receiver, *count))
            .nth(position)
    }

    /// Reports the outcome of a job to the hub that it came from.
    pub(crate) fn settle(&mut self, ticket: Option<Ticket>, outcome: Outcome) {
        if let Some(Ticket(id, Some(sequence))) = ticket
            && let Some(peer) = self.peers.get_mut(&id)
        {
            peer.enqueue_unlimited(Item::Outcome(sequence, outcome), &mut self.context);
        }
    }

    /// Moves jobs from disconnected sessions and lost hubs to connected members.
    pub(crate) fn rebalance(&mut self) {
        let away = self
            .sessions
            .values()
            .filter(|session| session.connection.is_none());
        for id in away.map(|session| session.id).collect::<Vec<_>>() {
            let movable = self.sessions[&id]
                .queue
                .iter()
                .filter(|delivery| self.can_move(delivery));
            let serials: BTreeSet<_> = movable.map(|delivery| delivery.serial).collect();
            if !serials.is_empty() {
                let (session, context) = self.session(id);
                let deliveries =
                    session.extract(|delivery| serials.contains(&delivery.serial), context);
                deliveries
                    .into_iter()
                    .for_each(|delivery| self.reassign(delivery));
            }
        }
        let lost = self
            .peers
            .values()
            .filter(|peer| matches!(peer.absence, Some((_, Absence::Long | Absence::Gone))));
        let jobs = lost.flat_map(|peer| {
            peer.jobs
                .iter()
                .map(|(sequence, job)| (peer.id, *sequence, job))
        });
        let movable = jobs.filter(|(_, _, (message, job))| {
            message.qos == 1 && !self.members(message, job, true).is_empty()
        });
        for (id, sequence) in movable
            .map(|(id, sequence, _)| (id, sequence))
            .collect::<Vec<_>>()
        {
            self.handle_outcome(id, sequence, Outcome::Returned);
        }
    }

    fn can_move(&self, delivery: &Delivery) -> bool {
        let Some(job) = delivery.job.as_ref().filter(|_| !is_bound(delivery)) else {
            return false;
        };
        let is_returnable = self.is_held_by_origin(job) && self.has_connected_member(&job.group);
        is_returnable || !self.members(&delivery.message, job, true).is_empty()
    }

    /// Whether the hub that a job came from is reachable and still has the job.
    fn is_held_by_origin(&self, job: &Job) -> bool {
        let Some(Ticket(id, Some(sequence))) = job.ticket else {
            return false;
        };
        let peer = self.peers.get(&id).filter(|peer| peer.link.is_some());
        peer.is_some_and(|peer| (peer.record.epoch..=peer.record.received).contains(&sequence))
    }

    fn has_connected_member(&self, group: &str) -> bool {
        let mut peers = self
            .index
            .get(group)
            .into_iter()
            .flat_map(|subscribers| &subscribers.peers);
        peers.any(|(id, interest)| interest.connected > 0 && self.peers[id].link.is_some())
    }

    /// Finds another member for a job that its session will not complete.
    pub(crate) fn reassign(&mut self, mut delivery: Delivery) {
        match delivery.job.take() {
            None => {}
            Some(job) if is_bound(&delivery) => self.settle(job.ticket, Outcome::Finished),
            Some(job)
                if self.is_held_by_origin(&job)
                    && self.members(&delivery.message, &job, true).is_empty() =>
            {
                self.settle(job.ticket, Outcome::Returned);
            }
            Some(job) => self.dispatch(
                &delivery.message,
                Job {
                    may_wait: true,
                    ..*job
                },
            ),
        }
    }

    pub(crate) fn handle_outcome(&mut self, id: PeerId, sequence: u64, outcome: Outcome) {
        let (peer, context) = self.peer(id);
        let Some((message, mut job)) = peer.recall(sequence, context) else {
            return;
        };
        match outcome {
            Outcome::Finished => return,
            Outcome::Returned => job.refusals.clear(),
            Outcome::Refused => *job.refusals.entry(id).or_default() += 1,
        }
        self.dispatch(&message, job);
    }

    /// Takes jobs back from a hub that will never report their outcome. `select` gets the sequence
    /// number and the group of each job.
    pub(crate) fn abandon_jobs(&mut self, id: PeerId, select: impl Fn(u64, &str) -> bool) {
        let jobs = self.peers[&id]
            .jobs
            .iter()
            .filter(|(sequence, (_, job))| select(**sequence, &job.group));
        let jobs: Vec<_> = jobs
            .map(|(sequence, (message, _))| (*sequence, message.clone()))
            .collect();
        for (sequence, message) in jobs {
            let (peer, context) = self.peer(id);
            if message.qos == 2 && sequence < peer.first_fresh {
                context.lose(&message, Loss::Unconfirmed, &peer.record);
                self.handle_outcome(id, sequence, Outcome::Finished);
            } else {
                self.handle_outcome(id, sequence, Outcome::Returned);
            }
        }
    }
}

/// Whether the member may have received the message with QoS 2. If so, no other member may receive
/// it (MQTT 5, section 4.8.2).
pub(crate) fn is_bound(delivery: &Delivery) -> bool {
    delivery.qos == 2 && delivery.packet_id != 0
}
