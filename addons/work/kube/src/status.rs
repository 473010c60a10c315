//! Errors, as the `Status` objects that kubectl prints.

use std::fmt::Display;

use hyper::StatusCode;
use serde_json::{Value, json};

pub(crate) type Result<T> = std::result::Result<T, Status>;

#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) code: StatusCode,
    reason: &'static str,
    pub(crate) message: String,
}

impl Status {
    pub(crate) fn new(code: StatusCode, reason: &'static str, message: impl Display) -> Self {
        Self { code, reason, message: message.to_string() }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "BadRequest", message)
    }

    pub(crate) fn forbidden(message: impl Display) -> Self {
        Self::new(StatusCode::FORBIDDEN, "Forbidden", message)
    }

    pub(crate) fn not_found(message: impl Display) -> Self {
        Self::new(StatusCode::NOT_FOUND, "NotFound", message)
    }

    pub(crate) fn unsupported(message: impl Display) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", message)
    }

    pub(crate) fn conflict(message: impl Display) -> Self {
        Self::new(StatusCode::CONFLICT, "Conflict", message)
    }

    pub(crate) fn unavailable(message: impl Display) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Status", "status": "Failure",
            "code": self.code.as_u16(), "reason": self.reason, "message": self.message,
        })
    }
}

impl From<work_model::Error> for Status {
    fn from(error: work_model::Error) -> Self {
        match error {
            work_model::Error::Invalid(message) => Self::invalid(message),
            work_model::Error::Forbidden(message) => Self::forbidden(message),
            work_model::Error::Unavailable(message) => Self::unavailable(message),
        }
    }
}
