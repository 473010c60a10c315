//! Measures how long the NAT keeps an idle mapping, and derives the keepalive interval. It uses a
//! spare socket, so the measurement never risks the mapping in use.
//!
//! ```text
//! OpenSocket ─▶ Prime, twice ─▶ Wait an interval and a margin ─▶ AskDialBack ─▶ arrived?  the interval holds, try the next
//!                                                                             └▶ nothing?  it does not, stay below
//! ```
//!
//! The module itself sends nothing. The anchor must dial back from the address that the spare
//! socket has sent to. Packets from another address could be filtered, so their absence would prove
//! nothing.

use crate::limits::{
    KEEPALIVE_FIRST, KEEPALIVE_MARGIN, KEEPALIVES, MEASURE_PAUSE, MEASURE_RETRY, MEASURE_TIMEOUT,
    MEASURE_TRIES, PRIME_GAP,
};
use std::time::{Duration, Instant};

/// The next action of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifetimeOutput {
    /// Open the spare socket on a port of its own.
    OpenSocket,
    /// Send a ping to the anchor from the spare socket. Report its answer to
    /// [`Lifetime::handle_primed`].
    Prime,
    /// From the main socket, ask the anchor to send to the observed address of the spare socket.
    AskDialBack,
    /// Close the spare socket.
    CloseSocket,
    /// Nothing to do until then.
    Wait(Instant),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LifetimeState {
    /// There is no spare socket.
    Idle { until: Instant },
    /// Pings are sent from the spare socket; `answered` counts the answers.
    Priming {
        answered: u32,
        tries: u32,
        next: Instant,
    },
    /// The spare socket is idle.
    Silent { until: Instant },
    /// The anchor has been asked to dial back; `tries` counts the requests.
    Asking { tries: u32, next: Instant },
    /// The spare socket must be closed; the next measurement starts at `until`.
    Closing { until: Instant },
}

/// The keepalive interval and its measurement.
#[derive(Debug)]
pub struct Lifetime {
    state: LifetimeState,
    /// Index of the interval in use.
    held: usize,
    /// Whether a measurement has confirmed it.
    is_proved: bool,
    /// Index of the interval under test.
    tested: usize,
}

impl Lifetime {
    /// Starts with an interval of 15 s and measures at once.
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self {
            state: LifetimeState::Idle { until: now },
            held: KEEPALIVE_FIRST,
            is_proved: false,
            tested: KEEPALIVE_FIRST + 1,
        }
    }

    /// Interval at which to send keepalives to an anchor.
    #[must_use]
    pub fn interval(&self) -> Duration {
        KEEPALIVES[self.held]
    }

    /// We have moved to another network, so the measurement starts again.
    pub fn handle_local_change(&mut self, now: Instant) {
        let is_idle = matches!(self.state, LifetimeState::Idle { .. });
        let state = if is_idle {
            LifetimeState::Idle { until: now }
        } else {
            LifetimeState::Closing { until: now }
        };
        *self = Self {
            state,
            ..Self::new(now)
        };
    }

    /// The anchor answered a ping from the spare socket.
    pub fn handle_primed(&mut self, now: Instant) {
        if let LifetimeState::Priming { answered, .. } = self.state {
            self.state = if answered == 0 {
                LifetimeState::Priming {
                    answered: 1,
                    tries: 0,
                    next: now + PRIME_GAP,
                }
            } else {
                LifetimeState::Silent {
                    until: now + silence(self.tested),
                }
            };
        }
    }

    /// The dial-back reached the spare socket, so the interval holds. The next one is tested on a
    /// new socket, because this mapping has just been refreshed.
    pub fn handle_dial_back(&mut self, now: Instant) {
        let LifetimeState::Asking { .. } = self.state else {
            return;
        };
        self.held = self.tested;
        self.is_proved = true;
        if self.tested + 1 < KEEPALIVES.len() {
            self.tested += 1;
            self.state = LifetimeState::Closing { until: now };
        } else {
            self.rest(now);
        }
    }

    /// Returns the next action.
    pub fn poll_output(&mut self, now: Instant) -> LifetimeOutput {
        match self.state {
            LifetimeState::Idle { until } if now < until => LifetimeOutput::Wait(until),
            LifetimeState::Idle { .. } => {
                self.state = LifetimeState::Priming {
                    answered: 0,
                    tries: 0,
                    next: now,
                };
                LifetimeOutput::OpenSocket
            }

            LifetimeState::Priming { next, .. } if now < next => LifetimeOutput::Wait(next),
            LifetimeState::Priming {
                tries: MEASURE_TRIES,
                ..
            } => {
                // The anchor does not answer, so the measurement is repeated later.
                self.state = LifetimeState::Closing {
                    until: now + MEASURE_RETRY,
                };
                self.poll_output(now)
            }
            LifetimeState::Priming {
                answered, tries, ..
            } => {
                self.state = LifetimeState::Priming {
                    answered,
                    tries: tries + 1,
                    next: now + MEASURE_TIMEOUT,
                };
                LifetimeOutput::Prime
            }

            LifetimeState::Silent { until } if now < until => LifetimeOutput::Wait(until),
            LifetimeState::Silent { .. } => self.ask(1, now),
            LifetimeState::Asking { next, .. } if now < next => LifetimeOutput::Wait(next),
            LifetimeState::Asking {
                tries: MEASURE_TRIES,
                ..
            } => {
                self.handle_dead(now);
                self.poll_output(now)
            }
            LifetimeState::Asking { tries, .. } => self.ask(tries + 1, now),

            LifetimeState::Closing { until } => {
                self.state = LifetimeState::Idle { until };
                LifetimeOutput::CloseSocket
            }
        }
    }

    fn ask(&mut self, tries: u32, now: Instant) -> LifetimeOutput {
        self.state = LifetimeState::Asking {
            tries,
            next: now + MEASURE_TIMEOUT,
        };
        LifetimeOutput::AskDialBack
    }

    /// The interval does not hold. Falls back to the next shorter one, and tests it unless it is
    /// confirmed.
    fn handle_dead(&mut self, now: Instant) {
        let below = self.tested.saturating_sub(1);
        if self.is_proved && self.held <= below {
            return self.rest(now);
        }
        self.held = self.held.min(below);
        if self.tested == 0 {
            return self.rest(now);
        }
        self.tested = below;
        self.state = LifetimeState::Closing { until: now };
    }

    /// The measurement is complete. The next one starts by verifying the interval in use.
    fn rest(&mut self, now: Instant) {
        self.tested = self.held;
        self.is_proved = false;
        self.state = LifetimeState::Closing {
            until: now + MEASURE_PAUSE,
        };
    }
}

fn silence(position: usize) -> Duration {
    KEEPALIVES[position] + KEEPALIVE_MARGIN.min(KEEPALIVES[position] / 4)
}

#[cfg(test)]
mod tests;
