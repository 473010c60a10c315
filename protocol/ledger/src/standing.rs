//! Whether a node is a member: by the ledger, or else by the credential that it shows.

use wire::{Chain, NodeId};

use crate::Decision;
use crate::{Invite, InviteEnd, Ledger};

/// Whether this node accepts another as a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing<'a> {
    /// The ledger has admitted it.
    Member,
    /// It has a lease from an admin. Its credential has its claims, and it is a member until the
    /// lease ends.
    Leased,
    /// It holds this invite. It is a provisional member if the invite has a use left for it.
    Pending(&'a Invite),
    /// The entries that would make it a member may be on their way, or its revocation is held. It
    /// may exchange entries, but no packets.
    Undecided,
    /// Its user is suspended or removed. It may exchange entries, so that it learns of that and of
    /// its return, but no packets.
    Suspended,
    /// It is not a member.
    Refused,
}

impl Ledger {
    /// The standing of a node. `credential` is the one that it has shown, if any.
    #[must_use]
    pub fn standing(&self, node: &NodeId, credential: Option<&Chain>) -> Standing<'_> {
        let standing = match credential {
            _ if self.is_removed(node) => Standing::Refused,
            _ if self.is_suspended(node) => Standing::Suspended,
            _ if self.has_machine(node) => Standing::Member,
            Some(credential) => self.standing_by(credential),
            None => Standing::Undecided,
        };

        if standing == Standing::Undecided && self.has_void_admission(node) {
            return Standing::Refused;
        }

        let is_undecided = if standing == Standing::Refused {
            credential.is_some_and(|it| self.lacks_grant_of(it))
        } else {
            self.holds_revocation_of(node)
        };
        if is_undecided {
            Standing::Undecided
        } else {
            standing
        }
    }

    /// Whether the root key has signed this credential with a grant that has not arrived. That may
    /// undo a revocation, so its node must be heard.
    #[must_use]
    pub fn lacks_grant_of(&self, credential: &Chain) -> bool {
        if !credential.is_of_root() || !credential.needs_ledger() {
            return false;
        }

        // The node can sign its key binding again, so only the claims identify a credential.
        let claims = credential.claims();
        let is_its_grant = |decision: Decision| {
            let Decision::Grant {
                node, credential, ..
            } = decision
            else {
                return false;
            };
            let granted = || Chain::verify_under(&credential, &self.scope().root);
            node == claims.node && granted().is_ok_and(|it| it.claims() == claims)
        };
        let entries = self.judge.office_entries(claims.node);
        !entries
            .filter_map(|it| self.graph().decision(it))
            .any(is_its_grant)
    }

    /// The standing of a node that the ledger does not know.
    fn standing_by(&self, credential: &Chain) -> Standing<'_> {
        let claims = credential.claims();
        let guarantor = credential.guarantor();
        if self.is_former_admin(&guarantor) {
            return Standing::Refused;
        }

        if let Some(terms) = credential.terms() {
            let mut invites = self.invites_with(&terms.id);
            return match invites.find(|it| it.maker == guarantor && it.terms().key == terms.key) {
                Some(invite) if self.is_for_inactive_user(invite) => Standing::Refused,
                Some(invite) => Standing::Pending(invite),
                // The maker of an invite from before the ledger writes its entry at its conversion.
                None if terms.needs_ledger() || !self.verdict().is_upgraded => Standing::Undecided,
                None => Standing::Refused,
            };
        }

        if !claims.roles.has_lease() || !self.is_admin(&guarantor) {
            return Standing::Undecided;
        }

        let Some(leased) = &claims.invite else {
            // Only public members and those from before the ledger have neither an invite nor an admission.
            return if claims.roles.needs_ledger {
                Standing::Undecided
            } else {
                Standing::Leased
            };
        };
        match self.verdict().invites.get(&leased.entry) {
            None if self.contains(&leased.entry) => Standing::Refused,
            Some(it) if self.end_of_invite(it) == Some(InviteEnd::Cancelled) => Standing::Refused,
            Some(it) if it.terms().is_only_counted() => Standing::Leased,
            // Each use of a limited invite has an admission.
            None | Some(_) => Standing::Undecided,
        }
    }
}
