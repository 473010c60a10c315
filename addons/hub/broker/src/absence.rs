//! A hub without a link. Its messages wait as long as its subscribers' sessions would last.

use std::collections::BTreeSet;
use std::time::Instant;

use hub_engine::NodeId;

use crate::Broker;
use crate::limits::{JOB_GRACE, LINK_GRACE, LOST_PEER_RETENTION, SECOND, SWEEP_INTERVAL};
use crate::loss::Loss;
use crate::peer::{Absence, PeerId};
use crate::queue::Queued;
use crate::store::Key;

impl Broker {
    /// Sets the name of another hub's machine, for the log. Call it before the link opens.
    pub fn name_hub(&mut self, node: &str, name: &str, now: Instant) {
        self.set_clock(now);
        let id = self
            .find_peer(node)
            .unwrap_or_else(|| self.add_peer(node.into()));
        self.peer(id).0.record.name = name.into();
    }

    /// The hubs that have been without a link for over ten minutes.
    #[must_use]
    pub fn absent_hubs(&self) -> Vec<NodeId> {
        let absent = self
            .peers
            .values()
            .filter(|peer| matches!(peer.absence, Some((_, Absence::Gone))));
        absent.map(|peer| peer.record.node.clone()).collect()
    }

    /// Forgets a hub that will not return, and counts the messages that wait for it. Its retained
    /// messages stay.
    pub fn remove_hub(&mut self, node: &str, now: Instant) {
        self.set_clock(now);
        if let Some(id) = self.find_peer(node) {
            self.remove_peer(id);
        }
    }

    pub(crate) fn expire_peer(&mut self, id: PeerId) {
        while let Some((since, absence)) = self.peers.get(&id).and_then(|peer| peer.absence) {
            let (peer, context) = self.peer(id);
            let is_needed = peer.has_unsent() || !peer.filters.is_empty();
            match absence {
                Absence::Short if context.is_due(since + JOB_GRACE) => {
                    peer.absence = Some((since, Absence::Long));
                    self.have_groups_changed = true;
                }
                Absence::Long if context.is_due(since + LINK_GRACE) => {
                    peer.absence = Some((since, Absence::Gone));
                    peer.next_sweep = context.now;
                    self.remove_transient_filters(id);
                }
                Absence::Gone if is_needed && context.is_due(peer.next_sweep) => self.sweep(id),
                Absence::Gone if context.is_due(since + LOST_PEER_RETENTION) && !is_needed => {
                    self.remove_peer(id)
                }
                Absence::Short | Absence::Long | Absence::Gone => return,
            }
        }
    }

    /// Removes the filters that no persistent session has.
    fn remove_transient_filters(&mut self, id: PeerId) {
        let is_transient = |filter: &&String| {
            let interest = self
                .index
                .get(filter)
                .and_then(|subscribers| subscribers.peers.get(&id));
            interest.is_none_or(|interest| interest.expiry_s == 0)
        };
        let peer = &self.peers[&id];
        let transient: Vec<_> = peer.filters.keys().filter(is_transient).cloned().collect();
        if !transient.is_empty() {
            let text = format!(
                "{} has been unreachable for {} minutes: only its persistent sessions get the \
                 messages from now on",
                peer.record,
                LINK_GRACE / SECOND / 60
            );
            self.context.inform(text, String::new());
        }
        transient
            .iter()
            .for_each(|filter| self.remove_interest(id, filter));
        let remaining: BTreeSet<_> = self.peers[&id].filters.keys().cloned().collect();
        self.abandon_jobs(id, |_, group| !remaining.contains(group));
    }

    /// Gives up the messages that have waited too long.
    fn sweep(&mut self, id: PeerId) {
        let (peer, context) = self.peer(id);
        let now = context.now;
        peer.next_sweep = now + SWEEP_INTERVAL;
        let judge = |queued: &Queued| {
            let message = queued.item.publication()?;
            if message.is_expired(now) {
                return Some(Loss::Expired);
            }
            (queued.deadline <= now).then_some(Loss::Unreachable)
        };
        peer.give_up(judge, context);
    }

    fn remove_peer(&mut self, id: PeerId) {
        self.close_link(id);
        self.peers[&id]
            .filters
            .clone()
            .keys()
            .for_each(|filter| self.remove_interest(id, filter));
        self.abandon_jobs(id, |_, _| true);
        self.keep_wills(id, &BTreeSet::new());
        let (peer, context) = self.peer(id);
        peer.give_up(|_| Some(Loss::HubRemoved), context);
        context.delete(Key::Peer(id));
        self.peers.remove(&id);
    }
}
