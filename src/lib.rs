//! A Hopmesh node, as a library.
//!
//! ```no_run
//! # async fn example(invite: &str) -> anyhow::Result<()> {
//! let builder = hopmesh::Builder::new("state").name("sensor").join(invite.parse()?);
//! let (node, mut packets) = builder.start_in_memory().await?;
//! println!("this node is {:?}", node.addresses().await?);
//! if let Some(packet) = packets.recv().await {
//!     println!("received an IP packet of {} bytes", packet.len());
//! }
//! node.shutdown().await
//! # }
//! ```
//!
//! A node runs as a task on the caller's tokio runtime, which needs I/O and time. That task writes state files itself.
//! Packets, DNS queries and proxied services have their own threads. The library handles no signals, changes no
//! process limits and prints nothing; it logs with `tracing`. Several nodes can run in one process.
//!
//! [`Builder`] and [`Node`] are enough for most programs; `examples/` has a complete one. `hopmeshd` runs its own loop
//! around [`driver::Driver`], and uses the other modules. Protocol decisions belong to `overlay`, and system calls to
//! `platform`.

pub mod discovery;
pub mod dns;
pub mod driver;
mod error;
mod guests;
pub mod health;
pub mod host;
mod node;
pub mod proxy;
pub mod reach;
mod socket;
pub mod store;
pub mod stream;
mod sync;
mod worker;

pub use config::Settings;
pub use error::{CallError, CallErrorKind};
pub use node::{Builder, Node};
pub use platform::device::memory::{PacketSender, Packets};
pub use wire::Invite;
