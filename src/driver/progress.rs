//! The steps of a starting node, for the user who waits for it.
//!
//! Steps are only for display: nothing depends on them. Each request is reported once, so that the
//! output stays short however often it is repeated.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use node::{Joiner, RendezvousStep};

/// Interval between reports that there is no answer yet.
const STILL_WAITING_INTERVAL: Duration = Duration::from_secs(5);

/// One step. Its text is one line for the user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Progress {
    /// A network with this name is created.
    Creating(String),
    /// This machine is a member and connects to this number of known peers.
    LookingForPeers(usize),
    /// A request is sent to this address.
    Asking(SocketAddr),
    /// A stream to this URL is opened.
    Dialling(wire::StreamUrl),
    /// Beacons are sent to the local network.
    LookingOnLan,
    /// The node looks for the issuer of its invite in the DHT.
    AskingDht,
    /// It has called the issuer there, and tries for this long in all.
    Calling(Duration),
    /// The call was answered, but no path has opened. It calls again, until this limit.
    CallingAgain(Duration),
    /// The call was answered, and both machines punch a hole.
    Punching,
    /// One of them searches for the other's port.
    SearchingPort,
    /// The node at this address has answered.
    Answered(SocketAddr),
    /// There is no answer yet, this long after the start. The second time is the limit.
    StillWaiting(Duration, Duration),
    /// A person must do this for a login. Unlike the other steps, it must be shown.
    Prompt(super::Instruction),
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Creating(network) => write!(f, "creating the network {network}"),
            Self::LookingForPeers(1) => f.write_str("connecting to the last known peer …"),
            Self::LookingForPeers(known) => write!(f, "connecting to {known} known peers …"),
            Self::Asking(remote) => write!(f, "contacting {remote} …"),
            Self::Dialling(url) => write!(f, "contacting {url} …"),
            Self::LookingOnLan => f.write_str("searching the local network …"),
            Self::AskingDht => f.write_str("searching the DHT for the machine that invited you …"),
            Self::Calling(limit) => {
                let limit = limit.as_secs();
                write!(f, "calling through the DHT, for up to {limit} s …")
            }
            Self::CallingAgain(limit) => {
                let limit = limit.as_secs();
                write!(
                    f,
                    "no path yet; calling again, for up to {limit} s in all …"
                )
            }
            Self::Punching => {
                f.write_str("the call was answered; opening a path through the NATs …")
            }
            Self::SearchingPort => f.write_str("searching for a port that the NATs let through …"),
            Self::Answered(remote) => write!(f, "{remote} answered"),
            Self::StillWaiting(waited, limit) => {
                let [waited, limit] = [waited, limit].map(Duration::as_secs);
                write!(f, "no answer after {waited} s of at most {limit} s …")
            }
            Self::Prompt(instruction) => f.write_str(&instruction.lines.join(" ")),
        }
    }
}

/// Reports the steps of one enrolment: each request once, and each change of the step in the DHT.
pub(super) struct Steps<F> {
    on_progress: F,
    /// This set stays small: the addresses and URLs are those of an invite, and one that answered.
    reported: BTreeSet<Progress>,
    started: Instant,
    /// When to report that there is no answer; `None` after the first answer.
    next_wait: Option<Instant>,
    /// The latest step through the DHT.
    step: Option<RendezvousStep>,
    /// Whether a call was ever answered.
    has_answer: bool,
}

impl<F: FnMut(&Progress)> Steps<F> {
    pub(super) fn new(on_progress: F, now: Instant) -> Self {
        Self {
            on_progress,
            reported: BTreeSet::new(),
            started: now,
            next_wait: Some(now + STILL_WAITING_INTERVAL),
            step: None,
            has_answer: false,
        }
    }

    /// Reports a step, unless it was reported before.
    pub(super) fn report(&mut self, step: Progress) {
        if self.reported.insert(step.clone()) {
            (self.on_progress)(&step);
        }
    }

    /// Reports a step, also if it was reported before.
    pub(super) fn repeat(&mut self, step: &Progress) {
        (self.on_progress)(step);
    }

    /// Reports how far a joiner has got.
    pub(super) fn follow(&mut self, joiner: &Joiner, now: Instant) {
        if let Some(address) = joiner.answered_by().and_then(|remote| remote.address()) {
            return self.answered(address);
        }
        if self.next_wait.is_some() {
            self.searching(joiner.rendezvous_step(), joiner.time_limit(), now);
        }
    }

    /// Reports each change of the step through the DHT, and the silence before an answer.
    fn searching(&mut self, step: Option<RendezvousStep>, limit: Duration, now: Instant) {
        if let Some(new) = step.filter(|_| step != self.step) {
            self.repeat(&match new {
                RendezvousStep::Entering => Progress::AskingDht,
                RendezvousStep::Calling if self.has_answer => Progress::CallingAgain(limit),
                RendezvousStep::Calling => Progress::Calling(limit),
                RendezvousStep::Punching => Progress::Punching,
                RendezvousStep::Searching => Progress::SearchingPort,
            });
        }
        self.step = step;
        self.has_answer |= step >= Some(RendezvousStep::Punching);
        if !self.has_answer {
            self.waiting(limit, now);
        }
    }

    /// Reports the first answer.
    fn answered(&mut self, remote: SocketAddr) {
        if self.next_wait.take().is_some() {
            self.reported.insert(Progress::Asking(remote));
            (self.on_progress)(&Progress::Answered(remote));
        }
    }

    /// Reports that there is no answer yet, if it is time to do so.
    fn waiting(&mut self, limit: Duration, now: Instant) {
        if self.next_wait.is_some_and(|at| now >= at) {
            self.next_wait = Some(now + STILL_WAITING_INTERVAL);
            let waited = now.saturating_duration_since(self.started);
            (self.on_progress)(&Progress::StillWaiting(waited, limit));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::clock;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn each_step_is_reported_once() {
        let a = address("192.0.2.1:7");
        let b = address("192.0.2.2:7");
        let mut reported = vec![];
        let mut report = |step: &Progress| reported.push(step.to_string());
        let start = clock::now();
        let mut steps = Steps::new(&mut report, start);
        for s in 0..=11 {
            steps.report(Progress::Asking(a));
            steps.report(Progress::Asking(b));
            steps.waiting(Duration::from_secs(20), start + Duration::from_secs(s));
        }
        for s in 12..=40 {
            steps.answered(b);
            steps.report(Progress::Asking(b));
            steps.waiting(Duration::from_secs(20), start + Duration::from_secs(s));
        }
        assert_eq!(
            reported,
            [
                "contacting 192.0.2.1:7 …",
                "contacting 192.0.2.2:7 …",
                "no answer after 5 s of at most 20 s …",
                "no answer after 10 s of at most 20 s …",
                "192.0.2.2:7 answered",
            ]
        );
    }

    #[test]
    fn a_failed_punch_is_not_reported_as_silence() {
        use RendezvousStep::{Calling, Punching};
        let mut reported = vec![];
        let (start, limit) = (clock::now(), Duration::from_secs(120));
        let mut steps = Steps::new(|step: &Progress| reported.push(step.clone()), start);
        for (s, step) in [
            (1, Calling),
            (2, Calling),
            (3, Punching),
            (40, Calling),
            (50, Punching),
        ] {
            steps.searching(Some(step), limit, start + Duration::from_secs(s));
        }
        let (first, again) = (Progress::Calling(limit), Progress::CallingAgain(limit));
        assert_eq!(
            reported,
            [first, Progress::Punching, again, Progress::Punching]
        );
    }

    #[test]
    fn every_step_has_a_message() {
        for (step, line) in [
            (
                Progress::Creating("home".to_owned()),
                "creating the network home",
            ),
            (
                Progress::LookingForPeers(1),
                "connecting to the last known peer …",
            ),
            (
                Progress::LookingForPeers(2),
                "connecting to 2 known peers …",
            ),
            (Progress::LookingOnLan, "searching the local network …"),
            (
                Progress::AskingDht,
                "searching the DHT for the machine that invited you …",
            ),
        ] {
            assert_eq!(step.to_string(), line);
        }
    }
}
