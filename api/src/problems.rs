//! Converts problems and warnings to their messages.

use problem::Description;

use crate::{Notice, Problem, Severity};

/// The key in the metadata of an error that says in which line of a document the mistake is.
pub const ERROR_LINE: &str = "hopmesh-error-line";
/// The key in the metadata of an error that says that the call needs the root key.
pub const NEEDS_ROOT_KEY: &str = "hopmesh-needs-root-key";

impl From<problem::Notice> for Notice {
    fn from(problem::Notice { code, fields, text }: problem::Notice) -> Self {
        Self { code, fields, text }
    }
}

impl From<&problem::OutsideAccess> for crate::OutsideAccess {
    fn from(access: &problem::OutsideAccess) -> Self {
        let verdict = match access.verdict() {
            problem::Verdict::Reachable => crate::OutsideVerdict::Reachable,
            problem::Verdict::Unreachable => crate::OutsideVerdict::Unreachable,
            problem::Verdict::Unknown => crate::OutsideVerdict::Unspecified,
        };

        Self {
            verdict: verdict.into(),
            code: access.code(),
            fields: access.fields(),
            summary: access.summary(),
            next_step: access.next_step().unwrap_or_default(),
        }
    }
}

impl crate::OutsideAccess {
    /// The summary, and then the next step.
    #[must_use]
    pub fn text(&self) -> String {
        let text = format!("{} {}", self.summary, self.next_step);
        text.trim_end().to_owned()
    }
}

impl From<&problem::Problem> for Problem {
    fn from(problem: &problem::Problem) -> Self {
        let Description {
            severity,
            summary,
            remedy,
        } = problem.describe();
        let severity = match severity {
            problem::Severity::Warning => Severity::Warning,
            problem::Severity::Error => Severity::Error,
        };

        Self {
            code: problem.code(),
            severity: severity.into(),
            fields: problem.fields(),
            summary,
            remedy,
        }
    }
}
