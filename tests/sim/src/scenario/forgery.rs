//! A former admin signs anything, on top of any earlier state. A member passes it on.

use super::Scenario;
use ledger::{Admission, Cause, Decision, Item, Keys, Ledger, Statement};
use node::Identity;
use node::state::{StateFile, decode_ledger};
use wire::invite::{InviteRole, Terms};
use wire::policy::{CompressedFiles, PolicyFiles};
use wire::{Commitment, InviteId, InviteKey};

/// A forged entry claims a time up to this many seconds before its parents.
const BACKDATING_S: u64 = 100_000;

impl Scenario {
    pub(super) fn forge(&mut self) {
        let Some((forger, mut ledger)) = self.any_former_admin() else {
            return;
        };
        if !self.backups.is_empty() && self.random.per_mille(700) {
            let backup = self
                .random
                .one_of(&self.backups)
                .files
                .get(&StateFile::Ledger);
            let stored = backup.and_then(|bytes| decode_ledger(bytes.clone()).ok());
            ledger = stored.map_or(ledger.clone(), |it| {
                Ledger::restore(ledger.scope().clone(), &it)
            });
        }

        for _ in 0..=self.random.below(4) {
            let Some(decision) = self.any_decision(&forger, &ledger) else {
                continue;
            };
            let statement = Statement {
                decision,
                cause: Cause::Command { user: None },
                through: None,
            };
            let latest_s = ledger
                .entries()
                .next_back()
                .map_or(0, |entry| entry.time_s());
            let unix_s = latest_s.saturating_sub(self.random.u64() % BACKDATING_S);
            let written = ledger.write(&statement, &forger.signing, unix_s);
            written.expect("the ledger is small, and the decisions are short");
        }

        let accomplice = self.any_running(|_| true);
        self.world.plant(accomplice, &ledger);
    }

    /// The keys of an admin whose end some Node knows, and the ledger of that Node.
    fn any_former_admin(&mut self) -> Option<(Identity, Ledger)> {
        let witness = self.any_running(|_| true);
        let machines = self.world.machines();
        let ledger = machines[witness].node()?.membership().ledger();
        let former = machines
            .iter()
            .filter(|it| ledger.is_former_admin(&it.id()));
        let former: Vec<&Identity> = former.map(|machine| &machine.identity).collect();
        if former.is_empty() || ledger.has_unsaved() {
            return None;
        }
        Some(((*self.random.one_of(&former)).clone(), ledger.clone()))
    }

    fn any_decision(&mut self, forger: &Identity, ledger: &Ledger) -> Option<Decision> {
        let machines: Vec<_> = ledger.machines().collect();
        let target = machines.get(self.random.below(machines.len().max(1)))?;
        let (machine, node) = (target.id, target.keys.node);
        let items = vec![Item::Tag(self.any_name())];
        let network = ledger.scope().network();

        Some(match self.random.below(13) {
            0 => {
                let puppet = Identity::generate(self.random.bytes());
                let keys = Keys {
                    node: puppet.node(),
                    noise_key: puppet.noise_key(),
                    binding: puppet.binding(&network),
                };
                self.admission(keys)
            }
            1 => self.admission(target.keys),
            2 | 3 => Decision::Revoke { machine, node },
            4 => Decision::Rename {
                machine,
                name: self.any_name(),
            },
            5 => Decision::Assign {
                machine,
                ipv4: self.any_address(),
            },
            6 if self.random.per_mille(500) => Decision::Add { machine, items },
            6 => Decision::Remove { machine, items },
            7 => Decision::Cancel(*ledger.verdict().invites.keys().next_back()?),
            8 => {
                let signed = self.any_terms().sign(&network, &forger.signing);
                Decision::Invite(signed.bytes().to_vec().into())
            }
            9 => Decision::NetworkKey {
                epoch: 1 + self.random.below(100) as u32,
                commitment: Commitment(self.random.bytes()),
            },
            10 => Decision::Policy {
                number: 1 + self.random.below(100) as u64,
                parents: vec![],
                files: CompressedFiles::new(&PolicyFiles::new())?,
                is_difference: false,
            },
            11 if self.random.per_mille(500) => Decision::Leave {
                machine: forger.node(),
            },
            11 => Decision::Dismiss(ledger.setbacks().copied().collect()),
            _ => ledger.end_of(node)?,
        })
    }

    fn admission(&mut self, keys: Keys) -> Decision {
        Decision::Admit(Box::new(Admission {
            keys,
            name: self.any_name(),
            ipv4: self.any_address(),
            items: vec![],
            is_ephemeral: false,
            is_approved: true,
            invite: None,
            successor_of: None,
            owner: None,
        }))
    }

    fn any_terms(&mut self) -> Terms {
        Terms {
            id: InviteId(self.random.bytes()),
            key: InviteKey::of_secret(&self.random.bytes()),
            expires_s: u64::from(u32::MAX),
            role: InviteRole::Member,
            uses: None,
            is_ephemeral: false,
            name: None,
            ipv4: None,
            tags: vec![],
            services: vec![],
            replaces: None,
            epoch: None,
            commitment: None,
            policy_number: None,
            owner: None,
            workload: None,
        }
    }
}
