//! A Hopmesh node, as a library.
//!
//! The crate is not on crates.io. Depend on a clone of the repository:
//!
//! ```toml
//! [dependencies]
//! hopmesh = { path = "../hopmesh" }
//! anyhow = "1"
//! tokio = { version = "1", features = ["macros", "rt"] }
//! ```
//!
//! ```no_run
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> anyhow::Result<()> {
//!     let state = std::path::Path::new("state");
//!     let mut builder = hopmesh::Builder::new(state).name("sensor");
//!     // Only the first start takes an invite, which `hopmesh invite` prints.
//!     if !hopmesh::driver::is_member(state) {
//!         let mut invite = String::new();
//!         std::io::stdin().read_line(&mut invite)?;
//!         builder = builder.join(invite.trim().parse()?);
//!     }
//!     let (node, mut packets) = builder.start_in_memory().await?;
//!     println!("this node is {:?}", node.addresses().await?);
//!     if let Some(packet) = packets.recv().await {
//!         println!("received an IP packet of {} bytes", packet.len());
//!     }
//!     node.shutdown().await
//! }
//! ```
//!
//! [`Builder::start_in_memory`] needs no privileges, and gives the program raw IP packets: there is no TCP or UDP stack.
//! To use ordinary sockets, call [`Builder::start_with_tun`], which needs the privileges of `hopmeshd`. An embedded node
//! has no control socket, so the `hopmesh` command and the add-ons cannot reach it.
//!
//! A node runs as a task on the caller's tokio runtime, which needs I/O and time. That task writes state files itself.
//! Packets, DNS queries and proxied services have their own threads. The library handles no signals, changes no
//! process limits and prints nothing; it logs with `tracing`. Several nodes can run in one process.
//!
//! [`Builder`] and [`Node`] are enough for most programs; `examples/` has a complete one. `hopmeshd` runs its own loop
//! around [`driver::Driver`], and uses the other modules. Protocol decisions belong to `overlay`, and system calls to
//! `platform`.

pub mod dial;
pub mod discovery;
pub mod dns;
pub mod driver;
mod error;
mod guests;
pub mod health;
pub mod host;
pub mod net;
mod node;
pub mod proxy;
pub mod reach;
mod socket;
pub mod stack;
pub mod store;
pub mod stream;
mod sync;
mod worker;

pub use config::Settings;
pub use error::{CallError, CallErrorKind};
pub use node::{Builder, Node};
pub use platform::device::memory::{PacketSender, Packets};
pub use wire::Invite;
