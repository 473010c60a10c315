//! A node for programs that need more than [`Node`](crate::Node): a TUN device, or every command of
//! the node. `hopmeshd` is such a program, and `Node` itself is built on this module.
//!
//! ```text
//! Opened::open ─▶ become_member ─▶ Member::start ─▶ run(driver, extension) ─▶ Driver::close
//! ```
//!
//! [`run`] is the only control loop. A program adds its own inputs and state to it as an
//! [`Extension`], whose methods get the [`Driver`]. All of this needs a current-thread runtime of
//! tokio.
//!
//! This interface exposes the types of the crates below the library, so it changes more often than
//! `Node`.
//!
//! ```no_run
//! use hopmesh::engine::{self, Driver, Event, Extension, Mode, Opened, Shutdown, StartParams};
//!
//! /// Stops the node at Ctrl-C.
//! struct Interrupt;
//!
//! impl Extension for Interrupt {
//!     type Input = std::io::Result<()>;
//!
//!     async fn wait(&mut self) -> Self::Input {
//!         tokio::signal::ctrl_c().await
//!     }
//!
//!     async fn handle(&mut self, _: Self::Input, driver: &mut Driver) {
//!         driver.stop(Shutdown::Down);
//!     }
//!
//!     fn handle_event(&mut self, event: Event, _: &mut Driver) {
//!         println!("{event:?}");
//!     }
//! }
//!
//! # async fn example(params: StartParams) -> Result<(), engine::CallError> {
//! let member = Opened::open(params, Mode::Tun).await?.become_member(|_| {}).await?;
//! let mut driver = member.start().await?;
//! let shutdown = engine::run(&mut driver, &mut Interrupt).await;
//! driver.close(shutdown).await.finish()
//! # }
//! ```

mod control_loop;
pub mod offline;
mod start;

pub use control_loop::{Extension, run, settle};
pub(crate) use start::open_in_userspace;
pub use start::{Member, Mode, Opened, can_create_tun};

pub use crate::dial::Dialer;
pub use crate::dns::{Counters as DnsCounters, DnsView, ViewData, is_answerable};
pub use crate::driver::{
    Closed, ConnectivityView, Driver, Effect, Event, FirewallView, GuestEndpoints, GuestState,
    Instruction, Launch, Lookups, OutsideView, Pings, Pong, Progress, Prompter, Report, Rotated,
    Services, Shutdown, Snapshots, StartParams, Withdrawn, ZONES_MAX, ZoneWatch, speedtest,
    vwire_devices,
};
pub use crate::error::{CallError, CallErrorKind, Pending};
pub use crate::flow_table::FlowTable;
pub use crate::host::{
    Choice as ExitSelection, DnsEntryView, HostManager, NameServiceView, Offers, RequestError,
    Split,
};
pub use crate::net::{Connection, Datagrams, Diversion, Network};
pub use crate::proxy::{
    Callers, Counters as ProxyCounters, ProxiedServiceView, ServiceProxy, relay,
};
pub use crate::reach::loopback::has_loopback;
pub use crate::stream::WebConnector;
