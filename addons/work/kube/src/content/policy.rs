//! Converts a NetworkPolicy. It can close ports, but only the mesh's access policy can tell clients
//! apart.

use serde_json::Value;
use work_model::Content;

use super::port;
use crate::json::Json;
use crate::report::Report;
use crate::unsupported::POLICY;

pub(super) fn convert(spec: &Value, report: &mut Report) -> Content {
    let types = spec["policyTypes"].items();
    let has_type = |name: &str| types.iter().any(|one| one == name);
    let egress = spec["egress"].items();
    let has_egress = has_type("Egress") || types.is_empty() && !spec["egress"].is_blank();
    let allows_all = egress
        .iter()
        .any(|rule| rule.is_object() && rule.clone().compact().is_blank());
    report.require(
        !has_egress || allows_all,
        format_args!("a NetworkPolicy cannot restrict egress: {POLICY}"),
    );
    if !types.is_empty() && !has_type("Ingress") {
        return Content::Empty;
    }
    let rules = spec["ingress"].items();
    let listed = rules.iter().flat_map(|rule| rule["ports"].items());
    let ports = listed
        .filter_map(|one| report.take(port(one, "port")))
        .collect();
    let is_open = rules.iter().any(|rule| rule["ports"].is_blank());
    Content::Policy {
        selector: spec.at("podSelector.matchLabels").labels(),
        ports: (!is_open).then_some(ports),
    }
}
