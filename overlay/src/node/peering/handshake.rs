//! Session handshakes.
//!
//! * `initiator` sends initiations, and consumes responses and cookie replies.
//! * `responder` consumes initiations and sends responses.
//!
//! A message must never change the state before it has been verified completely.

pub(super) mod initiator;
pub(super) mod responder;
