//! Converts problems to their messages.

use problem::Description;

use crate::{Problem, Severity};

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
