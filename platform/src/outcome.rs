//! The result of a check of `hopmesh doctor`, and of a change by `hopmesh trust`.

use serde::{Deserialize, Serialize};

/// The result of a check, from best to worst.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// No problem was found. Contains a summary.
    Ok(String),
    /// The check could not run, for this reason.
    Skipped(String),
    /// The node works, but not as well as it could.
    Warning(Trouble),
    /// The node does not work.
    Failed(Trouble),
}

/// A problem with its solution.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// Description of the problem.
    pub reason: String,
    /// How to solve it.
    pub to_do: String,
}

/// The result of `hopmesh trust` for one store.
#[derive(Debug)]
pub struct Change {
    /// The file or folder, for people.
    pub store: String,
    /// Whether the CA is taken from the store, instead of added to it.
    pub is_removal: bool,
    /// Why the store is unchanged, with the solution.
    pub error: Option<String>,
}

impl Change {
    /// The result of adding the CA to a store.
    pub(crate) fn new(store: impl std::fmt::Display, outcome: Result<(), String>) -> Self {
        Self {
            store: store.to_string(),
            is_removal: false,
            error: outcome.err(),
        }
    }

    /// The result of removing it.
    pub(crate) fn removal(store: impl std::fmt::Display, outcome: Result<(), String>) -> Self {
        Self {
            is_removal: true,
            ..Self::new(store, outcome)
        }
    }
}

impl Outcome {
    /// No problem was found; `seen` summarises the facts.
    pub fn ok(seen: impl Into<String>) -> Self {
        Self::Ok(seen.into())
    }

    /// The check could not run.
    pub fn skipped(why: impl Into<String>) -> Self {
        Self::Skipped(why.into())
    }

    /// A problem that impairs the node.
    pub fn warning(reason: impl Into<String>, to_do: impl Into<String>) -> Self {
        Self::Warning(Trouble {
            reason: reason.into(),
            to_do: to_do.into(),
        })
    }

    /// A problem that stops the node.
    pub fn failed(reason: impl Into<String>, to_do: impl Into<String>) -> Self {
        Self::Failed(Trouble {
            reason: reason.into(),
            to_do: to_do.into(),
        })
    }

    /// Combines all outcomes of the worst kind in `found`. Returns `otherwise` if `found` is empty.
    pub fn worst(found: Vec<Self>, otherwise: impl FnOnce() -> Self) -> Self {
        found
            .into_iter()
            .reduce(Self::and)
            .unwrap_or_else(otherwise)
    }

    /// Combines two outcomes of the same kind. If the kinds differ, returns the worse one.
    fn and(self, other: Self) -> Self {
        let join = |one: String, other: String| {
            if one == other {
                one
            } else {
                format!("{one}; {other}")
            }
        };
        let both = |one: Trouble, other: Trouble| Trouble {
            reason: join(one.reason, other.reason),
            to_do: join(one.to_do, other.to_do),
        };
        match (self, other) {
            (Self::Ok(one), Self::Ok(other)) => Self::Ok(join(one, other)),
            (Self::Skipped(one), Self::Skipped(other)) => Self::Skipped(join(one, other)),
            (Self::Warning(one), Self::Warning(other)) => Self::Warning(both(one, other)),
            (Self::Failed(one), Self::Failed(other)) => Self::Failed(both(one, other)),
            (one, other) => std::cmp::max_by_key(other, one, Self::rank),
        }
    }

    /// The severity: a higher rank is worse.
    #[must_use]
    pub fn rank(&self) -> u8 {
        match self {
            Self::Ok(_) => 0,
            Self::Skipped(_) => 1,
            Self::Warning(_) => 2,
            Self::Failed(_) => 3,
        }
    }

    /// The name of this outcome in text and JSON output.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Ok(_) => "ok",
            Self::Skipped(_) => "skipped",
            Self::Warning(_) => "warning",
            Self::Failed(_) => "failed",
        }
    }

    /// The summary, or the description of the problem.
    #[must_use]
    pub fn reason(&self) -> &str {
        match self {
            Self::Ok(text) | Self::Skipped(text) => text,
            Self::Warning(trouble) | Self::Failed(trouble) => &trouble.reason,
        }
    }

    /// The solution; `None` if no problem was found.
    #[must_use]
    pub fn to_do(&self) -> Option<&str> {
        match self {
            Self::Ok(_) | Self::Skipped(_) => None,
            Self::Warning(trouble) | Self::Failed(trouble) => Some(&trouble.to_do),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worst_merges_all_outcomes_of_the_highest_severity() {
        let well = || Outcome::ok("well");
        assert_eq!(Outcome::worst(vec![], well), well());
        let found = vec![
            Outcome::warning("a", "do a"),
            Outcome::failed("b", "do b"),
            Outcome::skipped("c"),
            Outcome::failed("d", "do b"),
        ];
        assert_eq!(Outcome::worst(found, well), Outcome::failed("b; d", "do b"));
        assert_eq!(
            Outcome::worst(vec![Outcome::skipped("c"), well()], well),
            Outcome::skipped("c")
        );
    }
}
