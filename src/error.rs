//! Errors of calls, with a sentence for the user.

use overlay::CommandError;

use crate::host::RequestError;

/// Why a call was rejected or failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CallError {
    /// The category of the error.
    pub(super) kind: CallErrorKind,
    /// One sentence with the problem and its solution, without a full stop.
    pub(super) message: String,
}

/// Categories of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallErrorKind {
    /// The request is invalid in any state. The command line exits with status 2, and with 1 for all other kinds.
    InvalidArgument,
    /// The node or service does not exist.
    NotFound,
    /// The name or number is in use.
    Exists,
    /// The access policy forbids it.
    Denied,
    /// The current state, or the role of this node, does not permit the call.
    Precondition,
    /// No response arrived in time.
    Timeout,
    /// A limit is reached.
    Exhausted,
    /// An internal error.
    Internal,
}

impl CallError {
    /// Creates a refusal of `kind` with `message`.
    pub(super) fn new(kind: CallErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

impl From<RequestError> for CallError {
    fn from(error: RequestError) -> Self {
        let kind = match &error {
            RequestError::Command(error) => return refusal(error),
            RequestError::NotAdvertised(_) => CallErrorKind::NotFound,
            RequestError::TooManySubnets
            | RequestError::AlreadyAdvertised { .. }
            | RequestError::UsesExit
            | RequestError::IsExit
            | RequestError::NoDnsServer => CallErrorKind::Precondition,
            RequestError::Store(_) | RequestError::Host(_) => CallErrorKind::Internal,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<CallError> for tonic::Status {
    fn from(refusal: CallError) -> Self {
        let code = match refusal.kind {
            CallErrorKind::InvalidArgument => tonic::Code::InvalidArgument,
            CallErrorKind::NotFound => tonic::Code::NotFound,
            CallErrorKind::Exists => tonic::Code::AlreadyExists,
            CallErrorKind::Denied => tonic::Code::PermissionDenied,
            CallErrorKind::Precondition => tonic::Code::FailedPrecondition,
            CallErrorKind::Timeout => tonic::Code::DeadlineExceeded,
            CallErrorKind::Exhausted => tonic::Code::ResourceExhausted,
            CallErrorKind::Internal => tonic::Code::Internal,
        };
        Self::new(code, refusal.message)
    }
}

/// The refusal for a request that would fail in any state.
pub(super) fn invalid(message: impl ToString) -> CallError {
    CallError::new(CallErrorKind::InvalidArgument, message.to_string())
}

/// The refusal for an error of the Node.
pub(super) fn refusal(error: &CommandError) -> CallError {
    let kind = match error {
        CommandError::NoSuchNode(_)
        | CommandError::Ambiguous(_)
        | CommandError::NoSuchGuest(..)
        | CommandError::NoSuchRoute(..) => CallErrorKind::NotFound,
        CommandError::Expiry
        | CommandError::TooManyServices
        | CommandError::PolicyTooLong
        | CommandError::TooManyTags
        | CommandError::Prefix(_) => CallErrorKind::InvalidArgument,
        CommandError::NotAdmin
        | CommandError::NotRoot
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
        | CommandError::Oneself(_)
        | CommandError::LastRoot
        | CommandError::NotOpen
        | CommandError::Public(_)
        | CommandError::PolicyMissing
        | CommandError::PolicyAhead
        | CommandError::NameInPolicy(_)
        | CommandError::FormerNameInPolicy(_)
        | CommandError::Recovery(_)
        | CommandError::TooManyPings => CallErrorKind::Precondition,
        CommandError::Credential(_) => CallErrorKind::Internal,
    };
    CallError::new(kind, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[test]
    fn refusals_keep_kind_and_words() {
        for (kind, code) in [
            (CallErrorKind::InvalidArgument, Code::InvalidArgument),
            (CallErrorKind::NotFound, Code::NotFound),
            (CallErrorKind::Precondition, Code::FailedPrecondition),
            (CallErrorKind::Timeout, Code::DeadlineExceeded),
            (CallErrorKind::Exhausted, Code::ResourceExhausted),
            (CallErrorKind::Internal, Code::Internal),
        ] {
            let status = tonic::Status::from(CallError::new(kind, "no node is called b"));
            assert_eq!((status.code(), status.message()), (code, "no node is called b"));
        }
    }
}
