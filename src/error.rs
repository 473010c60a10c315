//! Errors of calls: the fact for every reader, and the remedy for a user of the command line.

mod remedy;

use std::error::Error;
use std::fmt;

use node::CommandError;
use policy::dns::DnsError;
use wire::user::UserRefusal;

use crate::host::RequestError;
use crate::store::StoreError;

/// The result of a command that waits for other nodes. The channel closes if this node stops first.
pub type Pending<T> = tokio::sync::oneshot::Receiver<Result<T, CallError>>;
/// The other end of a [`Pending`] result.
pub(crate) type ReplySender<T> = tokio::sync::oneshot::Sender<Result<T, CallError>>;

/// Why a call was rejected or failed. Its text is the message, and then the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallError {
    /// The category of the error.
    pub kind: CallErrorKind,
    /// What has gone wrong, without a full stop.
    pub message: String,
    /// What a user of the command line can do about it, as a clause.
    pub remedy: Option<String>,
}

/// Categories of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallErrorKind {
    /// The request is invalid in any state. The command line exits with status 2, and with 1 for
    /// all other kinds.
    InvalidArgument,
    /// The node or service does not exist.
    NotFound,
    /// The name or number is in use.
    Exists,
    /// The access policy forbids it.
    Denied,
    /// The current state, or the role of this node, does not permit the call.
    Precondition,
    /// The call needs the root key, which this node neither holds nor has borrowed.
    NeedsRootKey,
    /// The call needs an access policy, and no admin has set one.
    NeedsPolicy,
    /// The call rests on something that has changed since the caller saw it.
    Outdated,
    /// No response arrived in time.
    Timeout,
    /// A limit is reached.
    Exhausted,
    /// An internal error.
    Internal,
}

impl CallError {
    /// An error without a remedy.
    pub fn new(kind: CallErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            remedy: None,
        }
    }

    /// An error that the current state causes.
    pub(crate) fn precondition(message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            kind: CallErrorKind::Precondition,
            message: message.into(),
            remedy: Some(remedy.into()),
        }
    }

    /// The text of an error, and its remedy if one is known.
    pub(crate) fn of(kind: CallErrorKind, error: &(dyn Error + 'static)) -> Self {
        match error.downcast_ref::<Self>() {
            Some(error) => Self {
                kind,
                ..error.clone()
            },
            None => Self {
                kind,
                message: error.to_string(),
                remedy: remedy::find(error),
            },
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.remedy {
            Some(remedy) => write!(f, "{}: {remedy}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl Error for CallError {}

/// Joins the messages of all causes, and keeps the first remedy.
impl From<anyhow::Error> for CallError {
    fn from(error: anyhow::Error) -> Self {
        let kind = CallErrorKind::Precondition;
        let causes = error.chain().map(|cause| Self::of(kind, cause));
        let (messages, remedies): (Vec<_>, Vec<_>) =
            causes.map(|cause| (cause.message, cause.remedy)).unzip();
        Self {
            kind,
            message: messages.join(": "),
            remedy: remedies.into_iter().flatten().next(),
        }
    }
}

impl From<StoreError> for CallError {
    fn from(error: StoreError) -> Self {
        Self::of(CallErrorKind::Internal, &error)
    }
}

impl From<RequestError> for CallError {
    fn from(error: RequestError) -> Self {
        let kind = match &error {
            RequestError::Command(error) => return of_command(error),
            RequestError::NotAdvertised(_) => CallErrorKind::NotFound,
            RequestError::InvalidSplit(_) => CallErrorKind::InvalidArgument,
            RequestError::TooManySubnets
            | RequestError::DomainsNeedDns
            | RequestError::NoExits
            | RequestError::AlreadyAdvertised { .. }
            | RequestError::UsesExit
            | RequestError::IsExit
            | RequestError::CutsConnection { .. }
            | RequestError::Unsupported(_)
            | RequestError::NoDnsServer => CallErrorKind::Precondition,
            RequestError::Store(error) => return Self::of(CallErrorKind::Internal, error),
            RequestError::Host(_) => CallErrorKind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<CommandError> for CallError {
    fn from(error: CommandError) -> Self {
        of_command(&error)
    }
}

fn of_command(error: &CommandError) -> CallError {
    let kind = match error {
        CommandError::NoSuchNode(_)
        | CommandError::Ambiguous(_)
        | CommandError::AmbiguousName(..)
        | CommandError::UnknownGuest(_)
        | CommandError::IsGuest(..)
        | CommandError::AmbiguousGuest(..)
        | CommandError::NoSuchInvite(_)
        | CommandError::AmbiguousInvite(_)
        | CommandError::NoSuchEntry(_)
        | CommandError::AmbiguousEntry(_)
        | CommandError::NoSuchGuest(..)
        | CommandError::NoSuchUser(_)
        | CommandError::NoSuchWorkload(_)
        | CommandError::Refused(UserRefusal::NoSuchLogin)
        | CommandError::Dns(DnsError::NotFound)
        | CommandError::NoSuchRoute(..) => CallErrorKind::NotFound,
        CommandError::Expiry
        | CommandError::LoanTooLong
        | CommandError::TooManyServices
        | CommandError::PolicyTooLong
        | CommandError::TooManyTags
        | CommandError::TooManyTagsInInvite
        | CommandError::Uses
        | CommandError::AdminDays { .. }
        | CommandError::SingleUse
        | CommandError::OwnerTerms
        | CommandError::Sso(_)
        | CommandError::Prefix(_) => CallErrorKind::InvalidArgument,
        CommandError::UserExists(_)
        | CommandError::FormerUser(_)
        | CommandError::Dns(DnsError::Alias(_)) => CallErrorKind::Exists,
        CommandError::PolicyChanged => CallErrorKind::Outdated,
        CommandError::PolicyNeeded => CallErrorKind::NeedsPolicy,
        CommandError::NoAdminAnswers | CommandError::HostSilent(_) => CallErrorKind::Timeout,
        CommandError::OwnerBlocked(_)
        | CommandError::NotRoot
        | CommandError::RootKeyElsewhere(_) => CallErrorKind::NeedsRootKey,
        CommandError::NotAdmin
        | CommandError::NoAdminOnline
        | CommandError::NoRootCopy
        | CommandError::NoRootKeyStored
        | CommandError::LedgerFull
        | CommandError::LedgerMissing
        | CommandError::HoldsRootKey(_)
        | CommandError::Unconfirmed(_)
        | CommandError::GuestAddress(..)
        | CommandError::GuestElsewhere(..)
        | CommandError::GuestNameInUse(_)
        | CommandError::TransientGuest(_)
        | CommandError::GuestKeyRemoved
        | CommandError::Revoked
        | CommandError::NameTaken(_)
        | CommandError::Address(_)
        | CommandError::Ipv6(..)
        | CommandError::TooManyInvites
        | CommandError::TooManyGuests
        | CommandError::GuestKeyTaken(_)
        | CommandError::TooLong
        | CommandError::TooManyRoutes(_)
        | CommandError::PrefixOfNetwork(..)
        | CommandError::NoExit(_)
        | CommandError::ExitNotApproved(_)
        | CommandError::NoRouter(..)
        | CommandError::Oneself(_)
        | CommandError::LastRoot
        | CommandError::EphemeralAdmin
        | CommandError::NotOpen
        | CommandError::Public(_)
        | CommandError::PolicyMissing
        | CommandError::NameInPolicy(_)
        | CommandError::FormerNameInPolicy(_)
        | CommandError::ServiceNotDelegated(..)
        | CommandError::RenamedRecently(_)
        | CommandError::Dns(_)
        | CommandError::Recovery(_)
        | CommandError::UserSuspended(_)
        | CommandError::LoggedOut(_)
        | CommandError::UserDisputed(_)
        | CommandError::UserNotApproved(_)
        | CommandError::NoOwner
        | CommandError::NoProvider
        | CommandError::AddressLinked(_)
        | CommandError::Suspended(_)
        | CommandError::TooManyGroups(_)
        | CommandError::HasTags(_)
        | CommandError::HasOwner(..)
        | CommandError::UserTerms
        | CommandError::GuestWithoutUser
        | CommandError::Refused(_)
        | CommandError::OtherLocalAccount(..)
        | CommandError::TooManyRequests
        | CommandError::TooManyPings => CallErrorKind::Precondition,
        CommandError::Credential(_) => CallErrorKind::Internal,
    };
    CallError::of(kind, error)
}
