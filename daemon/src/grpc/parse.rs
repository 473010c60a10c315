//! Parses values that occur in the requests of several subjects.

use std::net::IpAddr;

use super::error::invalid;
use tonic::Status;
use wire::Name;

/// Maximum length of a text that identifies a node, in bytes: that of a DNS name.
const NODE_TEXT_MAX: usize = 255;

/// A name, a mesh address or a prefix of a node ID, without control characters. The Node looks it up.
pub(super) fn parse_node(text: String) -> Result<String, Status> {
    if text.is_empty() || text.len() > NODE_TEXT_MAX || text.contains(char::is_control) {
        return Err(invalid("expected a node's name, mesh address or ID prefix"));
    }
    Ok(text)
}

pub(super) fn parse_names(texts: &[String]) -> Result<Vec<Name>, Status> {
    texts.iter().map(|text| text.parse().map_err(invalid)).collect()
}

/// Parses tags, in order and without repetitions.
pub(super) fn parse_tags(texts: &[String]) -> Result<Vec<Name>, Status> {
    let mut tags = parse_names(texts)?;
    tags.sort();
    tags.dedup();
    Ok(tags)
}

pub(super) fn parse_address(text: &str) -> Result<IpAddr, Status> {
    text.parse().map_err(|_| invalid(format!("{text:?} is not an IP address")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_argument_is_short_and_has_no_control_characters() {
        assert_eq!(parse_node("b".to_owned()).unwrap(), "b");
        for text in ["", "a\x1b[2J", &"x".repeat(256)] {
            assert!(parse_node(text.to_owned()).is_err(), "{text:?}");
        }
    }
}
