//! The part of membership in the access policy: tags in credentials, and node names that rules depend on.

use super::{Context, Membership};
use crate::limits::TAG_SERIAL_STEP;
use crate::node::{CommandError, Selected};
use std::collections::BTreeSet;
use wire::{Claims, Name};

impl Membership {
    /// Replaces the tags in a node's credential.
    pub(in crate::node) fn tag(
        &mut self,
        selector: &str,
        tags: Vec<Name>,
        context: &Context<'_>,
    ) -> Result<Selected, CommandError> {
        let (selected, mut claims) = self.select_claims(selector, context.naming)?;
        if claims.tags != tags {
            claims.tags = tags;
            claims.serial = claims.serial.saturating_add(TAG_SERIAL_STEP);
            self.reissue(&claims, claims.name.clone(), claims.ipv4.addr(), context)?;
        }
        Ok(selected)
    }

    /// Notes the number of the policy's latest version, and the node names in its rules. Returns whether the network's
    /// state file has changed.
    pub(in crate::node) fn handle_policy(&mut self, number: Option<u64>, names: BTreeSet<Name>) -> bool {
        self.policy_names = names;
        std::mem::replace(&mut self.members.network.policy_number, number) != number
    }

    /// Whether a node may choose this name itself. Only an admin gives out a name to which rules grant access.
    pub(super) fn may_choose(&self, claims: &Claims, name: &Name) -> bool {
        claims.roles.admin || !self.policy_names.contains(name)
    }
}
