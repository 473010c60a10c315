//! The permissions of a program that uses the daemon's API. The program's package installs them as
//! a small TOML file.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::{Deserializer, Error};

use crate::error::{self, ConfigError};
use crate::value;

/// The permissions of a program, which belong to its system user.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// Name of the system user.
    pub user: String,
    /// The groups of API methods that the user may call.
    pub allow: BTreeSet<Permission>,
    /// Namespaces in which the user may write application records: one DNS label each.
    #[serde(default, deserialize_with = "namespaces")]
    pub namespaces: Vec<String>,
}

/// One thing that a program may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize, derive_more::Display)]
#[display(rename_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Identify the machine behind a mesh address.
    WhoIs,
    /// Ask the access policy whether one machine may reach another.
    Allowed,
    /// List services, and find the instances of one.
    Services,
    /// Follow the changes of services.
    Watch,
    /// Publish and withdraw services of this machine.
    Publish,
    /// Read application records, and write those in the program's namespaces.
    Records,
    /// See the state of the node and its peers.
    Status,
    /// Read the metrics of the node.
    Metrics,
    /// Open wires, and see and change the program's own.
    Wires,
}

impl Program {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// The first error, with its line.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        toml::from_str(text).map_err(|error| error::syntax(text, &error))
    }
}

fn namespaces<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<String>, D::Error> {
    let list = Vec::<String>::deserialize(input)?;
    match list.iter().find(|text| !value::is_label(text)) {
        None => Ok(list),
        Some(text) => Err(D::Error::custom(format!(
            "{text:?} is not a namespace, which is one DNS label"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_a_user_its_permissions_and_its_namespaces() {
        let text =
            "user = \"hopmesh-hub\"\nallow = [\"whois\", \"records\"]\nnamespaces = [\"hub\"]\n";
        let hub = Program::parse(text).unwrap();
        assert_eq!(hub.user, "hopmesh-hub");
        assert_eq!(
            hub.allow,
            BTreeSet::from([Permission::WhoIs, Permission::Records])
        );
        assert_eq!(hub.namespaces, ["hub"]);
        assert_eq!(
            hub.allow
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
            ["whois", "records"]
        );
        assert!(
            Program::parse("user = \"x\"\nallow = []\n")
                .unwrap()
                .namespaces
                .is_empty()
        );
    }

    #[test]
    fn errors_name_the_line_and_the_text() {
        for (text, line, expected_text) in [
            ("allow = [\"whois\"]", 1, "user"),
            ("user = \"x\"", 1, "allow"),
            ("user = \"x\"\nallow = [\"fly\"]", 2, "fly"),
            ("user = \"x\"\nallow = []\nalow = []", 3, "alow"),
            ("user = \"x\"\nallow = []\nnamespaces = [\"a.b\"]", 3, "a.b"),
            ("user = \"x\"\nallow = whois", 2, ""),
        ] {
            let error = Program::parse(text).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("line {line}: ")) && error.contains(expected_text),
                "{text}: {error}"
            );
        }
    }
}
