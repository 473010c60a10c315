//! Finds the *replicas* of a target: the closest nodes, at which its data is stored. The client's
//! [`Effort`] selects the method.

mod disjoint;
mod light;

pub(crate) use light::Light;

use std::net::SocketAddrV4;

use crate::Effort;
use crate::krpc::Query;
use crate::limits::LIGHT_PARALLEL;
use crate::rpc::{Context, Reply};
use disjoint::Disjoint;

pub(crate) enum Lookup {
    Waiting(Query),
    Thorough(Disjoint),
    Light(Light),
}

impl Lookup {
    /// A lookup whose replicas have answered `query`.
    pub(crate) fn new(query: Query) -> Self {
        Self::Waiting(query)
    }

    /// Sends the first queries. Further calls do nothing.
    pub(crate) fn start(&mut self, context: &mut Context) {
        match (&mut *self, context.rpc.effort) {
            (Self::Waiting(query), Effort::Thorough) => {
                let mut lookup = Disjoint::new(query.clone());
                lookup.start(context);
                *self = Self::Thorough(lookup);
            }
            (Self::Waiting(query), Effort::Light) => {
                *self = Self::Light(Light::start(query.clone(), LIGHT_PARALLEL, context));
            }
            (Self::Thorough(_) | Self::Light(_), _) => {}
        }
    }

    /// Returns false if the reply is for another query.
    pub(crate) fn handle_reply(&mut self, reply: &Reply, context: &mut Context) -> bool {
        match self {
            Self::Waiting(_) => false,
            Self::Thorough(lookup) => lookup.handle_reply(reply, context),
            Self::Light(lookup) => lookup.handle_reply(reply, context),
        }
    }

    /// The replicas that are new since the last call, at most one per subnet, with their write
    /// tokens.
    pub(crate) fn take_replicas(&mut self) -> Vec<(SocketAddrV4, Vec<u8>)> {
        match self {
            Self::Waiting(_) => vec![],
            Self::Thorough(lookup) => lookup.take_replicas(),
            Self::Light(lookup) => lookup.take_replicas(),
        }
    }

    /// The closest nodes that have answered so far, at most one per subnet.
    pub(crate) fn closest(&self, count: usize) -> Vec<SocketAddrV4> {
        match self {
            Self::Waiting(_) => vec![],
            Self::Thorough(lookup) => lookup.closest(count),
            Self::Light(lookup) => lookup.replicas().take(count).map(|(it, _)| it).collect(),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        match self {
            Self::Waiting(_) => false,
            Self::Thorough(lookup) => lookup.is_done(),
            Self::Light(lookup) => lookup.is_done(),
        }
    }
}
