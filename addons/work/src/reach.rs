//! The names to which labels may connect an object.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A set of names. `None` stands for all, as in [`work_model::Manifest::reach`].
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reach(pub(crate) Option<BTreeSet<String>>);

impl Reach {
    pub(crate) const NOTHING: Self = Self(Some(BTreeSet::new()));

    pub(crate) fn is_all(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|names| names.contains(name))
    }

    pub(crate) fn includes(&self, other: &Self) -> bool {
        self.intersection(other) == *other
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) => Self(Some(one & other)),
            (None, _) => other.clone(),
            (_, None) => self.clone(),
        }
    }

    pub(crate) fn union(&self, other: &Self) -> Self {
        Self(
            self.0
                .as_ref()
                .zip(other.0.as_ref())
                .map(|(one, other)| one | other),
        )
    }
}
