//! Collects everything that is wrong with an object, so that its author needs only one attempt to
//! see it.

use std::collections::BTreeSet;
use std::fmt::Display;

use anyhow::{Result, bail};

use crate::limits::PROBLEMS_MAX;

/// Warnings that kubectl prints although the request succeeds.
pub(crate) type Warnings = BTreeSet<String>;

#[derive(Default)]
pub(crate) struct Report {
    problems: Vec<String>,
    pub(crate) warnings: Warnings,
}

impl Report {
    pub(crate) fn refuse(&mut self, problem: impl Display) {
        let problem = problem.to_string();
        if self.problems.len() < PROBLEMS_MAX && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }

    pub(crate) fn require(&mut self, holds: bool, problem: impl Display) {
        if !holds {
            self.refuse(problem);
        }
    }

    pub(crate) fn warn(&mut self, warning: String) {
        if self.warnings.len() < PROBLEMS_MAX {
            self.warnings.insert(warning);
        }
    }

    /// Returns the value, or records the error.
    pub(crate) fn take<T>(&mut self, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| self.refuse(format!("{error:#}")))
            .ok()
    }

    /// Fails with all problems, if there are any.
    pub(crate) fn finish(self) -> Result<Warnings> {
        match &self.problems[..] {
            [] => Ok(self.warnings),
            [problem] => bail!("{problem}"),
            problems => bail!("{} problems:\n* {}", problems.len(), problems.join("\n* ")),
        }
    }
}
