//! Errors of the node, as gRPC statuses.

use hopmesh::{CallError, CallErrorKind};
use tonic::{Code, Status};

/// The status for a command that the node has rejected, or that has failed.
pub(crate) fn status(error: impl Into<CallError>) -> Status {
    let CallError { kind, message } = error.into();
    let code = match kind {
        CallErrorKind::InvalidArgument => Code::InvalidArgument,
        CallErrorKind::NotFound => Code::NotFound,
        CallErrorKind::Exists => Code::AlreadyExists,
        CallErrorKind::Denied => Code::PermissionDenied,
        CallErrorKind::Precondition => Code::FailedPrecondition,
        CallErrorKind::Timeout => Code::DeadlineExceeded,
        CallErrorKind::Exhausted => Code::ResourceExhausted,
        CallErrorKind::Internal => Code::Internal,
    };
    Status::new(code, message)
}

/// The status for a request that would fail in any state.
pub(crate) fn invalid(message: impl ToString) -> Status {
    Status::invalid_argument(message.to_string())
}

pub(crate) fn shutting_down() -> Status {
    Status::unavailable("the daemon is shutting down")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_the_kind_and_message_of_an_error() {
        for (kind, code) in [
            (CallErrorKind::InvalidArgument, Code::InvalidArgument),
            (CallErrorKind::NotFound, Code::NotFound),
            (CallErrorKind::Precondition, Code::FailedPrecondition),
            (CallErrorKind::Timeout, Code::DeadlineExceeded),
            (CallErrorKind::Exhausted, Code::ResourceExhausted),
            (CallErrorKind::Internal, Code::Internal),
        ] {
            let status = status(CallError { kind, message: "no node is called b".to_owned() });
            assert_eq!((status.code(), status.message()), (code, "no node is called b"));
        }
    }
}
