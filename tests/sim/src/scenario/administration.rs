//! Random decisions of admins, who act on whatever their own Node knows.

use super::{MACHINES_MAX, Scenario};
use crate::world::{Violation, any_member};
use ledger::Office;
use node::state::StateFile;
use node::{CommandError, InviteRequest, Node};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};
use wire::invite::InviteRole;
use wire::{Candidate, Name};

/// Machines that may be added after the beginning.
const NEWCOMERS_MAX: usize = 4;
/// Long enough for an entry or an enrolment to arrive under most conditions.
const SPREADING: Duration = Duration::from_secs(2);
/// Few names, so that machines compete for them.
pub(super) const NAMES: [&str; 3] = ["web", "db", "twin"];

/// The files of a machine at some earlier time.
pub(super) struct Backup {
    pub(super) machine: usize,
    pub(super) files: BTreeMap<StateFile, Vec<u8>>,
}

impl Scenario {
    /// Performs one random action that concerns the ledger.
    pub(super) fn administer(&mut self) -> Result<(), Violation> {
        self.back_up();
        match self.random.below(100) {
            0..8 => self.newcomer_of_any_admin(),
            8..12 => self.race_for_invite()?,
            12..17 => self.use_earlier_invite(),
            17..22 => self.cancel_invite(),
            22..28 => self.assign(),
            28..33 => self.rename(),
            33..39 => self.tag(),
            39..48 => self.revoke(),
            48..57 => self.promote(),
            57..65 => self.demote(),
            65..69 => self.leave(),
            69..74 => self.approve(),
            74..76 => self.widen_cut(),
            76..78 => self.dismiss(),
            78..80 => self.recover_root_key(),
            80..85 => self.restore_backup(),
            85..93 => self.forge(),
            _ => self.divide(),
        }
        Ok(())
    }

    /// Does what `status` asks of the founder, so that all nodes end their holds.
    pub(super) fn settle_problems(&mut self) {
        let Some(founder) = self.world.machines()[0].node() else {
            return;
        };
        let offices = founder.membership().ledger().verdict().offices.iter();
        let resigned = offices.filter(|(_, office)| **office == Office::Resigned);
        let resigned: Vec<String> = resigned.map(|(node, _)| node.to_string()).collect();
        let has_setbacks = founder.membership().ledger().setbacks().next().is_some();

        for admin in resigned {
            self.world
                .command(0, |node, now| node.membership_mut().revoke(&admin, now));
        }
        if has_setbacks {
            self.world.dismiss(0);
        }
    }

    fn back_up(&mut self) {
        let machine = self.any_machine();
        let source = &self.world.machines()[machine];
        if source.is_enrolled() {
            let files = source.disk.files.clone();
            self.backups.push(Backup { machine, files });
        }
    }

    /// Restores a machine, which may have left or lost its role since. It invites at once.
    fn restore_backup(&mut self) {
        if self.backups.is_empty() {
            return;
        }
        let Backup { machine, files } = self.random.one_of(&self.backups);
        let machine = *machine;
        self.world.restore(machine, files.clone());
        self.left.retain(|left| *left != machine);

        if self.random.per_mille(500) {
            self.newcomer(machine);
        }
    }

    fn newcomer_of_any_admin(&mut self) {
        let issuer = self.any_admin();
        self.newcomer(issuer);
    }

    /// Makes an invite, which up to two machines use at once.
    fn newcomer(&mut self, issuer: usize) {
        let is_admin = self.random.per_mille(200);
        let address = self.any_address();
        let mut request = any_member();
        if self.random.per_mille(300) {
            request.uses = *self.random.one_of(&[None, Some(2)]);
        } else {
            request = InviteRequest {
                role: if is_admin {
                    InviteRole::Admin
                } else {
                    InviteRole::Member
                },
                address: self.random.per_mille(300).then_some(address.into()),
                ..request
            };
        }
        let Some(invite) = self.world.invite(issuer, &request) else {
            return;
        };

        for _ in 0..self.random.below(3) {
            self.join(&invite);
        }
        self.invites.push(invite);
    }

    /// Two admins cannot reach each other. One admits a machine, while the other cancels its invite
    /// or admits another machine with it.
    fn race_for_invite(&mut self) -> Result<(), Violation> {
        let (maker, other) = (self.any_admin(), self.any_admin());
        let Some(mut invite) = self.world.invite(maker, &any_member()) else {
            return Ok(());
        };
        self.world.run_for(SPREADING)?;

        self.join(&invite);
        let machines = 0..self.world.machines().len();
        self.world.network.groups = machines.map(|it| usize::from(it == other)).collect();

        if self.random.per_mille(500) {
            let id = invite.id.to_string();
            self.world.command(other, |node, now| {
                node.membership_mut().cancel_invite(&id, now)
            });
        } else {
            let addresses = self.world.machines()[other].addresses.iter();
            invite.addresses = addresses.filter_map(|it| Candidate::new(*it)).collect();
            self.world.network.groups.push(1);
            self.join(&invite);
        }
        self.world.run_for(SPREADING)
    }

    fn use_earlier_invite(&mut self) {
        if !self.invites.is_empty() {
            let invite = self.random.one_of(&self.invites).clone();
            self.join(&invite);
        }
    }

    fn join(&mut self, invite: &wire::Invite) {
        if self.world.machines().len() < MACHINES_MAX + NEWCOMERS_MAX {
            let joiner = self.add_machine();
            self.world.join(joiner, invite);
        }
    }

    fn cancel_invite(&mut self) {
        if !self.invites.is_empty() {
            let id = self.random.one_of(&self.invites).id.to_string();
            let admin = self.any_admin();
            self.world.command(admin, |node, now| {
                node.membership_mut().cancel_invite(&id, now)
            });
        }
    }

    fn assign(&mut self) {
        let address = IpAddr::V4(self.any_address());
        let (admin, machine) = (self.any_admin(), self.any_machine());
        self.decide(admin, machine, |node, id, now| {
            node.membership_mut().assign(id, address, now)
        });
    }

    fn rename(&mut self) {
        let name = self.any_name();
        let (admin, machine) = (self.any_admin(), self.any_machine());
        self.decide(admin, machine, |node, id, now| {
            node.membership_mut().rename(Some(id), name, now)
        });
    }

    fn tag(&mut self) {
        let tags = (0..self.random.below(2)).map(|_| self.any_name()).collect();
        let (admin, machine) = (self.any_admin(), self.any_machine());
        self.decide(admin, machine, |node, id, now| {
            node.access_mut().tag(id, tags, now)
        });
    }

    /// Machine 0 is never revoked or demoted.
    fn revoke(&mut self) {
        let (admin, machine) = (self.any_admin(), self.any_machine());
        if machine != 0 {
            self.decide(admin, machine, |node, name, now| {
                node.membership_mut().revoke(name, now)
            });
        }
    }

    fn promote(&mut self) {
        let (holder, machine) = (self.any_holder_of_root_key(), self.any_machine());
        self.decide(holder, machine, |node, name, now| {
            node.membership_mut().promote(name, now)
        });
    }

    fn demote(&mut self) {
        let (holder, admin) = (self.any_holder_of_root_key(), self.any_admin());
        if admin != 0 {
            self.decide(holder, admin, |node, name, now| {
                node.membership_mut().demote(name, now)
            });
        }
    }

    fn approve(&mut self) {
        let (admin, machine) = (self.any_admin(), self.any_machine());
        self.decide(admin, machine, |node, name, now| {
            node.membership_mut().approve(name, now)
        });
    }

    /// Lets a void entry of a former admin count.
    fn widen_cut(&mut self) {
        let holder = self.any_holder_of_root_key();
        let node = self.world.machines()[holder].node();
        let setback = node.and_then(|node| node.membership().ledger().setbacks().next().copied());
        if let Some(entry) = setback.map(|setback| setback.entry.to_string()) {
            self.world.command(holder, |node, now| {
                node.membership_mut().approve_entry(&entry, now)
            });
        }
    }

    fn dismiss(&mut self) {
        let machine = self.any_machine();
        self.world.dismiss(machine);
    }

    /// Makes another machine a holder of the root key.
    fn recover_root_key(&mut self) {
        let machine = self.any_machine();
        if let Some(Ok(keys)) = self.world.command(0, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        }) {
            self.world.command(machine, |node, now| {
                node.membership_mut().recover(&keys, now)
            });
        }
    }

    fn leave(&mut self) {
        let machine = if self.random.per_mille(500) {
            self.any_admin()
        } else {
            self.any_machine()
        };
        if machine != 0
            && let Some(Ok(())) = self
                .world
                .command(machine, |node, now| node.membership_mut().leave(false, now))
        {
            self.world.stop(machine);
            self.left.push(machine);
        }
    }

    /// Runs a command about a machine.
    fn decide<T>(
        &mut self,
        admin: usize,
        about: usize,
        command: impl FnOnce(&mut Node, &str, Instant) -> Result<T, CommandError>,
    ) {
        let id = self.world.machines()[about].id().to_string();
        self.world
            .command(admin, |node, now| command(node, &id, now));
    }

    fn any_holder_of_root_key(&mut self) -> usize {
        self.any_running(|view| view.has_root_key)
    }

    pub(super) fn any_address(&mut self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, 1 + self.random.below(12) as u8)
    }

    pub(super) fn any_name(&mut self) -> Name {
        let name = self.random.one_of(&NAMES);
        name.parse().expect("the names are valid labels")
    }
}
