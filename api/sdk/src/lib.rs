//! The parts that the daemon and the programs on its API have in common.
//!
//! A program such as `hopmesh-hub` parses [`Options`], runs its service with [`serve`], reaches the daemon through
//! [`Node`], answers its own commands with [`control`], and finds its instances on other machines with [`Peers`].
//! Everything runs on one thread: tasks are started with `tokio::task::spawn_local`.

pub mod control;
mod limits;
mod listen;
mod node;
mod options;
mod peers;
mod process;
pub mod qr;
mod text;

pub use listen::{accept, bind, listen_on_mesh};
pub use node::{Node, Records};
pub use options::Options;
pub use peers::{Peer, Peers};
pub use platform::accounts::Accounts;
pub use platform::durable;
pub use platform::notify::Notifier;
pub use platform::paths::{DEFAULT_NETWORK, Paths};
pub use platform::socket::{Socket, SocketError};
pub use process::{LocalExecutor, print_line, random, run, serve, unix_time};
pub use text::{Table, clean, printable};
pub use wire::address::{BlockSize, NOT_INTERNET, is_internet, is_private};
pub use wire::limiter::{Permit, Quota, Rate, TokenBucket};
