//! The commands for the access policy and the inbound filter.

mod settings;

use crate::Node;
use access::{Exposure, RegoRequest};
use component::CommandError;
use component::limits::MACHINE_TAGS_MAX;
use ledger::Item;
use policy::{RegoResults, files};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::policy::PolicyFiles;
use wire::{ChunkId, Name};

/// The commands and inputs for the access policy and the inbound filter, from [`Node::access_mut`].
pub struct AccessCommands<'a> {
    pub(crate) node: &'a mut Node,
}

impl AccessCommands<'_> {
    /// Keeps the compiled policy from now on, even in a network without one, for a caller that asks
    /// for it often.
    pub fn keep_policy_table(&mut self) {
        self.node.access.require_table();
    }

    /// Signs and publishes a version of the policy that replaces the versions `parents`. Other
    /// versions are merged with it. Returns its id.
    ///
    /// # Errors
    /// [`CommandError`]; the policy is unchanged.
    pub fn set_policy(
        &mut self,
        files: &PolicyFiles,
        parents: Vec<ChunkId>,
        now: Instant,
    ) -> Result<ChunkId, CommandError> {
        self.node.membership.must_be_admin()?;
        let decision = self.node.access().version(files, parents)?;
        self.confirm_owners(self.node.access().added_services(files), now)?;
        let repeated = self.node.access().repeated_by(files);
        let entry = self.node.membership_mut().command(
            |membership, context| {
                let entry = membership.decide(decision, membership.command(), context)?;
                membership.write_dismissals(&repeated, context)?;
                Ok(entry)
            },
            now,
        )?;
        self.node.route(now);
        // Inside the queue, the event about the new version has not arrived yet.
        self.node.access.outdate_versions(now);
        self.node.run_access(now);
        Ok(ChunkId(entry.0))
    }

    /// Signs a new text of one document, if the policy still has this [`files::digest`]. Returns the
    /// version, unless none was needed.
    ///
    /// # Errors
    /// [`CommandError`]; the policy is unchanged.
    pub fn sign_document(
        &mut self,
        name: &str,
        text: &str,
        digest: &str,
        now: Instant,
    ) -> Result<Option<ChunkId>, CommandError> {
        let access = self.node.access();
        let current = access.policy().signed.clone().unwrap_or_default();
        if files::digest(&current) != digest {
            return Err(CommandError::PolicyChanged);
        }

        let files = files::with_document(&current, name, text);
        let parents = access.policy().history.heads();
        let is_needed = access.needs_version(&files);
        is_needed
            .then(|| self.set_policy(&files, parents, now))
            .transpose()
    }

    /// Attests the owners of names that the policy is about to use, because an unconfirmed claim no
    /// longer counts afterwards.
    pub(super) fn confirm_owners(
        &mut self,
        added: BTreeSet<Name>,
        now: Instant,
    ) -> Result<(), CommandError> {
        self.node.access().must_be_delegated(&added)?;
        for name in added {
            self.node
                .with_naming(|naming, context| naming.attest_owner(name, context), now);
        }
        Ok(())
    }

    /// Signs and publishes a version of the policy with the result of `change`, unless that changes
    /// no file and merges no versions. Returns whether a file has changed.
    ///
    /// # Errors
    /// [`CommandError`]; the policy is unchanged.
    pub fn change_files(
        &mut self,
        change: impl FnOnce(&PolicyFiles) -> PolicyFiles,
        now: Instant,
    ) -> Result<bool, CommandError> {
        let current = self.node.access().files_to_change()?;
        let changed = change(&current);

        let is_changed = changed != *current;
        let parents = self.node.access().policy().history.heads();
        if is_changed || parents.len() > 1 {
            self.set_policy(&changed, parents, now)?;
        }
        Ok(is_changed)
    }

    /// Replaces the tags of a node or guest. Returns its name.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn tag(
        &mut self,
        selector: &str,
        tags: Vec<Name>,
        now: Instant,
    ) -> Result<String, CommandError> {
        self.node.membership.must_be_admin()?;
        if tags.len() > MACHINE_TAGS_MAX {
            return Err(CommandError::TooManyTags);
        }
        if !tags.is_empty() {
            self.node.users().must_lack_owner(selector)?;
        }

        if !self.node.membership().is_guest(selector) {
            let claims = self.node.membership().select_claims(selector)?;
            let wanted = tags.into_iter().map(Item::Tag).collect();
            self.node.membership_mut().replace_items(
                &claims,
                |item| matches!(item, Item::Tag(_)),
                wanted,
                now,
            )?;
            return Ok(claims.name.to_string());
        }

        let guest = self.node.membership().select_guest(selector)?;
        let text: String = tags.iter().map(|tag| format!("{tag}\n")).collect();
        let file = files::of_guest(&guest.name, &guest.addresses());
        self.change_files(|files| files::with(files, &file, &text), now)?;
        Ok(format!("{}@{}", guest.name, guest.host_name))
    }

    /// Adds and removes single tags of a node or guest. Returns its name and all its tags.
    ///
    /// # Errors
    /// [`CommandError`]; the state is unchanged.
    pub fn change_tags(
        &mut self,
        selector: &str,
        add: &[Name],
        remove: &[Name],
        now: Instant,
    ) -> Result<(String, Vec<Name>), CommandError> {
        self.node.membership.must_be_admin()?;
        let mut tags = self.node.access().tags_of(selector)?;
        tags.extend_from_slice(add);
        tags.retain(|tag| !remove.contains(tag));
        tags.sort();
        tags.dedup();
        Ok((self.tag(selector, tags.clone(), now)?, tags))
    }

    /// Sets the owner's inbound filter. With `None`, a public member exposes what it publishes, and
    /// any other member everything.
    pub fn handle_exposure(&mut self, exposure: Option<Exposure>) {
        self.node.access.handle_exposure(exposure);
        self.node.tables.outdate();
    }

    /// Notes that the caller answers [`Self::poll_rego`] by evaluating the
    /// documents, and reports that to the network.
    pub fn handle_rego_support(&mut self, now: Instant) {
        self.node.access.handle_rego_support();
        self.node.report_policy(now);
    }

    /// Questions for the Rego documents. Call it after [`crate::Node::poll_output`], and answer
    /// with [`Self::handle_rego`].
    pub fn poll_rego(&mut self) -> Option<RegoRequest> {
        self.node.access.poll_rego()
    }

    /// Handles the results of a request. Each of its pairs must have one.
    pub fn handle_rego(&mut self, request: &RegoRequest, results: RegoResults) {
        self.node.access.handle_rego(request, results);
    }
}
