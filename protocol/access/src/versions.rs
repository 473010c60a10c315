//! Prepares an admin's next version of the policy, and checks it.

use crate::limits::POLICY_SNAPSHOT_INTERVAL;
use crate::queries::AccessQueries;
use component::CommandError;
use ledger::{Decision, Setback};
use policy::dns::{DnsError, Server};
use policy::{Comparer, Document, files};
use std::collections::BTreeSet;
use std::sync::Arc;
use wire::policy::{CompressedFiles, PolicyFiles};
use wire::{ChunkId, EntryId, Name, NodeId};

impl<'a> AccessQueries<'a> {
    /// The files from which this admin's next version starts.
    pub fn files_to_change(self) -> Result<Arc<PolicyFiles>, CommandError> {
        self.membership.must_be_admin()?;
        match &self.policy().signed {
            Some(files) if !self.policy().is_outdated => Ok(files.clone()),
            // A new version would replace rules that we have never seen.
            Some(_) | None => Err(CommandError::PolicyMissing),
        }
    }

    /// Makes the checks of `AccessCommands::sign_document`, except for that of the role. Returns
    /// whether these files need a new version.
    ///
    /// # Errors
    /// [`CommandError`].
    pub fn check_version(self, files: &PolicyFiles) -> Result<bool, CommandError> {
        if !self.needs_version(files) {
            return Ok(false);
        }
        let decision = self.version(files, self.policy().history.heads())?;
        self.must_be_delegated(&self.added_services(files))?;
        if self.membership.is_admin() {
            self.membership.check_decision(decision)?;
        }
        Ok(true)
    }

    /// The same files still need a version if it merges several, or if this node lacks the latest.
    pub fn needs_version(self, files: &PolicyFiles) -> bool {
        let policy = self.policy();
        policy.signed.as_deref() != Some(files)
            || policy.history.heads().len() > 1
            || policy.is_outdated
    }

    /// The service names that `files` add to the rules.
    pub fn added_services(self, files: &PolicyFiles) -> BTreeSet<Name> {
        let known = BTreeSet::from_iter(self.policy().document.services());
        let document = Document::parse(files::rules(files)).unwrap_or_default();
        let added = document.services().filter(|name| !known.contains(name));
        added.cloned().collect()
    }

    /// A user could have taken a name in advance, so a user's device needs a delegation before the
    /// policy uses it. So does an ephemeral machine, whose claims are never attested.
    pub fn must_be_delegated(self, added: &BTreeSet<Name>) -> Result<(), CommandError> {
        let members = self.membership.members();
        let needs_delegation =
            |node: &NodeId| members.is_user_device(node) || members.is_ephemeral(node);
        let mut undelegated = added.iter().filter_map(|name| {
            let ownership = self.naming.ownership(name, members)?;
            let holder = &ownership.holder;
            let lacks_it =
                ownership.hosts.is_none() && !holder.is_delegated && needs_delegation(&holder.node);
            lacks_it.then_some((name, holder.node))
        });
        let Some((first, node)) = undelegated.next() else {
            return Ok(());
        };

        let others = undelegated.filter(|(_, other)| *other == node);
        let mut names = BTreeSet::from_iter(others.map(|(name, _)| name.clone()));
        names.insert(first.clone());
        // A delegation replaces the earlier one.
        let claims = members.claims_of(&node).into_iter();
        names.extend(claims.flat_map(|claims| claims.services.clone()));
        Err(CommandError::ServiceNotDelegated(
            first.clone(),
            members.name_of(&node),
            names,
        ))
    }

    /// The decision that replaces the versions `parents` with these files.
    pub fn version(
        self,
        files: &PolicyFiles,
        parents: Vec<ChunkId>,
    ) -> Result<Decision, CommandError> {
        if self.policy().files.is_none() && !files.contains_key(files::RULES) {
            return Err(CommandError::PolicyMissing);
        }

        let ledger = self.membership.members().ledger();
        let history = &self.policy().history;
        let highest = history.latest_number().max(self.access.required());
        let number = highest.unwrap_or(0).saturating_add(1);

        // A node may lack a version that was inherited, so none is the base of a difference.
        let is_entry = |parent: &ChunkId| {
            ledger.contains(&EntryId(parent.0)) && ledger.verdict().versions.contains_key(parent)
        };
        let has_base = matches!(&parents[..], [parent] if is_entry(parent));
        let difference = (has_base && !number.is_multiple_of(POLICY_SNAPSHOT_INTERVAL))
            .then(|| files::changes(&history.merged(&parents), files))
            .and_then(|changes| CompressedFiles::new(&changes));
        let all = CompressedFiles::new(files).ok_or(CommandError::PolicyTooLong)?;

        Ok(Decision::Policy {
            number,
            parents,
            is_difference: difference.is_some(),
            files: difference.unwrap_or(all),
        })
    }

    /// The setbacks of the void versions whose changes these files make again.
    pub fn repeated_by(self, files: &PolicyFiles) -> Vec<Setback> {
        let has_text =
            |(name, text): (&String, &String)| files.get(name).map_or("", String::as_str) == text;
        let mut comparer = self.comparer();
        let is_repeated = |setback: &Setback| {
            let changed = comparer.possibly_changed_files(&ChunkId(setback.entry.0));
            changed.is_some_and(|changed| changed.iter().all(has_text))
        };

        let setbacks = self.membership.members().ledger().setbacks().copied();
        setbacks.filter(is_repeated).collect()
    }

    /// Tells what the valid and the void versions have changed.
    pub fn comparer(self) -> Comparer<'a> {
        Comparer::new(&self.policy().history, &self.policy().void)
    }

    /// Checks that a server is in the mesh. A machine is stored by its name, which stays when its
    /// address or keys change.
    pub fn name_server(self, server: &Server) -> Result<Server, CommandError> {
        if let Server::Address(address) = server
            && !self.membership.members().is_inside(*address)
        {
            let is_approved = self
                .membership
                .members()
                .routers()
                .keys()
                .any(|subnet| subnet.contains(address));
            return if is_approved {
                Ok(server.clone())
            } else {
                Err(DnsError::OutsideMesh(*address).into())
            };
        }

        let claims = self.membership.select_claims(&server.to_string())?;
        if claims.roles.is_public() {
            return Err(CommandError::Public(claims.name));
        }
        Ok(Server::Machine(claims.name))
    }
}
