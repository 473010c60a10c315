//! The access policy: which machines may reach what. `docs/guide/policy.md` describes it for
//! operators.
//!
//! ```text
//! records ─▶ History ─▶ files ─▶ Document ─┐            ┌─▶ Filter          decides for each packet
//!                                          ├─▶ Table ───┼─▶ explain         `hopmesh can`
//! members, guests, services ─▶ Inventory ──┘            └─▶ check, compare  expectations, and the effect of a change
//! ```
//!
//! Packets, explanations and previews all ask `evaluator`, so they cannot disagree. `future` adds
//! machines that do not exist yet. Rules only allow, so their order does not matter.

mod addresses;
mod check;
mod compare;
mod comparer;
pub mod dns;
mod document;
mod edits;
mod evaluator;
mod explain;
pub mod files;
mod filter;
mod future;
mod grants;
mod history;
mod inventory;
pub mod limits;
mod links;
mod merge;
mod nodes;
mod owners;
mod ports;
mod replicas;
mod resource;
pub mod routes;
mod row_set;
mod selector;
pub mod ssh;
pub mod sso;
mod table;

pub use check::Findings;
pub use compare::{AccessChange, compare, kept};
pub use comparer::Comparer;
pub use document::{Document, DocumentError};
pub use edits::rebase;
pub use explain::{Explanation, Question, Questions, Target};
pub use filter::{Filter, FlowTable, InboundFilter};
pub use future::Prospects;
pub use history::History;
pub use inventory::{Inventory, Machine, Party, ServicePort};
pub use owners::Relation;
pub use ports::{Ports, Traffic};
pub use replicas::{is_private_replica, is_replica, private_set};
pub use resource::{Grant, Resource};
pub use selector::split_user;
pub use table::{RegoResult, RegoResults, Table};

#[cfg(test)]
mod tests;
