//! Plans for two sides without a common start. Each side repeats its part until the other has
//! joined in.

use super::{ProbeSequence, PunchPlan, Schedule, following, later};
use crate::limits::{
    BIRTHDAY_PORTS, BIRTHDAY_SOCKETS, OPENER_GAP, REPEAT_INTERVAL, REPEAT_PLAIN_GAPS,
    REPEAT_SPRAY_LAG, REPEAT_TTLS, SPRAY_GAP,
};
use crate::punch::side::{Side, targets};
use crate::punch::strategy::has_stable_port;
use crate::punch::{PunchParams, Role, Strategy};
use std::net::SocketAddr;
use std::time::Instant;
use wire::{Ports, SplitMix64};

const ROUNDS: u32 = REPEAT_TTLS.len() as u32 - 1;

impl PunchPlan {
    pub(crate) fn repeated(params: &PunchParams) -> Self {
        let mut plan = Self {
            sockets: 0,
            sequences: Vec::new(),
            lasts: REPEAT_INTERVAL * ROUNDS,
        };
        match (params.strategy, params.theirs.aim()) {
            (Strategy::Birthday { role, .. }, Some(aim)) => {
                // With two stable ports, both sides play both parts: either may have lost its port.
                if role == Role::Opens || has_stable_port(&params.theirs.profile) {
                    plan.repeat_openers(params, aim);
                }
                if role == Role::Sprays {
                    plan.repeat_search(params, aim);
                }
            }
            (Strategy::BlockBirthday { probes }, Some(aim)) => plan.try_blocks(params, aim, probes),
            _ => plan.repeat_probes(params),
        }
        plan
    }

    /// Opens our NAT at once, and probes the peer's addresses from the start on.
    fn repeat_probes(&mut self, params: &PunchParams) {
        let all = Schedule::Each(targets(&params.ours, &params.theirs));
        self.sequences.push(ProbeSequence::openers(&all, None));

        let [first, later] = REPEAT_PLAIN_GAPS;
        let mut at = params.start;
        while at < params.start + self.lasts {
            self.sequences
                .push(ProbeSequence::once(all.clone(), OPENER_GAP, Some(at)));
            at += if at < params.start + later {
                first
            } else {
                later
            };
        }
    }

    /// We do not know how many routers lead to our outermost NAT, so the TTL rises in each round, and
    /// half of the sockets are a round ahead. It begins low, because an opener that arrives makes some
    /// NATs change the peer's port.
    fn repeat_openers(&mut self, params: &PunchParams, aim: SocketAddr) {
        self.sockets = BIRTHDAY_SOCKETS;
        let half = BIRTHDAY_SOCKETS / 2;
        for (start, ttls) in rounds(params.start).zip(REPEAT_TTLS.windows(2)) {
            for (before, &ttl) in [0, half].into_iter().zip(ttls) {
                let schedule = Schedule::Sockets(later(params.first_socket, before), half, aim);
                self.sequences.push(ProbeSequence {
                    ttl,
                    ..ProbeSequence::once(schedule, OPENER_GAP, Some(start))
                });
            }
        }
    }

    /// Tries other ports in each round. Every second round ignores what the peer has measured,
    /// because few samples make a sequence look like a block.
    fn repeat_search(&mut self, params: &PunchParams, aim: SocketAddr) {
        let mut random = SplitMix64::new(params.seed);
        let theirs = &params.theirs;
        for (round, start) in rounds(params.start + REPEAT_SPRAY_LAG).enumerate() {
            let likely = match (round % 2, theirs.profile.ports) {
                (0, Ports::Sequential { .. }) => following(theirs, 2 * BIRTHDAY_PORTS),
                (0, _) => theirs.block().collect(),
                _ => Side::default().block().collect(),
            };
            let ports = random.some_of(likely, usize::from(BIRTHDAY_PORTS));
            let schedule = Schedule::Ports(aim.ip(), ports);
            self.sequences
                .push(ProbeSequence::once(schedule, SPRAY_GAP, Some(start)));
        }
    }
}

fn rounds(start: Instant) -> impl Iterator<Item = Instant> {
    (0..ROUNDS).map(move |round| start + REPEAT_INTERVAL * round)
}
