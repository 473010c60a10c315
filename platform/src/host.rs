//! The settings that a node makes on its machine.

mod dns;
mod journal;
#[cfg(test)]
mod plain_journal;

pub use dns::{PortRedirect, ResolverPlan, Zone};
pub use journal::{Journal, JournalError};
#[cfg(test)]
pub(crate) use plain_journal::PlainJournal;
