//! The public functions for the access policy.

use crate::limits::TAG_SERIAL_STEP;
use crate::node::AccessCommands;
use crate::node::AccessQueries;
use crate::node::CommandError;
use crate::node::access::{PolicyView, RegoRequest, inventory};
use policy::{Inventory, RegoResults, Table, files};
use std::sync::Arc;
use std::time::Instant;
use wire::credential::TAGS_MAX;
use wire::policy::{PolicyChunk, PolicyFiles, PolicyVersion, VersionHeader};
use wire::record::{Content, OWNER_POLICIES_MAX};
use wire::{ChunkId, Kind, Name, NodeId, Record};

impl AccessCommands<'_> {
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
        let signed_s = self.node.network_s(now);
        self.node.membership.must_be_admin()?;
        if self.node.access().policy().files.is_none() && !files.contains_key(files::RULES) {
            return Err(CommandError::PolicyMissing);
        }

        // A plain count, so that no clock decides which version applies. `membership::is_ahead`
        // limits it.
        let records = self.node.directory.registry().of_kind(Kind::Policy);
        let numbers = records
            .filter(|it| !self.node.members().is_void_record(it))
            .map(|it| it.body().sequence);
        let highest = numbers.chain(self.node.access.required()).max();
        let number = highest.unwrap_or(0).saturating_add(1);

        let header = VersionHeader {
            number,
            signed_s,
            parents,
        };
        let chunks = PolicyVersion::sign(
            header,
            files,
            self.node.members().own(),
            &self.node.identity.signing,
        );
        let chunks = chunks.ok_or(CommandError::PolicyTooLong)?;
        let id = chunks[0].id();

        self.publish_chunks(chunks, now);
        self.node.run_access(now);
        if self.node.access.required() == Some(number) {
            Ok(id)
        } else {
            Err(CommandError::PolicyAhead)
        }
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
        if tags.len() > TAGS_MAX {
            return Err(CommandError::TooManyTags);
        }

        if !self.node.naming().is_guest(selector) {
            let mut claims = self
                .node
                .membership
                .select_claims(selector, &self.node.naming)?;
            if claims.tags != tags {
                claims.tags = tags;
                claims.serial = claims.serial.saturating_add(TAG_SERIAL_STEP);
            }
            return Ok(self.node.amend(claims, now)?.name.to_string());
        }

        let guest = self.node.naming().select_guest(selector)?;
        let PolicyView { history, files, .. } = self.node.access().policy().clone();
        let files = files.unwrap_or_default();
        if files::guest_tags(&files, &guest.name, &guest.addresses()) != tags {
            let text: String = tags.iter().map(|tag| format!("{tag}\n")).collect();
            let file = files::of_guest(&guest.name, &guest.addresses());
            self.set_policy(&files::with(&files, &file, &text), history.heads(), now)?;
        }
        Ok(format!("{}@{}", guest.name, guest.host_name))
    }

    /// Questions for the Rego documents. Call it after [`crate::Node::poll_output`], and answer
    /// with [`crate::AccessCommands::handle_rego`].
    pub fn poll_rego(&mut self) -> Option<RegoRequest> {
        self.node.access.poll_rego()
    }

    /// Handles the results of a request. Each of its pairs must have one.
    pub fn handle_rego(&mut self, request: &RegoRequest, results: RegoResults) {
        self.node.access.handle_rego(request, results);
    }

    /// Publishes an admin's chunks as our own, so that neither the rules nor their history change
    /// with its revocation or demotion.
    pub(crate) fn take_over_policy(&mut self, admin: NodeId, now: Instant) {
        let records = self.node.directory.registry().of_owner(Kind::Policy, admin);
        let valid = records.filter(|record| !self.node.members().is_void_record(record));
        // The latest come first. Half of our quota stays for our own history.
        let chunks = valid
            .filter_map(Record::policy_chunk)
            .take(OWNER_POLICIES_MAX / 2)
            .collect();
        self.publish_chunks(chunks, now);
    }

    /// Drops the policy records of an admin that the root key has revoked.
    pub(crate) fn forget_policy_of(&mut self, admin: NodeId, now: Instant) {
        if self
            .node
            .directory
            .registry()
            .of_owner(Kind::Policy, admin)
            .next()
            .is_some()
        {
            self.node.directory.forget_owner(Kind::Policy, admin);
            self.node.access.handle_revoked_records(now);
        }
    }

    fn publish_chunks(&mut self, chunks: Vec<PolicyChunk>, now: Instant) {
        for chunk in chunks {
            let number = chunk.number;
            let by = Box::new(self.node.members().own().clone());
            let content = Content::Policy { chunk, by };
            self.node.with_directory(
                |directory, context| directory.put(content, number, context, now),
                now,
            );
        }
    }
}

impl<'a> AccessQueries<'a> {
    /// The access policy.
    #[must_use]
    pub fn policy(self) -> &'a PolicyView {
        self.node.access.policy()
    }

    /// The machines and subnets that rules can name; [`crate::add_service`] adds services.
    #[must_use]
    pub fn inventory(self) -> Inventory {
        let files = self.policy().files.clone().unwrap_or_default();
        inventory(
            self.node.members(),
            &self.node.naming,
            &files,
            self.node.clock.last_set_s(),
        )
    }

    /// The compiled policy, for [`Table::grants`]. It changes only with an
    /// [`crate::Output::Publish`] or [`crate::Output::Zone`]. In a network without a policy, each
    /// call may compile a table with the default grants.
    #[must_use]
    pub fn policy_table(self) -> Arc<Table> {
        let compile = || {
            Arc::new(Table::compile(
                self.policy().document.clone(),
                self.inventory(),
                &[],
            ))
        };
        self.node.access.table().cloned().unwrap_or_else(compile)
    }
}
