//! Commands that wait for a result of the Node.

use std::sync::Arc;

use super::asks::PendingLookup;
use super::diagnosis::WaitingPing;
use super::guests::NewGuest;
use super::renaming::Renaming;
use super::rotation::Asking;

/// The commands that wait, each in the module that answers it.
#[derive(Default)]
pub(super) struct Pending {
    pub(super) pings: Vec<WaitingPing>,
    /// The request for new keys that an admin has not answered yet.
    pub(super) rotation: Option<Asking>,
    /// The command that waits for this machine's new name.
    pub(super) renaming: Option<Renaming>,
    /// Requests that wait for the lookup of a service name.
    pub(super) lookups: Vec<PendingLookup>,
    /// Results of lookups that have not been passed on to `lookups` yet.
    pub(super) found: Vec<(wire::Name, Option<Arc<overlay::Zone>>)>,
    /// Commands that wait for a new guest's address.
    pub(super) guests: Vec<NewGuest>,
}
