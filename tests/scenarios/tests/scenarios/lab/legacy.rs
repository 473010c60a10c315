//! Networks from before the ledger. The Node does not read proofs, so here each one is an encoded
//! fact. The crate `migrate` tests the real ones.

use super::{Lab, underlay};
use crate::lab::machine::Machine;
use component::state::{self, StateFile};
use keys::Identity;
use ledger::{Admission, Inherited, InheritedMachine, InheritedRole, Legacy};
use membership::state::Network;
use minicbor::bytes::ByteVec;
use std::time::Instant;
use wire::enrolment::Contact;
use wire::{Chain, Claims, Roles, cbor};

impl Lab {
    /// Like [`Lab::with`], but all machines have just been converted, and are off. Each knows the
    /// credentials of all.
    pub(crate) fn converted(names: &[&str]) -> Self {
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

        lab.add(founder.identity, network, founder.remote, &[]);
        for name in names {
            lab.add_old_member(name);
        }
        let facts: Vec<_> = lab.machines.iter().map(Machine::fact).collect();
        let contacts: Vec<_> = lab.machines.iter().map(Machine::contact).collect();
        for machine in &mut lab.machines {
            machine.is_up = false;
            let mut others = contacts.clone();
            others.retain(|contact| contact.node != machine.identity.node());
            let others = state::encode(&others).to_vec();
            machine.files = [(StateFile::Contacts, others)].into();
            machine.inherit(&facts);
        }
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

        self.add(identity, network, underlay(host.into()), &[]);
    }

    /// Starts these machines, and lets them meet.
    pub(crate) fn start_all(&mut self, machines: &[usize]) {
        machines.iter().for_each(|at| self.restart(*at));
        self.run(std::time::Duration::from_secs(20));
    }
}

impl Machine {
    /// Its credential as a fact.
    pub(crate) fn fact(&self) -> Inherited {
        let chain = &self.network.chain;
        let claims = chain.claims();
        Inherited::Machine(InheritedMachine {
            admission: Admission::of(claims, chain.binding()),
            role: if claims.roles.admin {
                InheritedRole::Admin
            } else {
                InheritedRole::Member
            },
            signer: chain.guarantor(),
            serial: claims.serial,
            joined_s: claims.not_before_s,
            kept_ipv6: None,
            former_name: None,
        })
    }

    fn contact(&self) -> Contact {
        Contact {
            node: self.identity.node(),
            noise_key: self.noise_key(),
            candidates: self.remote.candidate().into_iter().collect(),
        }
    }

    /// Changes its legacy on disk.
    pub(crate) fn edit_legacy(&mut self, edit: impl FnOnce(&mut Legacy)) {
        let stored = self.files.get(&StateFile::Legacy);
        let mut legacy = stored.map_or_else(Legacy::default, |it| cbor::decode(it).unwrap());
        edit(&mut legacy);
        self.files.insert(StateFile::Legacy, cbor::encode(&legacy));
    }

    /// Adds facts to its own converted state.
    pub(crate) fn inherit(&mut self, facts: &[Inherited]) {
        self.edit_legacy(|legacy| {
            for fact in facts {
                add_proof(legacy, cbor::encode(fact).into());
                if let Inherited::RevokedKeys(node) = fact {
                    legacy.revoked.push(*node);
                }
            }
        });
    }

    pub(super) fn verify_proofs(&mut self, proofs: &[ByteVec], now: Instant) {
        let extend = |known: &Legacy, _: &_| {
            let mut legacy = known.clone();
            proofs
                .iter()
                .for_each(|it| add_proof(&mut legacy, it.clone()));
            (legacy != *known).then_some(legacy)
        };
        self.node.membership_mut().extend_legacy(extend, now);
    }
}

fn add_proof(legacy: &mut Legacy, proof: ByteVec) {
    if let Err(at) = legacy.proofs.binary_search(&proof) {
        legacy.facts.insert(at, cbor::decode(&proof).unwrap());
        legacy.proofs.insert(at, proof);
    }
}
