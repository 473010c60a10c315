//! Passes events between the components.
//!
//! All outputs wait in the `queue`, and a file with the name of a component carries out that
//! component's. `messages` passes on the messages of peers, `records` new records, and `changes`
//! those of the ledger. `open` and `ephemeral` remove members that have gone. `snapshot` builds the
//! workers' tables, and `files` writes what must survive a restart.

mod access;
mod certificates;
mod changes;
mod directory;
mod ephemeral;
mod files;
mod membership;
mod messages;
mod naming;
mod open;
mod peering;
mod presence;
mod queue;
mod records;
mod snapshot;
mod users;

pub(super) use files::StateFiles;
pub(super) use queue::Queue;
pub(super) use snapshot::TableState;
