//! The permissions that the access policy gives to one machine or user.

/// An action that needs a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Publish to a topic.
    Publish,
    /// Receive the messages of a topic.
    Subscribe,
    /// Open a channel to the program with a given name.
    Channel,
}

/// Actions, each with the names that it is allowed for, as an MQTT topic filter. The default allows
/// nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants(pub Vec<(Action, String)>);

impl Grants {
    /// The grants in a network without a policy.
    #[must_use]
    pub fn all() -> Self {
        Self(
            [Action::Publish, Action::Subscribe, Action::Channel]
                .map(|action| (action, "#".into()))
                .into(),
        )
    }

    /// Whether the action is allowed for a name, or for all names that a filter matches.
    #[must_use]
    pub fn allows(&self, action: Action, name: &str) -> bool {
        self.patterns(action).any(|pattern| covers(pattern, name))
    }

    pub fn patterns(&self, action: Action) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |(granted, _)| *granted == action)
            .map(|(_, pattern)| pattern.as_str())
    }

    /// The grants that lie within `limit`.
    #[must_use]
    pub fn within(&self, limit: &Self) -> Self {
        let pairs = self.0.iter().flat_map(|(action, ours)| {
            limit
                .patterns(*action)
                .filter_map(move |theirs| Some((*action, intersection(ours, theirs)?)))
        });
        Self(pairs.collect())
    }
}

/// Whether `pattern` matches a name, or every name that a filter matches. `+` stands for one level
/// and `#` for all remaining ones (MQTT 5, section 4.7.1). A leading `$` has no special meaning
/// here.
#[must_use]
pub fn covers(pattern: &str, name: &str) -> bool {
    let mut levels = name.split('/');
    for wanted in pattern.split('/') {
        match (wanted, levels.next()) {
            ("#", _) => return true,
            (_, Some(level)) if level != "#" && (wanted == "+" || wanted == level) => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

/// The filter for the names that both filters match, if there are any.
fn intersection(first: &str, second: &str) -> Option<String> {
    let mut first = first.split('/');
    let mut second = second.split('/');
    let mut levels = vec![];
    loop {
        match (first.next(), second.next()) {
            (None, None) => break,
            (Some("#"), level) => break levels.extend(level.into_iter().chain(second)),
            (level, Some("#")) => break levels.extend(level.into_iter().chain(first)),
            (Some("+"), Some(level)) | (Some(level), Some("+")) => levels.push(level),
            (Some(level), Some(other)) if level == other => levels.push(level),
            _ => return None,
        }
    }
    Some(levels.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_names_and_narrower_filters() {
        for (pattern, name) in [
            ("#", "a/b"),
            ("a/#", "a"),
            ("a/+", "a/b"),
            ("a/#", "a/+/#"),
            ("+/b", "+/b"),
        ] {
            assert!(covers(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in [
            ("a", "a/b"),
            ("a/+", "a"),
            ("a/+", "a/#"),
            ("a/b", "a/+"),
            ("a/#", "#"),
        ] {
            assert!(!covers(pattern, name), "{pattern} {name}");
        }
    }

    #[test]
    fn intersected_grants_allow_exactly_the_names_that_both_allow() {
        let patterns = ["#", "+", "a", "a/#", "a/+", "+/b", "b/#", "+/+/#", "a/b/c"];
        let of = |pattern: &str| Grants(vec![(Action::Publish, pattern.into())]);
        for (first, second) in patterns
            .iter()
            .flat_map(|first| patterns.map(|second| (first, second)))
        {
            for name in ["a", "b", "a/b", "b/b", "a/c", "a/b/c"] {
                let is_allowed = of(first).within(&of(second)).allows(Action::Publish, name);
                assert_eq!(
                    is_allowed,
                    covers(first, name) && covers(second, name),
                    "{first} {second} {name}"
                );
            }
        }
    }
}
