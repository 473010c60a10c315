//! The steps of a starting node, for the user who waits for it.
//!
//! Steps are only for display: nothing depends on them. Each request is reported once, so that the output stays short
//! however often it is repeated.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Interval between reports that there is no answer yet.
const STILL_WAITING_INTERVAL: Duration = Duration::from_secs(5);

/// One step. Its text is one line for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// A network is created.
    Creating {
        /// Its name.
        network: String,
    },
    /// This machine is a member and connects to the peers that it knows.
    LookingForPeers {
        /// The number of known peers.
        known: usize,
    },
    /// A request is sent to this address.
    Asking {
        /// The address.
        remote: SocketAddr,
    },
    /// Beacons are sent to the local network.
    LookingOnLan,
    /// The node looks for the issuer of its invite in the DHT.
    AskingDht,
    /// A node has answered.
    Answered {
        /// Its address.
        remote: SocketAddr,
    },
    /// There is no answer yet.
    StillWaiting {
        /// The time since the start.
        waited: Duration,
    },
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Creating { network } => write!(f, "creating the network {network}"),
            Self::LookingForPeers { known: 1 } => f.write_str("connecting to the last known peer …"),
            Self::LookingForPeers { known } => write!(f, "connecting to {known} known peers …"),
            Self::Asking { remote } => write!(f, "contacting {remote} …"),
            Self::LookingOnLan => f.write_str("searching the local network …"),
            Self::AskingDht => f.write_str("searching the DHT for the machine that invited you …"),
            Self::Answered { remote } => write!(f, "{remote} answered"),
            Self::StillWaiting { waited } => write!(f, "no answer after {} s …", waited.as_secs()),
        }
    }
}

/// Reports the steps of one enrolment, each only once.
pub(super) struct Steps<F> {
    report: F,
    asked: BTreeSet<SocketAddr>,
    has_answer: bool,
    on_lan: bool,
    in_dht: bool,
    started: Instant,
    next: Instant,
}

impl<F: FnMut(&Progress)> Steps<F> {
    pub(super) fn new(report: F, now: Instant) -> Self {
        let next = now + STILL_WAITING_INTERVAL;
        Self {
            report,
            asked: BTreeSet::new(),
            has_answer: false,
            on_lan: false,
            in_dht: false,
            started: now,
            next,
        }
    }

    /// Reports a request to this address. The set of addresses stays small: those of an invite, and one that
    /// answered.
    pub(super) fn asking(&mut self, remote: SocketAddr) {
        if self.asked.insert(remote) {
            (self.report)(&Progress::Asking { remote });
        }
    }

    /// Reports a request to the multicast group of the LAN.
    pub(super) fn looking_on_lan(&mut self) {
        if !std::mem::replace(&mut self.on_lan, true) {
            (self.report)(&Progress::LookingOnLan);
        }
    }

    /// Reports a request to the DHT.
    pub(super) fn asking_dht(&mut self) {
        if !std::mem::replace(&mut self.in_dht, true) {
            (self.report)(&Progress::AskingDht);
        }
    }

    /// Reports the first answer.
    pub(super) fn answered(&mut self, remote: SocketAddr) {
        if !std::mem::replace(&mut self.has_answer, true) {
            self.asked.insert(remote);
            (self.report)(&Progress::Answered { remote });
        }
    }

    /// Reports that there is no answer yet, if it is time to do so.
    pub(super) fn waiting(&mut self, now: Instant) {
        if now >= self.next && !self.has_answer {
            self.next = now + STILL_WAITING_INTERVAL;
            (self.report)(&Progress::StillWaiting { waited: now.saturating_duration_since(self.started) });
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
        let mut told = vec![];
        let mut report = |step: &Progress| told.push(step.to_string());
        let start = clock::now();
        let mut steps = Steps::new(&mut report, start);
        for s in 0..=11 {
            steps.asking(a);
            steps.asking(b);
            steps.waiting(start + Duration::from_secs(s));
        }
        for s in 12..=40 {
            steps.answered(b);
            steps.asking(b);
            steps.waiting(start + Duration::from_secs(s));
        }
        assert_eq!(
            told,
            [
                "contacting 192.0.2.1:7 …",
                "contacting 192.0.2.2:7 …",
                "no answer after 5 s …",
                "no answer after 10 s …",
                "192.0.2.2:7 answered",
            ]
        );
    }

    #[test]
    fn every_step_has_a_message() {
        for (step, line) in [
            (Progress::Creating { network: "home".to_owned() }, "creating the network home"),
            (Progress::LookingForPeers { known: 1 }, "connecting to the last known peer …"),
            (Progress::LookingForPeers { known: 2 }, "connecting to 2 known peers …"),
            (Progress::LookingOnLan, "searching the local network …"),
            (Progress::AskingDht, "searching the DHT for the machine that invited you …"),
        ] {
            assert_eq!(step.to_string(), line);
        }
    }
}
