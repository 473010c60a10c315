//! What `up` has to say about a project: problems, which stop it, and notes, which do not.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;

use anyhow::{Result, ensure};

/// A place is the path of a key, such as `services.web.ports`.
#[derive(Default)]
pub(crate) struct Findings {
    problems: RefCell<BTreeSet<String>>,
    notes: RefCell<BTreeSet<String>>,
}

impl Findings {
    /// Adds each line as a problem.
    pub(crate) fn refuse(&self, place: &str, problem: impl Display) {
        let text = format!("{problem:#}");
        let lines = text
            .lines()
            .map(|line| format!("{place}: {}", line.trim_end()));
        self.problems.borrow_mut().extend(lines);
    }

    /// The value of a result. An error becomes a problem.
    pub(crate) fn check<T>(&self, place: &str, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.refuse(place, error)).ok()
    }

    /// Adds a difference from Docker, as whole sentences.
    pub(crate) fn note(&self, text: impl Into<String>) {
        self.notes.borrow_mut().insert(text.into());
    }

    /// The notes, or an error with all problems.
    pub(crate) fn finish(self, files: &[PathBuf]) -> Result<BTreeSet<String>> {
        let names: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
        let problems = Vec::from_iter(self.problems.into_inner());
        ensure!(
            problems.is_empty(),
            "cannot run {}, so nothing has changed:\n  {}",
            names.join(" with "),
            problems.join("\n  ")
        );
        Ok(self.notes.into_inner())
    }
}
