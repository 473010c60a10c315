//! The kinds of decisions, and who may take each.

use super::{Decision, Note};

/// A [`Decision`] without its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Grant,
    End,
    Leave,
    Invite,
    Cancel,
    Close,
    Admit,
    Rename,
    Assign,
    Add,
    Remove,
    Revoke,
    RemoveGuest,
    Policy,
    NetworkKey,
    Dismiss,
    Inherit,
    Authority,
    /// A change of a user that takes access away.
    RestrictUser,
    /// Any other change of a user.
    ChangeUser,
    Own,
    /// [`Note::Upgraded`].
    Upgraded,
    /// Any other note.
    Note,
}

impl Decision {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Grant { .. } => Kind::Grant,
            Self::End { .. } => Kind::End,
            Self::Leave { .. } => Kind::Leave,
            Self::Invite(_) => Kind::Invite,
            Self::Cancel(_) => Kind::Cancel,
            Self::Close(_) => Kind::Close,
            Self::Admit(_) => Kind::Admit,
            Self::Rename { .. } => Kind::Rename,
            Self::Assign { .. } => Kind::Assign,
            Self::Add { .. } => Kind::Add,
            Self::Remove { .. } => Kind::Remove,
            Self::Revoke { .. } => Kind::Revoke,
            Self::RemoveGuest(_) => Kind::RemoveGuest,
            Self::Policy { .. } => Kind::Policy,
            Self::NetworkKey { .. } => Kind::NetworkKey,
            Self::Dismiss(_) => Kind::Dismiss,
            Self::Inherit(_) => Kind::Inherit,
            Self::Authority(_) => Kind::Authority,
            Self::User { change, .. } if change.is_removal() => Kind::RestrictUser,
            Self::User { .. } => Kind::ChangeUser,
            Self::Own { .. } => Kind::Own,
            Self::Note(Note::Upgraded) => Kind::Upgraded,
            Self::Note(_) => Kind::Note,
        }
    }
}

impl Kind {
    /// Whether only the root key may take it.
    pub(crate) fn needs_root_key(self) -> bool {
        matches!(
            self,
            Self::Grant | Self::End | Self::Inherit | Self::Authority
        )
    }

    /// See [`Decision::concerns_identity`].
    pub(crate) fn concerns_identity(self) -> bool {
        matches!(
            self,
            Self::Admit | Self::Rename | Self::Assign | Self::Revoke
        )
    }

    /// See [`Decision::is_personal`].
    pub(crate) fn is_personal(self) -> bool {
        matches!(self, Self::Leave | Self::Upgraded)
    }

    /// See [`Decision::only_takes_access`].
    pub(crate) fn only_takes_access(self) -> bool {
        (self.is_removal() && self != Self::Policy)
            || matches!(self, Self::End | Self::Leave | Self::NetworkKey)
    }

    /// See [`Decision::is_removal`].
    pub(crate) fn is_removal(self) -> bool {
        matches!(
            self,
            Self::Revoke
                | Self::Remove
                | Self::Cancel
                | Self::RemoveGuest
                | Self::Policy
                | Self::RestrictUser
        )
    }
}
