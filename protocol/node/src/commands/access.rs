//! The public functions for the access policy.

pub(crate) mod dns;
pub(crate) mod inbound;
pub(crate) mod reports;

use crate::Node;
use crate::limits::POLICY_SNAPSHOT_INTERVAL;
use access::{PolicyView, RegoRequest, inventory};
use component::CommandError;
use component::limits::MACHINE_TAGS_MAX;
use ipnet::IpNet;
use ledger::{Decision, Item, Setback};
use policy::{Comparer, Document, Inventory, Prospects, RegoResults, Table, Traffic, files};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use wire::policy::{CompressedFiles, PolicyFiles};
use wire::user::Owner;
use wire::{ChunkId, EntryId, Name, NodeId};

/// The commands and inputs for the access policy and the inbound filter, from [`Node::access_mut`].
pub struct AccessCommands<'a> {
    pub(crate) node: &'a mut Node,
}

/// The queries for the access policy and the inbound filter, from [`Node::access`].
#[derive(Clone, Copy)]
pub struct AccessQueries<'a> {
    pub(crate) node: &'a Node,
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
        let entry = self.node.command(
            |membership, context| {
                let entry = membership.decide(decision, membership.command(), context)?;
                membership.write_dismissals(&repeated, context)?;
                Ok(entry)
            },
            now,
        )?;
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
    pub(crate) fn change_files(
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

        if !self.node.naming().is_guest(selector) {
            let claims = self
                .node
                .membership
                .select_claims(selector, &self.node.naming)?;
            let wanted = tags.into_iter().map(Item::Tag).collect();
            self.node
                .replace_items(&claims, |item| matches!(item, Item::Tag(_)), wanted, now)?;
            return Ok(claims.name.to_string());
        }

        let guest = self.node.naming().select_guest(selector)?;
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

    /// Questions for the Rego documents. Call it after [`crate::Node::poll_output`], and answer
    /// with [`crate::commands::access::AccessCommands::handle_rego`].
    pub fn poll_rego(&mut self) -> Option<RegoRequest> {
        self.node.access.poll_rego()
    }

    /// Handles the results of a request. Each of its pairs must have one.
    pub fn handle_rego(&mut self, request: &RegoRequest, results: RegoResults) {
        self.node.access.handle_rego(request, results);
    }
}

impl<'a> AccessQueries<'a> {
    /// The access policy.
    #[must_use]
    pub fn policy(self) -> &'a PolicyView {
        self.node.access.policy()
    }

    /// Whether the policy allows this machine nothing in an approved subnet.
    #[must_use]
    pub fn denies_subnet(self, subnet: &IpNet) -> bool {
        let table = self.node.access.table();
        table.is_some_and(|it| !it.allows_subnet(self.node.identity.node(), subnet))
    }

    /// Whether the policy is known to deny this machine some traffic to an address in the mesh.
    #[must_use]
    pub fn denies(self, address: IpAddr, traffic: Traffic) -> bool {
        let denies = |table: &Arc<Table>| {
            let from = table.position_of(self.node.identity.node())?;
            let to = table.party_at(address, None).filter(|to| *to != from)?;
            // Rego documents are evaluated only for machines with a session.
            let machine = table.inventory().machines.get(to);
            let is_pending = machine.is_some_and(|it| self.node.access.rego.is_pending(&it.node));
            Some(!is_pending && !table.allows(from, to, traffic))
        };
        self.node.access.table().and_then(denies) == Some(true)
    }

    /// The files from which this admin's next version starts.
    pub(super) fn files_to_change(self) -> Result<Arc<PolicyFiles>, CommandError> {
        self.node.membership.must_be_admin()?;
        match &self.policy().signed {
            Some(files) if !self.policy().is_outdated => Ok(files.clone()),
            // A new version would replace rules that we have never seen.
            Some(_) | None => Err(CommandError::PolicyMissing),
        }
    }

    pub(crate) fn tags_of(self, selector: &str) -> Result<Vec<Name>, CommandError> {
        if !self.node.naming().is_guest(selector) {
            return Ok(self
                .node
                .membership
                .select_claims(selector, &self.node.naming)?
                .tags);
        }
        let guest = self.node.naming().select_guest(selector)?;
        let files = self.policy().signed.clone().unwrap_or_default();
        Ok(files::guest_tags(&files, &guest.name, &guest.addresses()))
    }

    /// Makes the checks of [`AccessCommands::sign_document`], except for that of the role. Returns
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
        if self.node.membership.is_admin() {
            self.node.membership.check_decision(decision)?;
        }
        Ok(true)
    }

    /// The same files still need a version if it merges several, or if this node lacks the latest.
    fn needs_version(self, files: &PolicyFiles) -> bool {
        let policy = self.policy();
        policy.signed.as_deref() != Some(files)
            || policy.history.heads().len() > 1
            || policy.is_outdated
    }

    /// The service names that `files` add to the rules.
    fn added_services(self, files: &PolicyFiles) -> BTreeSet<Name> {
        let known = BTreeSet::from_iter(self.policy().document.services());
        let document = Document::parse(files::rules(files)).unwrap_or_default();
        let added = document.services().filter(|name| !known.contains(name));
        added.cloned().collect()
    }

    /// A user could have taken a name in advance, so a user's device needs a delegation before the
    /// policy uses it. So does an ephemeral machine, whose claims are never attested.
    fn must_be_delegated(self, added: &BTreeSet<Name>) -> Result<(), CommandError> {
        let members = self.node.members();
        let needs_delegation =
            |node: &NodeId| members.is_user_device(node) || members.is_ephemeral(node);
        let mut undelegated = added.iter().filter_map(|name| {
            let ownership = self.node.naming.ownership(name, members)?;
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
    fn version(self, files: &PolicyFiles, parents: Vec<ChunkId>) -> Result<Decision, CommandError> {
        if self.policy().files.is_none() && !files.contains_key(files::RULES) {
            return Err(CommandError::PolicyMissing);
        }

        let ledger = &self.node.members().ledger;
        let history = &self.policy().history;
        let highest = history.latest_number().max(self.node.access.required());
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
    fn repeated_by(self, files: &PolicyFiles) -> Vec<Setback> {
        let has_text =
            |(name, text): (&String, &String)| files.get(name).map_or("", String::as_str) == text;
        let mut comparer = self.comparer();
        let is_repeated = |setback: &Setback| {
            let changed = comparer.possibly_changed_files(&ChunkId(setback.entry.0));
            changed.is_some_and(|changed| changed.iter().all(has_text))
        };

        let setbacks = self.node.members().ledger.setbacks().copied();
        setbacks.filter(is_repeated).collect()
    }

    /// Tells what the valid and the void versions have changed.
    pub(crate) fn comparer(self) -> Comparer<'a> {
        Comparer::new(&self.policy().history, &self.policy().void)
    }

    /// The machines and subnets that rules can name; [`access::add_service`] adds services.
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

    /// The names that machines can get later.
    #[must_use]
    pub fn prospects(self, now: Instant) -> Prospects {
        let users = self.node.ledger().verdict().users.iter();
        let users = users.map(|(name, user)| Owner {
            user: name.clone(),
            groups: user.groups.iter().cloned().collect(),
            is_approved: user.is_approved,
        });

        let sso = self.node.logins().settings();
        let mapped = sso.provider.iter().flat_map(|provider| &provider.groups);
        let invites = self.node.invites(now).into_iter();
        let invites = invites.filter(|invite| invite.state.may_admit());
        let of_workloads = sso.workloads.values().flat_map(|it| it.tag_names());
        Prospects {
            users: users.collect(),
            groups: mapped.filter_map(|(_, group)| group.parse().ok()).collect(),
            tags: invites
                .flat_map(|it| it.terms.tags)
                .chain(of_workloads)
                .collect(),
        }
    }

    /// The compiled policy, for [`Table::grants`]. It changes only with an
    /// [`crate::Output::Publish`] or [`crate::Output::Zone`]. In a network without a policy, each
    /// call before [`AccessCommands::keep_policy_table`] may compile a table with the default grants.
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
