//! The TOML document with the rules.

use crate::Resource;
use crate::limits::{DESTINATIONS_MAX, EXPECTATIONS_MAX, LIST_LENGTH_MAX};
use crate::selector::{Destination, Selector};
use ipnet::IpNet;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::ops::Range;
use toml::Spanned;
use wire::Name;
use wire::policy::FILES_LENGTH_MAX;

/// A parsed document. The default value denies everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Document {
    /// Whether `default` is `allow`.
    pub(crate) allows_all: bool,
    pub(crate) default_line: usize,
    /// The bytes of the value of `default`.
    pub(crate) default_span: Range<usize>,
    /// Rules and expectations, in the order of the text.
    pub(crate) sections: Vec<Section>,
}

/// One `[[allow]]` or `[[expect]]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) kind: SectionKind,
    pub(crate) from: Vec<Selector>,
    pub(crate) to: Vec<Destination>,
    /// The line of the header, counted from 1.
    pub(crate) line: usize,
    /// The line in which its last value ends.
    pub(crate) last_line: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SectionKind {
    Allow,
    Expect { is_allowed: bool },
}

/// The first mistake in a document.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct DocumentError {
    /// Counted from 1.
    pub line: usize,
    /// The mistake and its correction.
    pub message: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawDocument {
    default: Option<Spanned<String>>,
    #[serde(default)]
    allow: Vec<Spanned<RawSection>>,
    #[serde(default)]
    expect: Vec<Spanned<RawSection>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSection {
    from: Spanned<RawList>,
    to: Spanned<RawList>,
    is: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a text in quotes, or a list of them")]
enum RawList {
    One(String),
    Several(Vec<String>),
}

impl Document {
    /// Parses a document.
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(text: &str) -> Result<Self, DocumentError> {
        Parser {
            text,
            line_ends: text.match_indices('\n').map(|(at, _)| at).collect(),
        }
        .document()
    }

    /// Whether the default is `allow`, so that no packet needs a decision.
    #[must_use]
    pub fn allows_all(&self) -> bool {
        self.allows_all
    }

    /// The node names in the rules. A machine that takes such a name gets its access.
    #[must_use]
    pub fn node_names(&self) -> BTreeSet<Name> {
        self.rules()
            .flat_map(Section::selectors)
            .filter_map(Selector::node_name)
            .cloned()
            .collect()
    }

    /// Whether a rule names a guest. A guest that takes such a name may get its access.
    #[must_use]
    pub fn names_guest(&self, guest: &Name) -> bool {
        let is_it =
            |it: &Selector| matches!(it, Selector::Guest { name: Some(name), .. } if name == guest);
        self.rules().flat_map(Section::selectors).any(is_it)
    }

    /// All prefixes in the document.
    pub fn prefixes(&self) -> impl Iterator<Item = IpNet> {
        let prefix = |selector: &Selector| {
            if let Selector::Net(prefix) = selector {
                Some(*prefix)
            } else {
                None
            }
        };
        self.sections
            .iter()
            .flat_map(Section::selectors)
            .filter_map(prefix)
    }

    /// All service names in the document.
    pub fn services(&self) -> impl Iterator<Item = &Name> {
        let selectors = self.sections.iter().flat_map(Section::selectors);
        selectors.filter_map(|selector| {
            if let Selector::Service(name) = selector {
                name.as_ref()
            } else {
                None
            }
        })
    }

    /// Whether the document contains `service:*`, so that its inventory needs all services.
    #[must_use]
    pub fn names_all_services(&self) -> bool {
        self.sections
            .iter()
            .flat_map(Section::selectors)
            .any(|selector| *selector == Selector::Service(None))
    }

    pub(crate) fn rules(&self) -> impl Iterator<Item = &Section> {
        self.sections
            .iter()
            .filter(|section| section.kind == SectionKind::Allow)
    }

    pub(crate) fn expectations(&self) -> impl Iterator<Item = &Section> {
        self.sections
            .iter()
            .filter(|section| section.kind != SectionKind::Allow)
    }
}

impl Section {
    pub(crate) fn selectors(&self) -> impl Iterator<Item = &Selector> {
        self.from
            .iter()
            .chain(self.to.iter().map(|destination| &destination.selector))
    }

    pub(crate) fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.to
            .iter()
            .filter_map(|destination| destination.selector.resource())
    }

    /// Each source with each destination.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&Selector, &Destination)> {
        self.from
            .iter()
            .flat_map(|from| self.to.iter().map(move |to| (from, to)))
    }
}

struct Parser<'a> {
    text: &'a str,
    line_ends: Vec<usize>,
}

impl Parser<'_> {
    fn document(&self) -> Result<Document, DocumentError> {
        const NO_DEFAULT: &str =
            r#"the document must begin with default = "deny" or default = "allow""#;

        if self.text.len() > FILES_LENGTH_MAX {
            return Err(self.error(
                FILES_LENGTH_MAX,
                format!(
                    "the document has more than {FILES_LENGTH_MAX} bytes: combine rules with tags"
                ),
            ));
        }

        let raw: RawDocument = toml::from_str(self.text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let rest = self.text.get(start..).unwrap_or_default();
            match ["[allow]", "[expect]"]
                .into_iter()
                .find(|it| rest.starts_with(it))
            {
                Some(header) => self.error(start, format!("write [{header}], with two brackets")),
                None => self.error(start, error.message()),
            }
        })?;

        let default = raw.default.ok_or_else(|| self.error(0, NO_DEFAULT))?;
        // This compares the source text, so escapes and multi-line strings are rejected.
        let allows_all = match &self.text[default.span()] {
            r#""allow""# | "'allow'" => true,
            r#""deny""# | "'deny'" => false,
            _ => return Err(self.error(default.span().start, NO_DEFAULT)),
        };

        let rules = raw.allow.iter().map(|raw| self.section(raw, false));
        let expectations = raw.expect.iter().map(|raw| self.section(raw, true));
        let mut sections = rules.chain(expectations).collect::<Result<Vec<_>, _>>()?;
        // The parser has separated rules and expectations. Restore their order in the text.
        sections.sort_by_key(|section| section.line);

        let default_line = self.line(default.span().start);
        let default_span = default.span();
        let document = Document {
            allows_all,
            default_line,
            default_span,
            sections,
        };

        // These limits bound the work for the first packet of a flow, and after each change.
        if document.rules().map(|rule| rule.to.len()).sum::<usize>() > DESTINATIONS_MAX
            || document.expectations().flat_map(Section::pairs).count() > EXPECTATIONS_MAX
        {
            let message = format!(
                "a document can have {DESTINATIONS_MAX} destinations and {EXPECTATIONS_MAX} \
                 expectations: combine them with tags"
            );
            return Err(self.error(self.text.len(), message));
        }
        Ok(document)
    }

    fn section(
        &self,
        raw: &Spanned<RawSection>,
        is_expectation: bool,
    ) -> Result<Section, DocumentError> {
        let start = raw.span().start;
        let RawSection { from, to, is } = raw.get_ref();

        // Merging concurrent changes relies on each section having lines of its own.
        let before = &self.text[..start];
        if !self.text[start..].starts_with("[[")
            || !before.trim_end_matches([' ', '\t']).ends_with('\n')
        {
            return Err(self.error(
                start,
                "write each entry below its own [[allow]] or [[expect]]",
            ));
        }

        let kind = match (is_expectation, is.as_ref().map(|is| is.get_ref().as_str())) {
            (false, None) => SectionKind::Allow,
            (false, Some(_)) => {
                return Err(self.error(
                    start,
                    "rules can only allow: remove `is`, or write [[expect]]",
                ));
            }
            (true, Some("allowed")) => SectionKind::Expect { is_allowed: true },
            (true, Some("denied")) => SectionKind::Expect { is_allowed: false },
            (true, _) => {
                return Err(self.error(
                    start,
                    r#"an expectation needs is = "allowed" or is = "denied""#,
                ));
            }
        };

        let end = from
            .span()
            .end
            .max(to.span().end)
            .max(is.as_ref().map_or(0, |is| is.span().end));
        let section = Section {
            kind,
            from: self.list("from", from, Selector::source)?,
            to: self.list("to", to, str::parse)?,
            line: self.line(start),
            last_line: self.line(end),
        };

        let mistake = section.pairs().find_map(|(from, to)| mismatch(from, to));
        mistake.map_or(Ok(section), |message| {
            Err(self.error(from.span().start, message))
        })
    }

    fn list<T>(
        &self,
        key: &str,
        raw: &Spanned<RawList>,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, DocumentError> {
        let entries = match raw.get_ref() {
            RawList::One(entry) => std::slice::from_ref(entry),
            RawList::Several(entries) => entries,
        };
        let parsed = match entries.len() {
            0 => Err(format!(
                r#"`{key}` is empty: write "everyone" for all machines, or delete the section"#
            )),
            1..=LIST_LENGTH_MAX => entries.iter().map(|entry| parse(entry)).collect(),
            _ => Err(format!(
                "`{key}` has more than {LIST_LENGTH_MAX} entries: use a tag"
            )),
        };
        parsed.map_err(|message| self.error(raw.span().start, message))
    }

    fn line(&self, offset: usize) -> usize {
        self.line_ends.partition_point(|end| *end < offset) + 1
    }

    fn error(&self, offset: usize, message: impl Into<String>) -> DocumentError {
        let line = self.line(offset);
        let lookalike = self
            .text
            .lines()
            .nth(line - 1)
            .and_then(wire::text::lookalike);
        DocumentError {
            line,
            message: lookalike.unwrap_or_else(|| message.into()),
        }
    }
}

/// Why a source cannot be combined with a destination.
fn mismatch(from: &Selector, to: &Destination) -> Option<String> {
    let why = match (from, to.selector.resource()) {
        _ if to.account.is_some() && from.can_match_nodes() => return None,
        _ if to.account.is_some() => "only a node can vouch for a login",
        (Selector::Account(..), None) => "packets do not show their user",
        (Selector::Net(_), Some(_)) => "only nodes and guests can use resources",
        _ => return None,
    };
    Some(format!(
        "{from} cannot be a source for {}, because {why}: write separate sections",
        to.text
    ))
}
