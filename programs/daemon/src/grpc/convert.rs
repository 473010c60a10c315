//! Converts values that occur in the messages of several subjects, and the node's errors.

use std::net::IpAddr;
use std::time::Duration;

use hopmesh::engine::{CallError, CallErrorKind, Driver};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};
use wire::Name;
use wire::service::Protocol;

/// Maximum length of a text that identifies a node, in bytes: that of a DNS name.
const NODE_TEXT_MAX: usize = 255;

/// A name, a mesh address or a prefix of a node ID, without control characters. The Node looks it
/// up.
pub(super) fn parse_node(text: String) -> Result<String, Status> {
    if text.is_empty() || text.len() > NODE_TEXT_MAX || text.contains(char::is_control) {
        return Err(invalid(
            "expected a machine's name, mesh address or ID prefix",
        ));
    }
    Ok(text)
}

/// A name in lower case and without the network's domain: `nas` for `NAS.home.internal`.
pub(super) fn without_domain(host: &str, driver: &Driver) -> String {
    let network = &driver.naming().zone().network;
    let domain = format!(".{}", driver.settings().dns.zone(network.as_str()));

    let host = host.to_ascii_lowercase();
    let name = host.trim_end_matches('.').strip_suffix(&domain);
    name.unwrap_or(&host).to_owned()
}

/// Checks a list of at most `count_max` different selectors.
pub(super) fn parse_nodes(nodes: Vec<String>, count_max: usize) -> Result<Vec<String>, Status> {
    if nodes.len() > count_max {
        return Err(invalid(format!("name at most {count_max} machines")));
    }
    if let Some((_, twice)) = nodes
        .iter()
        .enumerate()
        .find(|(at, it)| nodes[..*at].contains(it))
    {
        return Err(invalid(format!(
            "{twice:?} is listed twice: name each machine once"
        )));
    }
    nodes.into_iter().map(parse_node).collect()
}

pub(super) fn parse_names(texts: &[String]) -> Result<Vec<Name>, Status> {
    texts
        .iter()
        .map(|text| text.parse().map_err(invalid))
        .collect()
}

/// Parses names, in order and without repetitions.
pub(super) fn parse_name_set(texts: &[String]) -> Result<Vec<Name>, Status> {
    let mut tags = parse_names(texts)?;
    tags.sort();
    tags.dedup();
    Ok(tags)
}

pub(super) fn parse_address(text: &str) -> Result<IpAddr, Status> {
    text.parse()
        .map_err(|_| invalid(format!("{text:?} is not an IP address")))
}

pub(crate) fn texts(values: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    values.into_iter().map(|value| value.to_string()).collect()
}

pub(crate) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

pub(super) fn protocol(protocol: Protocol) -> api::Protocol {
    match protocol {
        Protocol::Tcp => api::Protocol::Tcp,
        Protocol::Udp => api::Protocol::Udp,
    }
}

/// The status for a command that the node has rejected, or that has failed.
pub(crate) fn status(error: impl Into<CallError>) -> Status {
    let error = error.into();
    let code = match error.kind {
        CallErrorKind::InvalidArgument => Code::InvalidArgument,
        CallErrorKind::NotFound => Code::NotFound,
        CallErrorKind::Exists => Code::AlreadyExists,
        CallErrorKind::Denied => Code::PermissionDenied,
        CallErrorKind::Precondition | CallErrorKind::NeedsRootKey | CallErrorKind::NeedsPolicy => {
            Code::FailedPrecondition
        }
        CallErrorKind::Outdated => Code::Aborted,
        CallErrorKind::Timeout => Code::DeadlineExceeded,
        CallErrorKind::Exhausted => Code::ResourceExhausted,
        CallErrorKind::Internal => Code::Internal,
    };

    let mut status = Status::new(code, error.to_string());
    let marks = [
        (CallErrorKind::NeedsRootKey, api::NEEDS_ROOT_KEY),
        (CallErrorKind::NeedsPolicy, api::NEEDS_POLICY),
    ];
    if let Some((_, key)) = marks.into_iter().find(|(kind, _)| *kind == error.kind) {
        let value = MetadataValue::from_static("true");
        status.metadata_mut().insert(key, value);
    }
    status
}

/// Converts a warning, or a finding of `why`.
pub(super) fn notice(value: impl Into<problem::Notice>) -> api::Notice {
    value.into().into()
}

pub(super) fn notices(values: impl IntoIterator<Item: Into<problem::Notice>>) -> Vec<api::Notice> {
    values.into_iter().map(notice).collect()
}

/// The status for a request that would fail in any state.
pub(crate) fn invalid(message: impl ToString) -> Status {
    Status::invalid_argument(message.to_string())
}

pub(crate) fn shutting_down() -> Status {
    Status::unavailable("the daemon is shutting down")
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

    #[test]
    fn only_an_error_that_needs_the_root_key_is_marked() {
        let is_marked = |error| status(error).metadata().contains_key(api::NEEDS_ROOT_KEY);

        assert!(is_marked(node::CommandError::NotRoot));
        assert!(!is_marked(node::CommandError::NotAdmin));
    }

    #[test]
    fn a_status_keeps_the_kind_and_message_of_an_error() {
        for (kind, code) in [
            (CallErrorKind::InvalidArgument, Code::InvalidArgument),
            (CallErrorKind::NotFound, Code::NotFound),
            (CallErrorKind::Precondition, Code::FailedPrecondition),
            (CallErrorKind::Timeout, Code::DeadlineExceeded),
            (CallErrorKind::Exhausted, Code::ResourceExhausted),
            (CallErrorKind::Internal, Code::Internal),
        ] {
            let status = status(CallError::new(kind, "no node is called b"));
            assert_eq!(
                (status.code(), status.message()),
                (code, "no node is called b")
            );
        }
    }
}
