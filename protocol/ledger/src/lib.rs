#![doc = include_str!("../README.md")]

mod decision;
mod entry;
mod exchange;
mod graph;
mod growth;
mod ledger;
mod legacy;
pub mod limits;
mod standing;
mod stored;
mod verdict;

pub use decision::{
    Account, AccountId, Admission, AuthorityTerms, Cause, Decision, Device, Inherited,
    InheritedMachine, InheritedRole, Item, Keys, Note, RemovedGuest, Statement, UserChange,
};
pub use entry::{Entry, EntryError};
pub use exchange::Exchange;
pub use ledger::{Changes, Decided, FullVerdict, Ledger, Refusal, Scope, WriteError};
pub use legacy::{Action, Details, Legacy, LegacyEvent, LegacyInvite};
pub use standing::Standing;
pub use stored::StoredLedger;
pub use verdict::{
    Invite, InviteEnd, Login, Machine, MachineState, NetworkKey, Office, Ownership, Reason,
    Setback, Sso, User, Verdict,
};

#[cfg(test)]
mod tests;
