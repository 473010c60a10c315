//! The rules of this system's firewall are not read, so there are no findings.

use std::future::pending;
use std::io;

use problem::Problem;
use wire::record::ForwardingFault;

use crate::firewall::{Audience, Needs};
use crate::outcome::Outcome;

/// The result of an inspection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Always empty, because this machine forwards nothing.
    pub faults: Vec<ForwardingFault>,
    /// Always empty, because no containers are known.
    pub closed_bridges: Vec<String>,
}

impl Findings {
    /// Always empty.
    #[must_use]
    pub fn problems(&self, _: Audience) -> Vec<Problem> {
        vec![]
    }

    /// Tells `doctor` that nothing was checked.
    #[must_use]
    pub fn outcome(&self, _: Audience) -> Outcome {
        Outcome::skipped("Hopmesh cannot read the rules of this system's firewall")
    }
}

/// Finds nothing, and never fails.
pub fn inspect(_: &Needs) -> io::Result<Findings> {
    Ok(Findings::default())
}

/// Always false: iptables belongs to Linux.
#[must_use]
pub fn has_legacy_rules() -> bool {
    false
}

/// Keeps the node's needs, and reports one empty inspection.
#[derive(Debug)]
pub struct Watch {
    needs: tokio::sync::watch::Sender<Needs>,
    has_reported: bool,
}

impl Watch {
    /// Starts with these needs.
    #[must_use]
    pub fn start(needs: Needs) -> Self {
        Self {
            needs: tokio::sync::watch::Sender::new(needs),
            has_reported: false,
        }
    }

    /// The latest needs.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.needs.borrow().clone()
    }

    /// Replaces the needs.
    pub fn set_needs(&self, needs: Needs) {
        self.needs.send_replace(needs);
    }

    /// Does nothing, because no rules are read.
    pub fn poll(&self) {}

    /// Returns at once the first time, and never again. Cancel-safe.
    pub async fn next(&mut self) -> Findings {
        if std::mem::replace(&mut self.has_reported, true) {
            return pending().await;
        }
        Findings::default()
    }
}
