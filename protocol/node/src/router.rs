//! Passes events between the components. It has no commands and no views.
//!
//! A file with the name of a component provides that component's context, and carries out its
//! outputs. `messages` passes on the messages of peers, `records` new records, and `changes` those of the ledger. `snapshot`
//! builds the workers' tables, and `files` writes what must survive a restart.

mod access;
mod certificates;
mod changes;
mod directory;
mod files;
mod membership;
mod messages;
pub(crate) mod naming;
mod peering;
mod queue;
mod records;
mod snapshot;

pub(super) use files::StateFiles;
pub(super) use queue::Queue;
pub(super) use snapshot::TableState;
