//! The parts that the daemon and the programs on its API have in common.
//!
//! A program such as `hopmesh-hub` parses [`Options`], runs its service with [`serve`], reaches the daemon through
//! [`Node`], answers its own commands with [`control`], and finds its instances on other machines with [`Peers`].
//! Everything runs on one thread: tasks are started with `tokio::task::spawn_local`.

mod accounts;
pub mod control;
pub mod durable;
mod limits;
mod listen;
mod node;
mod notify;
mod options;
mod paths;
mod peers;
mod process;
mod quota;
mod socket;
pub mod spare;

pub use accounts::Accounts;
pub use listen::{accept, bind, listen_on_mesh};
pub use node::{Node, Records};
pub use notify::Notifier;
pub use options::Options;
pub use paths::{DEFAULT_NETWORK, Paths};
pub use peers::{Peer, Peers};
pub use process::{LocalExecutor, print_line, printable, random, run, serve, unix_time};
pub use quota::{Permit, Quota};
pub use socket::{Socket, SocketError};
