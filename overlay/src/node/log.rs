//! Writes this admin's entries of the event log, and collects the records from which [`crate::log`]
//! builds it.
//!
//! Every credential and revocation that this node publishes passes through
//! [`Node::publish_and_log`], and the policy has its own signed history. Only other actions need a
//! call of [`Node::log_action`].

use super::{CommandError, Node};
use crate::limits::{EPHEMERAL_COUNT_DELAY_S, REQUESTED_ENTRIES_MAX};
use crate::log::{Credential, LogSources, Statement, Verb, credential_change, invites};
use std::collections::BTreeSet;
use std::time::Instant;
use wire::record::{Action, Change, Content, Key};
use wire::{Chain, Claims, Kind, Name, NodeId, Record};

impl Node {
    /// A snapshot of the records that make up the event log. Reading it takes longer, and needs no
    /// Node.
    ///
    /// # Errors
    /// [`CommandError::Public`], because public members do not receive the log.
    pub fn log_sources(&self) -> Result<LogSources, CommandError> {
        self.must_be_invited()?;
        let members = self.members();
        let registry = self.directory.registry();

        let credential = |chain: &Chain| {
            let signer = chain
                .admin()
                .map_or(NodeId(*chain.root()), |admin| admin.node);
            let key = Key {
                kind: Kind::Reissue,
                owner: signer,
                name: chain.claims().node.to_string(),
            };
            let credential = Credential {
                claims: chain.claims().clone(),
                signer: chain.admin().map(|admin| admin.node),
                published_s: registry.get(&key).map(|record| record.body().not_before_s),
                is_void: members.signer_is_revoked(chain) || chain.is_provisional(),
                was_admin: chain.is_of_root() || members.is_demoted(&chain.claims().node),
            };
            (chain.claims().node, credential)
        };

        // The admissions of public and ephemeral members have no entries, and must not appear as
        // unlogged changes.
        let chains = members
            .chains()
            .filter(|chain| !chain.claims().roles.has_lease());

        let date_s = |key: &Key| {
            registry
                .get(key)
                .map_or(0, |record| record.body().not_before_s)
        };
        let of_invites = members
            .invites()
            .flat_map(|invite| invites::statements(invite, date_s));
        let others = [Kind::Epoch, Kind::GuestRemoval]
            .into_iter()
            .flat_map(|kind| registry.of_kind(kind));

        Ok(LogSources {
            entries: self.directory.log_entries().cloned().collect(),
            sealed: self.directory.sealed_logs().collect(),
            full_seals: self.directory.full_seals().collect(),
            former_admins: self.former_admins(),
            credentials: chains.map(credential).collect(),
            revocations: registry.of_kind(Kind::Revocation).cloned().collect(),
            statements: of_invites
                .chain(others.filter_map(Statement::of_record))
                .collect(),
            policies: self.access().policy().history.clone(),
        })
    }

    /// Publishes a record of membership, and adds it to our log unless it only renews a credential.
    pub(super) fn publish_and_log(
        &mut self,
        content: &Content,
        key: &Key,
        with_root: bool,
        now: Instant,
    ) {
        let root = if with_root {
            self.members().network.root.clone()
        } else {
            None
        };
        if let Content::Revocation { node, by_root, .. } = content {
            self.log_revocation(*node, *by_root, now);
        }

        let (Content::Reissue { chain } | Content::Demotion { chain, .. }) = content else {
            return self.publish_record(content, key, root.as_ref(), now);
        };
        let signed = self
            .members()
            .chain(&chain.claims().node)
            .filter(|chain| !chain.is_provisional());
        let before = signed.map(|chain| chain.claims().clone());

        // Ephemeral members would soon fill the log with their admissions, and with the conflicts
        // that admins settle.
        let is_routine = chain.claims().roles.is_ephemeral
            && before.as_ref().is_none_or(|before| {
                self.members().has_lost(before) && has_same_access(before, chain.claims())
            });

        // The credential comes first, because it may make this node an admin.
        self.publish_record(content, key, root.as_ref(), now);
        if !is_routine {
            self.log_credential(before.as_ref(), chain.claims(), now);
        }
    }

    fn log_credential(&mut self, before: Option<&Claims>, after: &Claims, now: Instant) {
        if let Some(mut change) = credential_change(before, after) {
            if before.is_none() {
                change
                    .claims
                    .extend(invites::origin(&after.node, self.members()));
            }
            self.append_to_log(Change::Credential(change), now);
        }
        if before.is_some_and(|before| before.roles.admin != after.roles.admin) {
            self.set_sealed(after.node, !after.roles.admin, now);
        }
    }

    fn log_revocation(&mut self, node: NodeId, by_root: bool, now: Instant) {
        // A node that leaves has no log. Its revocation is the event.
        if node == self.identity.node() {
            return;
        }

        let members = self.members();
        // A node that replaces another one keeps its IPv6 address.
        let address = members.chain(&node).map(|chain| chain.claims().ipv6());
        let has_successor = members
            .iter()
            .any(|other| other.node != node && Some(other.ipv6()) == address);
        let verb = if members.is_revoked_by_others(&node, by_root) {
            Verb::ConfirmedRevocation
        } else if has_successor {
            Verb::RevokedOldKeys
        } else {
            Verb::Revoked
        };
        let action = verb.of_node(node, members.name_of(&node).as_str());

        if members.network.replaces == Some(node) {
            // Our predecessor signed our credential, and stopped at once.
            self.log_credential(None, &self.claims().clone(), now);
        }
        self.log_action(action, now);
        if by_root {
            self.set_sealed(node, true, now);
        }
    }

    /// Adds the first certificate for a name that we issue to a permanent member. Renewals are no
    /// events.
    pub(super) fn log_certificate(&mut self, node: NodeId, name: &Name, now: Instant) {
        let action = Verb::Certified
            .of_node(node, self.name_of(&node).as_str())
            .with("name", name);
        let mut count = 0;
        for change in self.directory.own_entries_about(node) {
            let Change::Other(other) = change else {
                continue;
            };
            if other.name == action.name && other.details == action.details {
                return;
            }
            count += 1;
        }
        if count < REQUESTED_ENTRIES_MAX && !self.members().is_ephemeral(&node) {
            self.log_action(action, now);
        }
    }

    /// Whether our log has room for another change that a member requests for its credential.
    /// Without this limit, a member could flush our log.
    pub(super) fn may_log_request_of(&self, node: NodeId) -> bool {
        let changes = self.directory.own_entries_about(node);
        changes
            .filter(|change| matches!(change, Change::Credential(_)))
            .count()
            < REQUESTED_ENTRIES_MAX
    }

    /// Adds an action of this admin to the log.
    pub(super) fn log_action(&mut self, action: Action, now: Instant) {
        self.append_to_log(Change::Other(action), now);
    }

    fn append_to_log(&mut self, change: Change, now: Instant) {
        self.with_directory(
            |directory, context| directory.append_to_log(change, context, now),
            now,
        );
    }

    /// Does an admin's regular upkeep. The root key seals the logs that it could not seal when
    /// their admins ended.
    pub(super) fn review_log(&mut self, now: Instant) {
        self.log_ephemeral_counts(now);
        if self.members().network.root.is_none() {
            return;
        }
        for admin in self.former_admins() {
            if !self.is_promotion_pending(admin) {
                self.set_sealed(admin, true, now);
            }
        }
    }

    /// Whether the root key has changed the seal of a demoted admin since the demotion. If the log
    /// is open, another holder of that key has promoted the admin again, and the new credential has
    /// not arrived yet.
    fn is_promotion_pending(&self, admin: NodeId) -> bool {
        let date_s = |kind| {
            let key = Key {
                kind,
                owner: NodeId(*self.members().own().root()),
                name: admin.to_string(),
            };
            self.directory
                .registry()
                .get(&key)
                .map(|record| record.body().not_before_s)
        };
        !self.members().is_revoked_by_others(&admin, true)
            && date_s(Kind::LogSeal) > date_s(Kind::Demotion)
    }

    /// Adds the number of machines of each ephemeral invite that has expired, before nodes forget
    /// the invite.
    fn log_ephemeral_counts(&mut self, now: Instant) {
        let ended_s = self.network_s(now).saturating_sub(EPHEMERAL_COUNT_DELAY_S);
        let members = self.membership.members();
        self.counted_invites
            .retain(|id| members.invite(id).is_some());

        let mut counts = vec![];
        for invite in members
            .invites()
            .filter(|invite| invite.terms().expires_s <= ended_s)
        {
            if let Some(count) = invites::counted(invite)
                && self.counted_invites.insert(invite.terms().id)
            {
                counts.push(count);
            }
        }

        for change in counts.into_iter().map(Change::Other) {
            // Another admin may have added it, or this one before a restart.
            if !self
                .directory
                .log_entries()
                .filter_map(Record::log_entry)
                .any(|entry| entry.change == change)
            {
                self.append_to_log(change, now);
            }
        }
    }

    fn set_sealed(&mut self, admin: NodeId, is_sealed: bool, now: Instant) {
        let Some(root) = self.members().network.root.clone() else {
            return;
        };
        if !is_sealed {
            self.with_directory(
                |directory, context| directory.unseal_log(admin, &root, context, now),
                now,
            );
        } else if self.may_seal(admin) {
            self.with_directory(
                |directory, context| directory.seal_log(admin, &root, context, now),
                now,
            );
        }
    }

    /// A seal deletes the entries that we lack on all nodes, so it waits while other machines may
    /// hold some.
    fn may_seal(&self, admin: NodeId) -> bool {
        let members = self.members();
        members.network.replaces == Some(admin)
            || self.directory.has_whole_log(admin)
            || members
                .invited()
                .all(|claims| [admin, self.identity.node()].contains(&claims.node))
    }

    /// The admins that the root key has revoked or demoted.
    fn former_admins(&self) -> BTreeSet<NodeId> {
        let members = self.members();
        let admins = members
            .revoked()
            .filter(|claims| claims.roles.admin)
            .map(|claims| claims.node);
        let demoted = members
            .chains()
            .map(|chain| chain.claims().node)
            .filter(|node| members.is_demoted(node));
        admins
            .filter(|admin| members.is_revoked_by_others(admin, true))
            .chain(demoted)
            .collect()
    }
}

fn has_same_access(one: &Claims, other: &Claims) -> bool {
    one.tags == other.tags
        && one.services == other.services
        && one.routed_prefixes().eq(other.routed_prefixes())
}
