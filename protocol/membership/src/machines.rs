//! An admin's decisions about one machine.

use std::net::Ipv4Addr;

use ledger::{Admission, Cause, Decision, Item, MachineState, Standing};
use wire::invite::Terms;
use wire::{Chain, Claims, NodeId};

use super::{Context, Membership, MembershipOutput};
use component::{CommandError, Event};

impl Membership {
    /// Replaces those items of a member that `is_replaced` selects.
    pub fn replace_items(
        &mut self,
        node: NodeId,
        is_replaced: impl Fn(&Item) -> bool,
        wanted: Vec<Item>,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let claims = self.members.claims_of(&node);
        let present: Vec<Item> = claims.into_iter().flat_map(Item::all_of).collect();
        let granted = self.members.granted_items(&node);
        let lost = granted
            .iter()
            .filter(|it| is_replaced(it) && !wanted.contains(it));
        let lost: Vec<Item> = lost.cloned().collect();
        let gained: Vec<Item> = wanted
            .into_iter()
            .filter(|it| !present.contains(it))
            .collect();
        if lost.is_empty() && gained.is_empty() {
            return Ok(());
        }

        let machine = self.record(node, &cause, context)?;
        if !lost.is_empty() {
            self.decide(
                Decision::Remove {
                    machine,
                    items: lost,
                },
                cause.clone(),
                context,
            )?;
        }
        if !gained.is_empty() {
            self.decide(
                Decision::Add {
                    machine,
                    items: gained,
                },
                cause,
                context,
            )?;
        }
        Ok(())
    }

    /// Gives a member another address.
    pub fn assign(
        &mut self,
        node: NodeId,
        ipv4: Ipv4Addr,
        cause: Cause,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let machine = self.record(node, &cause, context)?;
        self.decide(Decision::Assign { machine, ipv4 }, cause, context)?;
        let name = self.members.name_of(&node);
        self.push(MembershipOutput::Event(Event::Reissued(
            node,
            name,
            ipv4.into(),
        )));
        Ok(())
    }

    /// The id of a member's machine. If it has only a lease or a pending join, this first writes
    /// its admission, so that further entries can change it.
    pub fn record(
        &mut self,
        node: NodeId,
        cause: &Cause,
        context: &Context<'_>,
    ) -> Result<NodeId, CommandError> {
        if let Some(machine) = self.members.ledger.machine_of(&node) {
            return Ok(machine.id);
        }
        let is_command = matches!(cause, Cause::Command { .. });
        let admission = self.admission_of(node, is_command)?;

        let cause = if is_command {
            cause.clone()
        } else {
            Cause::Duty
        };
        self.decide(Decision::Admit(Box::new(admission)), cause, context)?;
        Ok(node)
    }

    /// The admission of a node that has only a credential. Unless a person approves it, it rests on
    /// the invite alone: the admin that has signed the credential may have ended.
    pub(super) fn admission_of(
        &self,
        node: NodeId,
        is_approved: bool,
    ) -> Result<Admission, CommandError> {
        let chain = self.members.chain(&node);
        let chain = chain.ok_or_else(|| CommandError::NoSuchNode(node.to_string()))?;
        let claims = chain.claims();
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name.clone()));
        }

        let invite = self.invite_behind(chain);
        let admission = Admission {
            invite: invite.map(|invite| invite.entry),
            owner: chain.terms().and_then(|terms| terms.owner.clone()),
            ..Admission::of(claims, chain.binding())
        };
        match invite {
            _ if is_approved => Ok(admission),
            Some(invite) if invite.terms().is_ephemeral == admission.is_ephemeral => {
                Ok(Admission {
                    items: items_of(invite.terms()),
                    owner: invite.terms().owner.clone(),
                    is_approved: false,
                    ..admission
                })
            }
            // The holder of the root key misses no end of an admin.
            None if self.members.network.root.is_some() => Ok(admission),
            Some(_) | None => Err(CommandError::Unconfirmed(claims.name.clone())),
        }
    }

    /// The invite that the node of a lease or a pending join has proved to hold.
    pub(super) fn invite_behind(&self, chain: &Chain) -> Option<&ledger::Invite> {
        let Claims {
            network,
            node,
            noise_key,
            invite,
            ..
        } = chain.claims();
        let invites = &self.members.ledger.verdict().invites;
        let leased = invite.as_ref().and_then(|it| invites.get(&it.entry));
        let invite = leased.or_else(|| self.members.invite_of(chain))?;
        let proved = chain
            .invite_proof()?
            .verify(&invite.terms().key, network, node, noise_key);
        proved.is_ok().then_some(invite)
    }

    /// Approved admissions for the running ephemeral members whose leases `ends` selects, so that
    /// they stay when the lease no longer counts.
    pub(super) fn admissions_for_leases(&self, ends: impl Fn(&Chain) -> bool) -> Vec<Decision> {
        let has_lease = |chain: &&Chain| {
            let claims = chain.claims();
            let standing = self.members.ledger.standing(&claims.node, Some(chain));
            claims.roles.is_ephemeral && standing == Standing::Leased
        };
        let leases = self
            .members
            .chains()
            .filter(has_lease)
            .filter(|it| ends(it));
        let admissions = leases.filter_map(|it| self.admission_of(it.claims().node, true).ok());
        admissions.map(|it| Decision::Admit(Box::new(it))).collect()
    }

    /// The decisions that admit a machine which may have lost its name, its address or its guests'
    /// addresses meanwhile, each with its cause.
    pub(super) fn readmission(
        &self,
        mut admission: Admission,
        terms: Option<&Terms>,
        cause: Cause,
        context: &mut Context<'_>,
    ) -> Result<Vec<(Decision, Cause)>, CommandError> {
        let id = admission.machine();
        let machine = self.members.ledger.machine(&id);
        let holder = machine
            .as_ref()
            .map_or(admission.keys.node, |machine| machine.keys.node);

        let promised = terms.and_then(|terms| terms.name.as_ref());
        let is_kept = machine.is_some() || admission.is_approved || promised.is_some();
        let name = self.free_name(&admission.name, holder, is_kept, context);
        let name = name.ok_or_else(|| CommandError::NameTaken(admission.name.clone()))?;
        let lost_name = Some(std::mem::replace(&mut admission.name, name));

        let wanted = admission.ipv4;
        let invite = terms.map(|terms| &terms.id);
        if !self.has_address(&holder, wanted) && self.free_address(Some(wanted), invite).is_err() {
            admission.ipv4 = self.any_free_address(admission.is_ephemeral, context)?;
        }

        let mut decisions = vec![];
        if let Some(machine) = machine.filter(|it| it.state != MachineState::Member) {
            let is_taken = |item: &&Item| self.is_block_of_other(item);
            let items: Vec<Item> = machine.items.iter().filter(is_taken).cloned().collect();
            let removal = (!items.is_empty()).then_some(Decision::Remove { machine: id, items });
            decisions.extend(removal.map(|removal| (removal, Cause::Duty)));
        }

        let name = lost_name.filter(|name| *name != admission.name);
        let ipv4 = (wanted != admission.ipv4).then_some(wanted);
        let has_lost = name.is_some() || ipv4.is_some();
        let cause = if has_lost {
            Cause::Conflict { name, ipv4 }
        } else {
            cause
        };
        decisions.push((Decision::Admit(Box::new(admission)), cause));
        Ok(decisions)
    }

    fn is_block_of_other(&self, item: &Item) -> bool {
        let Item::Prefix(block) = item else {
            return false;
        };
        self.members.owners_within(*block).next().is_some()
            || self.members.owner_around(*block).is_some()
    }

    pub(super) fn decide_all(
        &mut self,
        decisions: Vec<(Decision, Cause)>,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        let mut decisions = decisions.into_iter();
        decisions.try_for_each(|(decision, cause)| self.decide(decision, cause, context).map(drop))
    }
}

/// The tags and service names that an invite gives.
pub(super) fn items_of(terms: &Terms) -> Vec<Item> {
    let tags = terms.tags.iter().cloned().map(Item::Tag);
    let services = terms.services.iter().cloned().map(Item::Service);
    tags.chain(services).collect()
}
