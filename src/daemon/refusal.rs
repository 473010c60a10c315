//! Errors of calls, with a sentence for the user.

use overlay::CommandError;

/// Why a call was rejected or failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    /// The category of the error.
    pub(super) kind: RefusalKind,
    /// One sentence with the problem and its solution, without a full stop.
    pub(super) message: String,
}

/// Categories of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RefusalKind {
    /// The request is invalid in any state. The command line exits with status 2, and with 1 for all other kinds.
    InvalidArgument,
    /// The node or service does not exist.
    NotFound,
    /// The current state, or the role of this node, does not permit the call.
    Precondition,
    /// No response arrived in time.
    Timeout,
    /// A limit is reached.
    Exhausted,
    /// An internal error.
    Internal,
}

impl Refusal {
    /// Creates a refusal of `kind` with `message`.
    pub(super) fn new(kind: RefusalKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }
}

impl From<Refusal> for tonic::Status {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal.kind {
            RefusalKind::InvalidArgument => tonic::Code::InvalidArgument,
            RefusalKind::NotFound => tonic::Code::NotFound,
            RefusalKind::Precondition => tonic::Code::FailedPrecondition,
            RefusalKind::Timeout => tonic::Code::DeadlineExceeded,
            RefusalKind::Exhausted => tonic::Code::ResourceExhausted,
            RefusalKind::Internal => tonic::Code::Internal,
        };
        Self::new(code, refusal.message)
    }
}

/// The refusal for a request that would fail in any state.
pub(super) fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(RefusalKind::InvalidArgument, message.to_string())
}

/// The refusal for an error of the Node.
pub(super) fn refusal(error: &CommandError) -> Refusal {
    let kind = match error {
        CommandError::NoSuchNode(_)
        | CommandError::Ambiguous(_)
        | CommandError::NoSuchGuest(..)
        | CommandError::NoSuchRoute(..) => RefusalKind::NotFound,
        CommandError::Expiry
        | CommandError::TooManyServices
        | CommandError::Policy
        | CommandError::Prefix(_) => RefusalKind::InvalidArgument,
        CommandError::NotAdmin
        | CommandError::NotRoot
        | CommandError::Revoked
        | CommandError::Clock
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
        | CommandError::Recovery(_)
        | CommandError::TooManyPings => RefusalKind::Precondition,
        CommandError::Credential(_) => RefusalKind::Internal,
    };
    Refusal::new(kind, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[test]
    fn refusals_keep_kind_and_words() {
        for (kind, code) in [
            (RefusalKind::InvalidArgument, Code::InvalidArgument),
            (RefusalKind::NotFound, Code::NotFound),
            (RefusalKind::Precondition, Code::FailedPrecondition),
            (RefusalKind::Timeout, Code::DeadlineExceeded),
            (RefusalKind::Exhausted, Code::ResourceExhausted),
            (RefusalKind::Internal, Code::Internal),
        ] {
            let status = tonic::Status::from(Refusal::new(kind, "no node is called b"));
            assert_eq!((status.code(), status.message()), (code, "no node is called b"));
        }
    }
}
