//! Networks that version 0.2 has created: credentials that it can read, and no entries.

use super::{Lab, underlay};
use crate::Identity;
use crate::state::{Contact, Network};
use std::time::Duration;
use wire::{Chain, Claims, Revision, Revisions, Roles};

/// The revisions of version 0.2.
pub(crate) fn old_revisions() -> Revisions {
    Revisions::new(Revision::LOWEST, Revision::EIGHTH).unwrap()
}

impl Lab {
    /// Like [`Lab::with`], but all machines imitate version 0.2.
    pub(crate) fn old(names: &[&str]) -> Self {
        let mut lab = Self::new();
        let founder = lab.machines.remove(0);
        let root = founder.network.root.clone().unwrap();
        let mut claims = founder.network.chain.claims().clone();
        claims.roles.needs_ledger = false;
        let network = Network {
            chain: Chain::of_root(claims, founder.network.chain.binding(), &root),
            entries: vec![],
            ..founder.network
        };

        lab.revisions = old_revisions();
        lab.add(founder.identity, network, founder.remote, &[]);
        for name in names {
            lab.add_old_member(name);
        }
        lab.revisions = Revisions::OURS;
        lab.run(Duration::from_secs(3));
        lab
    }

    fn add_old_member(&mut self, name: &str) {
        let host = self.machines.len() as u8 + 1;
        let identity = Identity::generate([200 + host; 32]);
        let founder = &self.machines[0];
        let own = &founder.network.chain;
        let claims = Claims {
            node: identity.node(),
            noise_key: identity.noise_key(),
            name: name.parse().unwrap(),
            ipv4: format!("10.7.0.{host}/24").parse().unwrap(),
            roles: Roles::default(),
            serial: own.claims().serial + u64::from(host),
            ..own.claims().clone()
        };
        let binding = identity.binding(&claims.network);
        let network = Network {
            chain: own
                .extend(claims, binding, &founder.identity.signing)
                .unwrap(),
            root: None,
            ..founder.network.clone()
        };

        let contact = Contact {
            node: founder.identity.node(),
            noise_key: founder.noise_key(),
            candidates: founder.remote.candidate().into_iter().collect(),
        };
        self.add(identity, network, underlay(host.into()), &[contact]);
    }

    /// Restarts a machine with this version.
    pub(crate) fn upgrade(&mut self, at: usize) {
        self.machines[at].revisions = Revisions::OURS;
        self.restart(at);
    }

    /// Like [`Lab::old`], but only the machine at this position has not been upgraded.
    pub(crate) fn with_one_old(names: &[&str], old: usize) -> Self {
        let mut lab = Self::old(names);
        for at in (0..=names.len()).filter(|at| *at != old) {
            lab.upgrade(at);
        }
        lab.run(Duration::from_secs(3));
        lab
    }
}
