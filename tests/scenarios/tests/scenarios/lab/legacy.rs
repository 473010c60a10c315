//! Networks from before the ledger, with the proofs of [`sim::legacy`].

use super::Lab;
use component::state::{self, StateFile};
use keys::Identity;
use ledger::{Admission, Inherited, InheritedMachine, InheritedRole, Legacy};
use membership::state::Network;
use sim::legacy::add_proof;
use wire::enrolment::Contact;
use wire::{Chain, Claims, Roles, cbor};

impl Lab {
    /// Like [`Lab::with`], but all machines have just been converted, and are off. Each knows the
    /// credentials of all.
    pub(crate) fn converted(names: &[&str]) -> Self {
        let mut lab = Self::new();
        lab.world.kill(0);
        let mut network = lab.network(0);
        let mut claims = network.chain.claims().clone();
        claims.roles.needs_ledger = false;
        let root = network.root.as_ref().unwrap();
        network.chain = Chain::of_root(claims, network.chain.binding(), root);
        network.entries.clear();
        lab[0].disk.files.clear();
        lab.write_network(0, &network);
        for name in names {
            lab.add_old_member(name);
        }

        let all = 0..lab.machines().len();
        let facts = Vec::from_iter(all.clone().map(|at| fact(&lab.network(at).chain)));
        for at in all.clone() {
            let others = all.clone().filter(|other| *other != at);
            let contacts = Vec::from_iter(others.map(|other| lab.contact(other)));
            lab[at]
                .disk
                .files
                .insert(StateFile::Contacts, state::encode(&contacts).to_vec());
            lab.inherit(at, &facts);
        }
        lab
    }

    fn add_old_member(&mut self, name: &str) {
        let host = self.machines().len() as u8 + 1;
        let identity = Identity::generate([200 + host; 32]);
        let founder = self.network(0);
        let own = &founder.chain;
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
                .extend(claims, binding, &self[0].identity.signing)
                .unwrap(),
            root: None,
            ..founder
        };

        let at = self.add(identity, name, host);
        self.write_network(at, &network);
    }

    /// Starts these machines, and lets them meet.
    pub(crate) fn start_all(&mut self, machines: &[usize]) {
        machines.iter().for_each(|at| self.restart(*at));
        self.run(std::time::Duration::from_secs(20));
    }

    fn contact(&self, at: usize) -> Contact {
        Contact {
            node: self.id(at),
            noise_key: self[at].identity.noise_key(),
            candidates: self.remote(at).candidate().into_iter().collect(),
        }
    }

    /// Changes the legacy on a machine's disk.
    pub(crate) fn edit_legacy(&mut self, at: usize, edit: impl FnOnce(&mut Legacy)) {
        let files = &mut self[at].disk.files;
        let stored = files.get(&StateFile::Legacy);
        let mut legacy = stored.map_or_else(Legacy::default, |it| cbor::decode(it).unwrap());
        edit(&mut legacy);
        files.insert(StateFile::Legacy, cbor::encode(&legacy));
    }

    /// Adds facts to a machine's converted state.
    pub(crate) fn inherit(&mut self, at: usize, facts: &[Inherited]) {
        self.edit_legacy(at, |legacy| {
            for fact in facts {
                add_proof(legacy, cbor::encode(fact).into());
                if let Inherited::RevokedKeys(node) = fact {
                    legacy.revoked.push(*node);
                }
            }
        });
    }
}

/// A credential as a fact.
pub(crate) fn fact(chain: &Chain) -> Inherited {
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
