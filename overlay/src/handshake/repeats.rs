//! Responses that are sent again on other paths.
//!
//! An initiator sends the same initiation to all our addresses, and normally only the first copy is
//! answered. If the fastest path works in only one direction, no response would ever arrive. So once
//! a response has gone unused, the next one also answers a few copies from other paths.

use crate::circuit::table::CircuitTable;
use crate::limits::{REPEATED_RESPONSE_LIFE, REPEATED_RESPONSES_MAX, RESPONSE_PATHS_MAX};
use nat::Remote;
use std::collections::VecDeque;
use std::time::Instant;
use wire::NodeId;
use wire::mac::MAC_LENGTH;

struct Repeat {
    /// Identifies the initiation.
    mac1: [u8; MAC_LENGTH],
    initiator: NodeId,
    response: Vec<u8>,
    answered: Vec<Remote>,
    until: Instant,
}

/// The reaction to a further copy of an answered initiation.
pub(super) enum CopyOutcome {
    /// Send this response on the copy's path.
    Respond(Vec<u8>),
    /// Its path has had a response, or is the circuit of another node.
    Drop,
}

/// The latest responses that may be sent again.
#[derive(Default)]
pub(super) struct Repeats(VecDeque<Repeat>);

impl Repeats {
    /// Keeps the response that was sent to `remote`.
    pub(super) fn keep(
        &mut self,
        mac1: [u8; MAC_LENGTH],
        initiator: NodeId,
        response: &[u8],
        remote: Remote,
        now: Instant,
    ) {
        if self.0.len() == REPEATED_RESPONSES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Repeat {
            mac1,
            initiator,
            response: response.to_vec(),
            answered: vec![remote],
            until: now + REPEATED_RESPONSE_LIFE,
        });
    }

    /// Whether further copies of this initiation may get a response.
    pub(super) fn expects(&self, mac1: &[u8; MAC_LENGTH], now: Instant) -> bool {
        self.0.iter().any(|repeat| repeat.expects(mac1, now))
    }

    /// Handles a copy of an initiation; `None` if no kept response expects it.
    pub(super) fn handle_copy(
        &mut self,
        mac1: &[u8; MAC_LENGTH],
        remote: Remote,
        circuits: &CircuitTable,
        now: Instant,
    ) -> Option<CopyOutcome> {
        let repeat = self.0.iter_mut().find(|it| it.expects(mac1, now))?;
        if repeat.answered.contains(&remote) || !circuits.is_end_of(&repeat.initiator, remote) {
            return Some(CopyOutcome::Drop);
        }
        repeat.answered.push(remote);
        Some(CopyOutcome::Respond(repeat.response.clone()))
    }
}

impl Repeat {
    fn expects(&self, mac1: &[u8; MAC_LENGTH], now: Instant) -> bool {
        self.mac1 == *mac1 && now < self.until && self.answered.len() < RESPONSE_PATHS_MAX
    }
}
