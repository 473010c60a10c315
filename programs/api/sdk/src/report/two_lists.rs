//! The JSON form of a list of problems, for `#[serde(flatten, with = "two_lists")]`.
//!
//! `problems` has their sentences, and `problem_codes` their codes in the same order.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Problem;

/// The code of a problem that a service has reported without one.
const UNKNOWN: &str = "unknown";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Lists {
    problems: Vec<String>,
    problem_codes: Vec<String>,
}

/// Writes both lists.
///
/// # Errors
/// Those of the serializer.
pub fn serialize<S: Serializer>(all: &[Problem], serializer: S) -> Result<S::Ok, S::Error> {
    let pairs = all
        .iter()
        .cloned()
        .map(|Problem { code, text }| (text, code));
    let (problems, problem_codes) = pairs.unzip();
    Lists {
        problems,
        problem_codes,
    }
    .serialize(serializer)
}

/// Reads both lists. Either may be missing.
///
/// # Errors
/// Those of the deserializer.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Problem>, D::Error> {
    let Lists {
        problems,
        problem_codes,
    } = Lists::deserialize(deserializer)?;
    let codes = problem_codes
        .iter()
        .map(String::as_str)
        .chain(std::iter::repeat(UNKNOWN));
    Ok(codes
        .zip(problems)
        .map(|(code, text)| Problem::new(code, text))
        .collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::report::{Problem, Report};

    #[test]
    fn a_report_has_two_lists_and_may_lack_the_codes() {
        let report = Report {
            problems: vec![Problem::new("a-code", "a text")],
            ..Report::default()
        };
        assert_eq!(json!(report)["problems"], json!(["a text"]));
        assert_eq!(from_value::<Report>(json!(report)).unwrap(), report);

        let old: Report = from_value(json!({ "problems": ["a text"] })).unwrap();
        assert_eq!(old.problems, [Problem::new("unknown", "a text")]);
    }
}
