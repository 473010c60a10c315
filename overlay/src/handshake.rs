//! Session handshakes.
//!
//! * `initiator` sends initiations, and consumes responses and cookie replies.
//! * `responder` consumes initiations and sends responses.
//! * `repeats` sends a response again on other paths.
//!
//! A message must never change the state before it has been verified completely.

pub(super) mod initiator;
mod repeats;
pub(super) mod responder;
