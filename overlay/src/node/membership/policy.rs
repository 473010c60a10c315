//! Policies: documents that admins sign for the whole network. This module stores and distributes them; other programs
//! interpret them.

use super::{Context, Membership, MembershipOutput};
use crate::node::CommandError;
use registry::Registry;
use std::collections::BTreeMap;
use wire::record::{Content, Key, Policy};
use wire::{Kind, Name, Record};

impl Membership {
    /// The network's policies by name. The one with the highest sequence applies, whichever admin signed it; of two
    /// with the same sequence, the one whose record is higher byte by byte. Withdrawn policies are omitted.
    pub(in crate::node) fn policies(&self, registry: &Registry) -> BTreeMap<Name, Policy> {
        let mut latest: BTreeMap<&str, &Record> = BTreeMap::new();
        let rank = |record: &Record| (record.body().sequence, record.bytes().to_vec());
        for record in registry.of_kind(Kind::Policy) {
            let known = latest.entry(&record.body().name).or_insert(record);
            if rank(record) > rank(known) {
                *known = record;
            }
        }
        let policy = |record: &Record| match record.content(&self.members.id()) {
            Ok(Content::Policy { policy, .. }) if !policy.document.is_empty() => Some(policy),
            _ => None,
        };
        latest.into_values().filter_map(policy).map(|policy| (policy.name.clone(), policy)).collect()
    }

    /// Signs a policy and replaces the one with the same name. An empty document withdraws it.
    pub(in crate::node) fn publish_policy(
        &mut self,
        policy: Policy,
        context: &Context<'_>,
    ) -> Result<(), CommandError> {
        self.must_be_admin()?;
        let key = Key { kind: Kind::Policy, owner: context.identity.node(), name: policy.name.to_string() };
        let is_new = context.registry.get(&key).is_none();
        if is_new && !context.registry.has_room(key.kind, key.owner) {
            return Err(CommandError::Policy);
        }
        let of_name = context.registry.of_kind(Kind::Policy).filter(|record| record.body().name == key.name);
        let highest = of_name.map(|record| record.body().sequence).max().unwrap_or(0);
        // All admins share this sequence, see `is_ahead`.
        let sequence = context.unix_s.max(highest.saturating_add(1));
        let content = Content::Policy { policy, by: Box::new(self.members.own().clone()) };
        let record = content.sign(sequence, context.unix_s, &context.identity.signing, None).ok();
        let record = record.filter(|record| record.content(&self.members.id()).as_ref() == Ok(&content));
        let record = Box::new(record.ok_or(CommandError::Policy)?);
        self.push(MembershipOutput::Put { record, content: Box::new(content) });
        Ok(())
    }
}
