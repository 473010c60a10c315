//! The problems that a node reports, as data.
//!
//! Every crate that finds a problem returns a [`Problem`]. The API and `--json` carry its code and
//! its fields, and only the edges turn it into words. Nothing may parse those words. The same
//! holds for a [`Warning`] of a command, and for the [`PathReason`] and [`PathAdvice`] of `why`.
//!
//! To add a problem, add a variant in `kind.rs`, its words in `words.rs`, and a row in
//! `docs/reference/problems.md`.

mod detail;
mod kind;
mod ledger;
mod limit;
mod outside;
mod path;
mod phrases;
mod role;
mod warning;
mod words;

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

pub use detail::{
    CertificateError, ExitAbsence, ForwardingObstacle, HostPart, ListenObstacle, Loss, Traffic,
    VoidCause,
};
pub use kind::Problem;
pub use ledger::LEDGER_DAMAGE;
pub use limit::Limit;
pub use outside::{Outside, OutsideAccess, Verdict};
pub use path::{PathAdvice, PathReason};
pub use phrases::{accept_setting, firewall_reason, firewall_remedy};
pub use role::RoleReason;
pub use warning::{PolicyObstacle, Warning};

/// How serious a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The node works, but less well, or not for long.
    Warning,
    /// Something does not work.
    Error,
}

/// A problem in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// How serious it is.
    pub severity: Severity,
    /// What is wrong, in whole sentences.
    pub summary: String,
    /// What to do, in whole sentences.
    pub remedy: String,
}

impl Problem {
    /// The stable name of this kind of problem, such as `no-peer-answers`.
    #[must_use]
    pub fn code(&self) -> String {
        code(self)
    }

    /// The fields that have a value, by name. A list or an object is written as JSON.
    #[must_use]
    pub fn fields(&self) -> BTreeMap<String, String> {
        fields(self)
    }
}

/// A [`Warning`] or a finding of `why`, in the form in which programs get it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// The stable name of its kind, such as `server-absent`.
    pub code: String,
    /// The fields that have a value, by name. A list or an object is written as JSON.
    pub fields: BTreeMap<String, String>,
    /// The words for people. They may change.
    pub text: String,
}

impl Notice {
    fn new(value: &(impl Serialize + fmt::Display)) -> Self {
        Self {
            code: code(value),
            fields: fields(value),
            text: value.to_string(),
        }
    }
}

impl From<&Warning> for Notice {
    fn from(warning: &Warning) -> Self {
        Self::new(warning)
    }
}

impl From<&PathReason> for Notice {
    fn from(reason: &PathReason) -> Self {
        Self::new(reason)
    }
}

impl From<&RoleReason> for Notice {
    fn from(reason: &RoleReason) -> Self {
        Self::new(reason)
    }
}

impl From<&PathAdvice> for Notice {
    fn from(advice: &PathAdvice) -> Self {
        Self::new(advice)
    }
}

fn code(value: &impl Serialize) -> String {
    text(&to_json(value)["code"])
}

fn fields(value: &impl Serialize) -> BTreeMap<String, String> {
    let json = to_json(value);
    let fields = json["fields"].as_object().into_iter().flatten();
    let present = fields.filter(|(_, value)| !value.is_null());
    present
        .map(|(name, value)| (name.clone(), text(value)))
        .collect()
}

fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).expect("no field contains a map")
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// The summary, and then the remedy.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Description {
            summary, remedy, ..
        } = self.describe();
        write!(f, "{summary} {remedy}")
    }
}

impl std::error::Error for Problem {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_has_a_code_and_its_fields_as_texts() {
        let problem = Problem::CredentialsRejected {
            machines: vec!["a".into(), "b".into()],
            ahead_s: None,
        };
        assert_eq!(problem.code(), "credentials-rejected");
        assert_eq!(
            problem.fields(),
            [("machines".to_owned(), r#"["a","b"]"#.to_owned())].into()
        );

        let problem = Problem::ExitUnavailable {
            exit: "e".into(),
            cause: ExitAbsence::NotOffered,
        };
        assert_eq!(problem.fields()["cause"], "not-offered");

        assert_eq!(Problem::NoExit.code(), "no-exit");
        assert!(Problem::NoExit.fields().is_empty());
    }

    #[test]
    fn a_warning_has_its_line_as_a_field() {
        let warning = Warning::SelectorMatchesNothing {
            line: 3,
            selector: "tag:x".into(),
        };

        let notice = Notice::from(&warning);
        assert_eq!(notice.code, "selector-matches-nothing");
        assert_eq!(notice.fields["line"], "3");
        assert_eq!(notice.text, "line 3: tag:x matches nothing at the moment");
    }

    #[test]
    fn a_long_list_of_machines_is_shortened_only_in_the_words() {
        let problem = Problem::ReportedAsRevoked {
            machines: ["a", "b", "c", "d", "e"].map(String::from).into(),
        };
        assert!(
            problem
                .to_string()
                .starts_with("a, b, c and 2 more say that"),
            "{problem}"
        );
        assert_eq!(problem.fields()["machines"], r#"["a","b","c","d","e"]"#);
    }
}
