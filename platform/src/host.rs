//! The settings that a node makes on its machine. The node describes them as one value,
//! [`HostState`], and a [`Host`] makes the machine match it.
//!
//! To support another system, implement [`Host`]. `linux/reconciler.rs` is the model.

mod dns;
mod fence;
mod journal;
#[cfg(test)]
mod plain_journal;
mod state;

pub use dns::{
    ContainerDns, PortRedirect, ResolverPlan, ResolverSettings, SHORT_NAMES_LABEL, Zone,
    zone_of_search_domain,
};
pub use fence::{ClosedPort, Ending, Fence};
pub(crate) use journal::JournalFile;
pub use journal::{Journal, JournalError, OpenJournal};
#[cfg(test)]
pub(crate) use plain_journal::PlainJournal;
pub use state::{
    ExitScope, HostState, Interface, KillSwitch, Routing, ServerPort, ServiceRedirect, Table,
    everything, table_number,
};

use anyhow::Result;
pub use async_trait::async_trait;
use ipnet::IpNet;
use problem::Problem;

/// Applies a desired state to the machine, repairs it, and undoes it. The text of an error says
/// what to do.
///
/// **Must never** make a change that outlives the process before it is in the journal, or open the
/// kill switch anywhere but in [`Host::open_kill_switch`].
#[async_trait]
pub trait Host: Send + Sync {
    /// Applies the parts of `desired` that differ from the last call, in the order of its fields.
    ///
    /// # Errors
    /// [`HostError::Interface`] if the interface cannot be set up for the first time; nothing else
    /// is tried then. [`HostError::KillSwitch`] after trying the other parts. Other failures only
    /// appear in [`Host::status`].
    async fn apply(&mut self, desired: &HostState, journal: &dyn Journal) -> Result<(), HostError>;

    /// Waits until [`Host::repair`] may have work, usually because another program has changed the
    /// machine. Cancel-safe.
    async fn changed(&mut self);

    /// Suspects the settings whose changes the machine does not report. Call it every few seconds,
    /// and then [`Host::repair`] if it returns true.
    fn poll(&mut self) -> bool {
        false
    }

    /// Restores the applied state where it may have been changed.
    async fn repair(&mut self, journal: &dyn Journal);

    /// The abilities of the machine, and the parts of the desired state that are not in effect.
    /// Makes no system call.
    fn status(&self) -> HostStatus;

    /// Why this host cannot provide a feature, and what to do about it. `None` if it may.
    fn refusal(&self, _: Feature) -> Option<&'static str> {
        None
    }

    /// Undoes the applied state when the node ends, and logs failures.
    async fn undo(&mut self, ending: Ending, journal: &dyn Journal);

    /// Like [`Host::undo`], for the changes that a killed node left in the journal. Returns a name,
    /// such as "resolver configuration", or an error for each part that had changes. Changes that
    /// cannot be undone stay in the journal.
    async fn recover(&mut self, ending: Ending, journal: &dyn Journal)
    -> Vec<Result<&'static str>>;

    /// Sets the [`Fence`] of the last run again after a reboot, on a system that has one.
    async fn close_fence(&mut self, _: &dyn Journal) -> Result<()> {
        Ok(())
    }

    /// Opens the fence of a network, whichever process has set it. Returns whether there was one.
    /// Needs no journal, because the state directory may be gone.
    async fn open_fence(&mut self, _network: &str, _: Option<&dyn Journal>) -> Result<bool> {
        Ok(false)
    }

    /// Closes a kill switch after a reboot, before there is a node. One that is still in place
    /// keeps its exceptions. Needs no journal, because the state directory may be damaged.
    async fn close_kill_switch(&mut self, plan: &KillSwitch) -> Result<()>;

    /// Opens the kill switch with this [`KillSwitch::name`], whichever process has closed it.
    async fn open_kill_switch(&mut self, name: &str) -> Result<()>;
}

/// A feature that some systems lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Forwarding packets for other members, as a subnet router or an exit.
    Forwarding,
    /// The kill switch, which the use of an exit needs.
    KillSwitch,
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
    /// The prefixes of [`Routing::served`] to which the machine does not forward, because it
    /// refuses a rule or a setting.
    pub refused_routes: Vec<IpNet>,
    /// Whether [`Routing::port_redirects`] and [`Routing::service_redirects`] are in effect.
    pub redirects_ports: bool,
    /// Whether [`Fence::closed_ports`] are closed.
    pub closes_ports: bool,
    /// Whether the firewall keeps musl's queries for mesh names from other servers.
    pub confines_names: bool,
    /// Whether the machine's resolver sends us all queries, because it cannot choose a server by
    /// zone.
    pub sends_all_queries: bool,
    /// Whether the resolver keeps the other names: see [`ResolverPlan::yields_to_tls`].
    pub has_yielded_to_tls: bool,
    /// Whether the resolver follows [`HostState::dns`].
    pub follows_resolver_plan: bool,
    /// How the machine resolves names of the mesh. `None` if its resolver is left alone.
    pub resolver: Option<String>,
    /// The parts of the desired state that are not in effect.
    pub problems: Vec<Problem>,
}

/// Why a desired state could not be applied.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The interface cannot be set up.
    #[error(transparent)]
    Interface(anyhow::Error),
    /// The kill switch cannot be closed or updated.
    #[error(transparent)]
    KillSwitch(anyhow::Error),
}
