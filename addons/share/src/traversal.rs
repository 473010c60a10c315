//! The parts of NAT traversal that the visitor's `finder` and the owner's `responder` have in
//! common.
//!
//! ```text
//! introduction ──▶ relayed path ──▶ survey, Offer ──▶ survey, Offer in return ──▶ negotiated attempt ──▶ direct path
//! ```
//!
//! The crate `nat` classifies the NATs, chooses the strategy and schedules the probes. These
//! modules only translate between it and our messages.
//!
//! Must never: read a clock, draw entropy or use a socket. This also applies to `finder` and
//! `responder`.

mod attempt;
mod offer;
mod survey;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;

use nat::SocketId;

use crate::message::{Message, RendezvousId};
pub(crate) use attempt::Attempt;
pub(crate) use offer::Offer;
pub(crate) use survey::{Local, Survey};

/// The way that a datagram takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Route {
    Direct {
        socket: SocketId,
        address: SocketAddr,
    },
    /// Through a gateway, which sees the visitor at this address.
    Relayed {
        gateway: SocketAddr,
        id: RendezvousId,
        visitor: SocketAddr,
    },
}

/// A task for the socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send a datagram. A TTL makes it an opener, which expires before it reaches the other side's
    /// NAT.
    Send {
        route: Route,
        datagram: Vec<u8>,
        ttl: Option<u8>,
    },
    /// Send a datagram to this port of all machines in the LAN.
    Broadcast { port: u16, datagram: Vec<u8> },
    /// Use this cookie on the route through the gateway.
    Relay {
        gateway: SocketAddr,
        cookie: Message,
    },
    /// Open spare sockets with consecutive numbers.
    Open { first: SocketId, count: u16 },
    /// Close those of these spare sockets that are open.
    Close { first: SocketId, count: u16 },
}

/// The actions that a state machine has not returned yet.
pub(crate) type Actions = VecDeque<Action>;

/// The state of a survey or an attempt.
pub(crate) enum Progress<T> {
    Wait(Instant),
    Done(T),
}

impl Route {
    /// The direct route from the main socket.
    pub(crate) fn main(address: SocketAddr) -> Self {
        Self::Direct {
            socket: SocketId::MAIN,
            address,
        }
    }

    pub(crate) fn is_relayed(self) -> bool {
        matches!(self, Self::Relayed { .. })
    }

    pub(crate) fn send(self, message: Message, payload: &[u8]) -> Action {
        Action::Send {
            route: self,
            datagram: message.encode(payload),
            ttl: None,
        }
    }
}
