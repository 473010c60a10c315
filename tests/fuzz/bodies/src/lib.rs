//! One function per parser that checks what the parser guarantees for any input. The function
//! panics when a guarantee is broken.
//!
//! cargo-fuzz calls these functions with its own inputs (`tests/fuzz/fuzz_targets`). An ordinary
//! test calls them with the corpus and damaged variants of it (`tests/replay.rs`). A parser must
//! not panic. In most cases, accepted input must also encode back to the same bytes, so that
//! nothing has two encodings. Joining and splitting packets must undo each other.
//!
//! If a parser is private, its function is in a hidden module `fuzz` of its own crate, and only its
//! corpus is here.

mod access;
mod addons;
mod address_record;
mod api;
mod broker;
mod compose;
pub mod corpus;
mod credential;
mod datagram;
mod entry;
mod http;
mod krpc;
mod kube;
mod merge;
mod message;
mod packet;
mod plain;
mod pod;
mod proof;
mod record;
mod split;
mod standard;
mod steps;
mod switch;
mod text;
pub mod world;

mod state;

/// The function of one target. It takes any bytes, panics if a guarantee is broken, and returns
/// whether the parser accepted the bytes.
pub type Body = fn(&[u8]) -> bool;

/// All targets. The name is that of the file in `tests/fuzz/fuzz_targets` and of the folder in
/// `tests/fuzz/corpus`.
pub const TARGETS: &[(&str, Body)] = &[
    ("api", api::call),
    ("call", address_record::call),
    ("chain", credential::chain),
    ("claims", credential::claims),
    ("compose", compose::file),
    ("configuration", text::configuration),
    ("console", http::console),
    ("content", record::content),
    ("control", message::control),
    ("datagram", datagram::datagram),
    ("dns", hopmesh::fuzz::dns),
    ("enrolment", message::enrolment),
    ("entry", entry::entry),
    ("exchange", entry::exchange),
    ("filter", access::filter),
    ("handshake", message::handshake),
    ("address_record", address_record::address_record),
    ("http_proxy", http::forward_proxy),
    ("https_proxy", http::reverse_proxy),
    ("hub_link", broker::link),
    ("invite", text::invite),
    ("krpc", krpc::krpc),
    ("kube", work_kube::fuzz::input),
    ("merge", merge::merge),
    ("mqtt", broker::mqtt),
    ("name", text::name),
    ("nsm", nsm::fuzz::message),
    ("packet", packet::packet),
    ("pod", pod::pod),
    ("policy", access::document),
    ("proof", proof::proof),
    ("record", record::record),
    ("share", share::fuzz::input),
    ("socks", http::socks),
    ("split", split::split),
    ("state", state::state),
    ("stream", http::stream),
    ("stun", standard::stun),
    ("switch", switch::switch),
    ("token", addons::token),
];

/// Returns the function of a target.
///
/// # Panics
/// Panics if there is no such target.
#[must_use]
pub fn body(target: &str) -> Body {
    TARGETS
        .iter()
        .find(|(name, _)| *name == target)
        .expect("targets are listed in TARGETS")
        .1
}
