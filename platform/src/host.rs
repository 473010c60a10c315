//! The settings that a node makes on its machine. The node describes them as one value, [`HostState`], and a [`Host`]
//! makes the machine match it.
//!
//! To support another system, implement [`Host`]. `linux/reconciler.rs` is the model.

mod dns;
mod journal;
#[cfg(test)]
mod plain_journal;
mod state;
mod unmanaged;

pub use dns::{PortRedirect, ResolverPlan, Zone};
pub use journal::{Journal, JournalError};
#[cfg(test)]
pub(crate) use plain_journal::PlainJournal;
pub use state::{HostState, Interface, KillSwitch, Routing, Table, everything, table_number};
pub use unmanaged::Unmanaged;

use std::error::Error;

pub use futures_util::future::BoxFuture;

/// Applies a desired state to the machine, repairs it, and undoes it.
///
/// **Must never** make a change that outlives the process before it is in the journal, or open the kill switch anywhere
/// but in [`Host::open_kill_switch`].
pub trait Host: Send + Sync {
    /// Applies the parts of `desired` that differ from the last call, in the order of its fields.
    ///
    /// # Errors
    /// [`HostError::Interface`] if the interface cannot be set up for the first time; nothing else is tried then.
    /// [`HostError::KillSwitch`] after trying the other parts. Other failures only appear in [`Host::status`].
    fn apply<'a>(
        &'a mut self,
        desired: &'a HostState,
        journal: &'a dyn Journal,
    ) -> BoxFuture<'a, Result<(), HostError>>;

    /// Waits until [`Host::repair`] may have work, usually because another program has changed the machine. Cancel-safe.
    fn changed(&mut self) -> BoxFuture<'_, ()>;

    /// Restores the applied state where it may have been changed.
    fn repair<'a>(&'a mut self, journal: &'a dyn Journal) -> BoxFuture<'a, ()>;

    /// The abilities of the machine, and the parts of the desired state that are not in effect.
    fn status(&self) -> HostStatus;

    /// Undoes the applied state when the node ends, and logs failures. With `is_restart`, packets for the mesh are still
    /// dropped afterwards.
    fn undo<'a>(&'a mut self, is_restart: bool, journal: &'a dyn Journal) -> BoxFuture<'a, ()>;

    /// Like [`Host::undo`], for the changes that a killed node left in the journal. Returns a name, such as "resolver
    /// configuration", or an error for each part that had changes.
    fn recover<'a>(
        &'a mut self,
        is_restart: bool,
        journal: &'a dyn Journal,
    ) -> BoxFuture<'a, Vec<Result<&'static str, HostError>>>;

    /// Closes a kill switch after a reboot, before there is a node. One that is still in place keeps its exceptions. Needs
    /// no journal, because the state directory may be damaged.
    ///
    /// # Errors
    /// [`HostError::KillSwitch`].
    fn close_kill_switch<'a>(&'a mut self, plan: &'a KillSwitch) -> BoxFuture<'a, Result<(), HostError>>;

    /// Opens the kill switch with this [`KillSwitch::name`], whichever process has closed it.
    ///
    /// # Errors
    /// [`HostError::KillSwitch`].
    fn open_kill_switch<'a>(&'a mut self, name: &'a str) -> BoxFuture<'a, Result<(), HostError>>;
}

/// The abilities of a machine, and the parts of the desired state that are not in effect.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostStatus {
    /// The MTU of the interface, in bytes.
    pub mtu: u32,
    /// Whether the interface could not get its IPv6 address, because IPv6 is switched off.
    pub is_ipv4_only: bool,
    /// Whether the machine could forward IPv6 packets.
    pub can_forward_ipv6: bool,
    /// Whether [`Routing::port_redirects`] are in effect.
    pub redirects_ports: bool,
    /// Whether the machine's resolver sends us all queries, because it cannot choose a server by zone.
    pub sends_all_queries: bool,
    /// How the machine resolves names of the mesh. `None` if its resolver is left alone.
    pub resolver: Option<String>,
    /// One sentence for each problem, with its solution.
    pub problems: Vec<String>,
}

/// Why a host could not be changed. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The interface cannot be set up.
    #[error(transparent)]
    Interface(Box<dyn Error + Send + Sync>),
    /// The kill switch cannot be closed, updated or opened.
    #[error(transparent)]
    KillSwitch(Box<dyn Error + Send + Sync>),
    /// A change of a killed node cannot be undone. It stays in the journal.
    #[error(transparent)]
    Recovery(Box<dyn Error + Send + Sync>),
}
