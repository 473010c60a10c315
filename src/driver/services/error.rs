//! The categories of errors about services.

use node::PublishError;

use crate::error::{CallError, CallErrorKind};
use crate::proxy::{DialError, ProxyError};

pub(super) fn cannot_proxy(error: &ProxyError) -> CallError {
    let kind = match error {
        ProxyError::UpstreamDialer(DialError::Node(_)) => CallErrorKind::InvalidArgument,
        ProxyError::Thread(_) => CallErrorKind::Internal,
        ProxyError::UpstreamDialer(_)
        | ProxyError::InUse(..)
        | ProxyError::InUseOnStack(_)
        | ProxyError::NotPermitted(..)
        | ProxyError::HttpsInUse(_)
        | ProxyError::HttpsNotPermitted(_)
        | ProxyError::OtherVersion(..)
        | ProxyError::NoRedirect
        | ProxyError::TooMany
        | ProxyError::Os(..) => CallErrorKind::Precondition,
    };
    CallError::new(kind, error.to_string())
}

impl From<PublishError> for CallError {
    fn from(error: PublishError) -> Self {
        let kind = match error {
            PublishError::Port
            | PublishError::Ttl
            | PublishError::Label(_)
            | PublishError::TooLong => CallErrorKind::InvalidArgument,
            PublishError::NotPublished(_) => CallErrorKind::NotFound,
            PublishError::Revoked
            | PublishError::NodeName(_)
            | PublishError::GuestName(_)
            | PublishError::ReservedName(_)
            | PublishError::Taken { .. }
            | PublishError::TooManyShared
            | PublishError::NotShared(_)
            | PublishError::TooMany => CallErrorKind::Precondition,
        };
        Self::of(kind, &error)
    }
}
