//! Requests from naming to the Node.

use crate::guest::HostedGuests;
use crate::node::Event;
use crate::state::StateFile;
use registry::Zone;
use std::collections::BTreeMap;
use std::sync::Arc;
use wire::record::{Content, Key};
use wire::{Claims, Name};

/// One effect. Effects must be carried out in order.
#[derive(Debug)]
pub(crate) enum NamingOutput {
    /// Sign a record of this node and publish it.
    Publish {
        /// Its content.
        content: Box<Content>,
        /// Its key.
        key: Key,
        /// Its time to live in seconds, if it is a lease that expires.
        ttl_s: u32,
        /// Its labels.
        labels: BTreeMap<String, String>,
    },
    /// Withdraw the lease with this key.
    Withdraw(Key),
    /// Look up a name of this node, unless all its records are here.
    LookUp(Name),
    /// Issue a credential with these claims, which contain more addresses for a host's guests.
    Reissue(Box<Claims>),
    /// The zone has changed.
    Zone(Arc<Zone>),
    /// The guests of this node have changed.
    Guests(HostedGuests),
    /// Write this state file now.
    Write(StateFile),
    /// Report this event.
    Event(Event),
}
