//! Describes the result of an action for the page: `lines` to read, and possibly a `secret` to copy with its `qr` code.

use sdk::qr;
use serde_json::{Value, json};

use crate::guest::Configuration;
use crate::policy::effect_lines;

/// A result of one sentence. Adds the full stop.
pub(super) fn sentence(text: &str) -> Value {
    json!({ "lines": [format!("{text}.")] })
}

pub(super) fn invite(reply: &api::InviteReply) -> Value {
    json!({
        "lines": [
            "Run `hopmesh join` on the new machine and paste this invite.",
            "It is secret, works only once, and is not shown again.",
        ],
        "secret": reply.invite,
        // Capital letters make the code smaller, as in the terminal.
        "qr": qr::modules(&reply.invite.to_ascii_uppercase()),
    })
}

pub(super) fn guest(configuration: &Configuration<'_>) -> Value {
    let text = configuration.text();
    let remarks = configuration.remarks();
    let (advice, code) = if configuration.is_whole() {
        ("Scan this code with the WireGuard app.", qr::modules(&text))
    } else {
        ("Add the Endpoint to this configuration, then import it into the WireGuard app.", vec![])
    };
    let mut lines = vec![advice];
    lines.extend(remarks.iter().map(|remark| remark.trim_start_matches(['#', '!', ' '])));
    json!({ "lines": lines, "secret": *text, "qr": code })
}

pub(super) fn tags(reply: &api::TagReply) -> Value {
    match &reply.tags[..] {
        [] => sentence(&format!("{} now has no tags", reply.machine)),
        tags => sentence(&format!("{} now has these tags: {}", reply.machine, tags.join(", "))),
    }
}

pub(super) fn decision(reply: api::AllowedReply) -> Value {
    let mut lines = vec![if reply.is_allowed { "Yes" } else { "No" }.to_owned(), reply.reason];
    match (reply.document.as_str(), reply.line) {
        ("", _) => {}
        (document, 0) => lines.push(format!("Decided by {document}.")),
        (document, line) => lines.push(format!("Decided by {document}, line {line}.")),
    }
    lines.extend(reply.details);
    json!({ "lines": lines })
}

/// The effect of a policy change, before or after signing.
pub(super) fn effect(effect: &api::PolicyEffect) -> Value {
    let lines = effect_lines(effect);
    json!({ "lines": lines, "can_sign": effect.failures.is_empty() && !effect.is_unchanged })
}
