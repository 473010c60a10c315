//! Named resources, such as topics. No packet shows them, so the program that serves a resource
//! enforces its grants.

use crate::Ports;
use crate::limits::PATTERN_LENGTH_MAX;
use std::fmt;
use std::str::FromStr;

/// The pattern that matches every name.
const ALL: &str = "#";

/// The connections between the programs that serve a kind of resource.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Links {
    /// Their TCP port.
    pub(crate) port: u16,
    pub(crate) programs: &'static str,
    pub(crate) resources: &'static str,
    /// The add-on with these programs, which is also the namespace of their records.
    add_on: &'static str,
}

const HUBS: Links = Links {
    port: 7883,
    programs: "hubs",
    resources: "topics or channels",
    add_on: "hub",
};
const MANAGERS: Links = Links {
    port: 7884,
    programs: "wire managers",
    resources: "network services",
    add_on: "nsm",
};
pub(crate) const AGENTS: Links = Links {
    port: 7885,
    programs: "work agents",
    resources: "workloads",
    add_on: "work",
};

/// The nodes whose programs must reach those of a grant's holder, and be reached by them.
pub(crate) enum Partners {
    /// The nodes with a grant that overlaps this one.
    Holders(Grant),
    /// The other end needs no grant.
    AllNodes,
}

/// All kinds of resources. Each action is also a kind.
static KINDS: &[Kind] = &[
    Kind {
        word: "topic",
        actions: &["publish", "subscribe"],
        syntax: Syntax::Filter,
        links: &HUBS,
    },
    Kind {
        word: "publish",
        actions: &["publish"],
        syntax: Syntax::Filter,
        links: &HUBS,
    },
    Kind {
        word: "subscribe",
        actions: &["subscribe"],
        syntax: Syntax::Filter,
        links: &HUBS,
    },
    Kind {
        word: "channel",
        actions: &["channel"],
        syntax: Syntax::Word,
        links: &HUBS,
    },
    Kind {
        word: "wire",
        actions: &["wire"],
        syntax: Syntax::Word,
        links: &MANAGERS,
    },
    Kind {
        word: "offer",
        actions: &["offer"],
        syntax: Syntax::Word,
        links: &MANAGERS,
    },
    Kind {
        word: "deploy",
        actions: &["deploy"],
        syntax: Syntax::Word,
        links: &AGENTS,
    },
    Kind {
        word: "host",
        actions: &["host"],
        syntax: Syntax::Word,
        links: &AGENTS,
    },
];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    /// The text before the colon.
    word: &'static str,
    actions: &'static [&'static str],
    syntax: Syntax,
    /// The links that a grant opens.
    links: &'static Links,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Syntax {
    /// An MQTT topic filter.
    Filter,
    /// One name, or `*`.
    Word,
}

/// A destination such as `topic:garden/#` or `channel:*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    kind: &'static Kind,
    pattern: String,
}

/// Permission for one action on the resources that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant {
    /// `publish`, `subscribe`, `channel`, `wire`, `offer`, `deploy` or `host`.
    pub action: &'static str,
    /// An MQTT topic filter. For actions on names, it is a name, or `#` for all.
    pub pattern: String,
    /// The only local user to whom it applies; `None` for all users of the machine.
    pub uid: Option<u32>,
}

impl Kind {
    fn named(word: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.word == word)
    }
}

impl Resource {
    /// Whether a text begins with a kind of resource and a colon.
    #[must_use]
    pub fn has_kind(text: &str) -> bool {
        text.split_once(':')
            .is_some_and(|(word, _)| Kind::named(word).is_some())
    }

    /// One grant for each action of this resource.
    pub fn grants(&self, uid: Option<u32>) -> impl Iterator<Item = Grant> {
        self.kind.actions.iter().map(move |action| Grant {
            action,
            pattern: self.pattern.clone(),
            uid,
        })
    }

    /// The add-on that serves the resource in a text such as `topic:garden/#`, if it is one.
    #[must_use]
    pub fn add_on_of(text: &str) -> Option<&'static str> {
        Some(Kind::named(text.split_once(':')?.0)?.links.add_on)
    }

    pub(crate) fn is_privileged(&self) -> bool {
        *self.kind.links == AGENTS
    }

    /// The forms of all kinds, for error messages.
    pub(crate) fn forms() -> String {
        let form = |kind: &Kind| match kind.syntax {
            Syntax::Filter => format!("{}:FILTER", kind.word),
            Syntax::Word => format!("{}:NAME", kind.word),
        };
        KINDS.iter().map(form).collect::<Vec<_>>().join(", ")
    }
}

impl FromStr for Resource {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text
            .split_once(':')
            .and_then(|(word, pattern)| Some((Kind::named(word)?, pattern)));
        let (kind, pattern) = parts
            .ok_or_else(|| format!("{text:?} is not a resource: write one of {}", Self::forms()))?;

        let advice = match kind.syntax {
            _ if pattern == "*" => {
                return Ok(Self {
                    kind,
                    pattern: ALL.to_owned(),
                });
            }
            _ if !(1..=PATTERN_LENGTH_MAX).contains(&pattern.len())
                || pattern.contains(char::is_control) =>
            {
                &format!("write 1 to {PATTERN_LENGTH_MAX} bytes of printable text after the colon")
            }
            _ if pattern.trim() != pattern => "remove the spaces around the name",
            _ if pattern
                .split_once(' ')
                .is_some_and(|(_, rest)| rest.parse::<Ports>().is_ok()) =>
            {
                "a resource has no ports"
            }
            Syntax::Filter if !is_filter(pattern) => {
                "write + for one whole level, and # at the end for all remaining levels, as in \
                 garden/+/sensor/#"
            }
            Syntax::Word if pattern.contains(['+', '#', '*', ' ']) => {
                "write one name, or * for all"
            }
            Syntax::Filter | Syntax::Word => {
                return Ok(Self {
                    kind,
                    pattern: pattern.to_owned(),
                });
            }
        };
        Err(format!("{text:?}: {advice}"))
    }
}

/// MQTT 5, section 4.7.1. A level `*` is valid there, but in a rule it is a mistaken wildcard.
fn is_filter(pattern: &str) -> bool {
    let is_level = |level: &str| level == "+" || (level != "*" && !level.contains(['+', '#']));
    pattern == ALL
        || pattern
            .strip_suffix("/#")
            .unwrap_or(pattern)
            .split('/')
            .all(is_level)
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_star = self.kind.syntax == Syntax::Word && self.pattern == ALL;
        write!(
            f,
            "{}:{}",
            self.kind.word,
            if is_star { "*" } else { &self.pattern }
        )
    }
}

impl Grant {
    /// Whether it allows an action on a name, or on all names of a filter. Without `uid`, it must
    /// do so for all users.
    #[must_use]
    pub fn allows(&self, action: &str, name: &str, uid: Option<u32>) -> bool {
        if self.action != action || (self.uid.is_some() && self.uid != uid) {
            return false;
        }
        let mut levels = name.split('/');
        for granted in self.pattern.split('/') {
            match levels.next() {
                _ if granted == ALL => return true,
                Some(level) if level != ALL && (granted == "+" || granted == level) => {}
                Some(_) | None => return false,
            }
        }
        levels.next().is_none()
    }

    /// Every action on every name.
    pub(crate) fn everything() -> impl Iterator<Item = Self> {
        let actions = KINDS.iter().filter(|kind| kind.actions == [kind.word]);
        actions.map(|kind| Self {
            action: kind.word,
            pattern: ALL.to_owned(),
            uid: None,
        })
    }

    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.allows(other.action, &other.pattern, other.uid)
    }

    /// Whether both allow the same action on some name to some user.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        if self.action != other.action
            || self
                .uid
                .zip(other.uid)
                .is_some_and(|(one, other)| one != other)
        {
            return false;
        }
        let mut ours = self.pattern.split('/');
        let mut theirs = other.pattern.split('/');
        loop {
            match (ours.next(), theirs.next()) {
                (None, None) | (Some(ALL), _) | (_, Some(ALL)) => return true,
                (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
                _ => return false,
            }
        }
    }

    /// Whether it lets a machine run programs on others, or read their secrets.
    #[must_use]
    pub fn is_privileged(&self) -> bool {
        Kind::named(self.action).is_some_and(|kind| *kind.links == AGENTS)
    }

    /// The links that this grant opens, and to whom. Of two actions that meet, only one names the
    /// other. The links of [`AGENTS`] do not depend on the holder.
    pub(crate) fn partners(&self) -> Option<(&'static Links, Partners)> {
        let holders = |action| {
            Partners::Holders(Self {
                action,
                pattern: self.pattern.clone(),
                uid: None,
            })
        };
        match self.action {
            "publish" => Some((&HUBS, holders("subscribe"))),
            "channel" => Some((&HUBS, Partners::AllNodes)),
            "wire" => Some((&MANAGERS, holders("offer"))),
            _ => None,
        }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Kind::named(self.action) {
            Some(kind) => Resource {
                kind,
                pattern: self.pattern.clone(),
            }
            .fmt(f)?,
            None => write!(f, "{}:{}", self.action, self.pattern)?,
        }
        self.uid.map_or(Ok(()), |uid| write!(f, " for uid/{uid}"))
    }
}
