//! The wills of the last run wait for the other hubs, to which their clients may have moved.
//!
//! Meanwhile this hub confirms no barrier. The others would otherwise withdraw the wills that they
//! have published for it, and show dead clients as alive for a moment.

use crate::Broker;
use crate::context::{Context, Receiver};
use crate::limits::RESTART_WILL_TIMEOUT;
use crate::message::Message;
use crate::peer::Peer;
use crate::session::Session;

impl Broker {
    /// Starts the wait if a restored will could have a successor.
    pub(crate) fn defer_restored_wills(&mut self) {
        let mut wills = self.sessions.values().filter_map(Session::will);
        self.context.defers_wills = wills.any(|will| will.testator.is_some());
    }

    /// Ends the wait when all hubs have listed their wills, or after a timeout.
    pub(crate) fn resume_restored_wills(&mut self) {
        if !self.context.defers_wills || self.awaits_lists_of_wills() {
            return;
        }
        self.context.defers_wills = false;
        for id in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.expire_session(id);
        }
        for id in self.peers.keys().copied().collect::<Vec<_>>() {
            self.send_wills(id);
            self.context.ready.insert(Receiver::Peer(id));
        }
    }

    fn awaits_lists_of_wills(&mut self) -> bool {
        let has_listed = |peer: &Peer| peer.link.as_ref().is_some_and(|link| link.confirmed > 0);
        !self.peers.values().all(has_listed)
            && !self.context.is_due(self.started.1 + RESTART_WILL_TIMEOUT)
    }
}

impl Context {
    /// Whether a will is from the last run, and still waits for the other hubs.
    pub(crate) fn defers(&self, will: &Message) -> bool {
        self.defers_wills && will.testator.is_some() && will.will <= Some(self.clock.at_start)
    }
}
