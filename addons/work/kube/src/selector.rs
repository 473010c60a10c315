//! Label selectors and field selectors.

use serde_json::Value;

use crate::http::{Result, Status};
use crate::json::Json;

/// A label selector or field selector: requirements that must all be met.
pub(crate) struct Selector(Vec<Requirement>);

struct Requirement {
    key: String,
    /// `None` accepts any value.
    values: Option<Vec<String>>,
    is_negated: bool,
}

impl Selector {
    /// Parses a list such as `a=1,b!=2,c in (3,4),d notin (5),e,!f`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut is_in_set = false;
        let parts = text.split(|character| {
            is_in_set = character == '(' || is_in_set && character != ')';
            character == ',' && !is_in_set
        });
        let requirements = parts
            .filter(|_| !text.is_empty())
            .map(|part| Requirement::parse(part.trim()));
        let invalid = || Status::invalid(format!("cannot parse the selector {text:?}"));
        requirements
            .collect::<Option<_>>()
            .map(Self)
            .ok_or_else(invalid)
    }

    /// Reads a selector with `matchLabels` and `matchExpressions`.
    pub(crate) fn from_object(selector: &Value) -> Self {
        let labels = selector["matchLabels"].labels().into_iter();
        let labels = labels.map(|(key, value)| Requirement {
            key,
            values: Some(vec![value]),
            is_negated: false,
        });
        let expressions = selector["matchExpressions"]
            .items()
            .iter()
            .map(|expression| Requirement {
                key: expression["key"].text().to_owned(),
                values: expression["operator"]
                    .text()
                    .ends_with("In")
                    .then(|| expression["values"].strings()),
                is_negated: expression["operator"].text().contains("Not"),
            });
        Self(labels.chain(expressions).collect())
    }

    /// Whether the selector has requirements, and these labels meet them.
    pub(crate) fn selects(&self, labels: &Value) -> bool {
        !self.0.is_empty() && self.matches(|key| labels[key].clone())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|requirement| requirement.key.as_str())
    }

    pub(crate) fn matches(&self, value_of: impl Fn(&str) -> Value) -> bool {
        self.0.iter().all(
            |Requirement {
                 key,
                 values,
                 is_negated,
             }| {
                let value = value_of(key);
                *is_negated
                    != values.as_ref().map_or(!value.is_null(), |values| {
                        values.iter().any(|one| value == *one)
                    })
            },
        )
    }
}

impl Requirement {
    fn parse(text: &str) -> Option<Self> {
        let operators = ["!=", "==", "=", " notin", " in"];
        let found = operators
            .into_iter()
            .find_map(|operator| Some((operator, text.split_once(operator)?)));
        let (key, values, is_negated) = match found {
            Some((operator, (key, value))) if operator.ends_with('=') => {
                (key, Some(value), operator == "!=")
            }
            Some((operator, (key, set))) => (
                key,
                Some(set.trim().strip_prefix('(')?.strip_suffix(')')?),
                operator == " notin",
            ),
            None => (
                text.strip_prefix('!').unwrap_or(text),
                None,
                text.starts_with('!'),
            ),
        };
        let key = key.trim().to_owned();
        let values: Option<Vec<_>> = values.map(|set| {
            set.split(',')
                .map(|value| value.trim().to_owned())
                .collect()
        });
        let is_word = |word: &String| {
            word.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
        };
        let is_valid = !key.is_empty() && is_word(&key) && values.iter().flatten().all(is_word);
        is_valid.then_some(Self {
            key,
            values,
            is_negated,
        })
    }
}
