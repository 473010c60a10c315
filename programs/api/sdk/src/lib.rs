//! The toolkit for add-ons: programs that build on the daemon's API, such as `hopmesh-hub`.
//!
//! This add-on announces itself, and lists its instances on other machines:
//!
//! ```no_run
//! use clap::Parser;
//! use sdk::{Node, Options, Peers};
//!
//! #[derive(Parser)]
//! struct Command {
//!     #[command(flatten)]
//!     options: Options,
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     let options = sdk::parse::<Command>().options;
//!     sdk::run(sdk::serve(async {
//!         let node = Node::connect(&options).await?;
//!         let peers = Peers::new(node, "hello").await?;
//!         let mut changes = peers.changes();
//!         let list = async {
//!             loop {
//!                 for peer in peers.all() {
//!                     sdk::print_line(sdk::printable(&peer.name))?;
//!                 }
//!                 changes.changed().await?;
//!             }
//!         };
//!         tokio::select! {
//!             failure = list => failure,
//!             never = peers.announce() => never,
//!         }
//!     }))
//! }
//! ```
//!
//! | to | use |
//! |---|---|
//! | start, log and stop | [`Options`], [`run`], [`serve`] |
//! | have completions and manual pages | [`parse`] |
//! | appear in `status`, `doctor` and the metrics | [`report`] |
//! | call the daemon and follow records | [`Node`] |
//! | enforce the access policy | [`GrantCache`] |
//! | find and call other instances | [`Peers`], [`link`], [`listen_on_mesh`] |
//! | answer the add-on's own commands | [`control`] |
//! | serve TLS with a private certificate authority | [`tls`] |
//! | print text from other machines | [`printable`], [`Table`], [`qr`] |
//! | write a file that survives a crash | [`durable`] |
//!
//! Everything runs on one thread: start tasks with `tokio::task::spawn_local`.
//!
//! Add-ons are Linux programs. Other systems have only the parts that `hopmesh` and `hopmeshd` use.

#![warn(missing_docs)]

#[cfg(target_os = "linux")]
mod arguments;
pub mod catalog;
pub mod completion;
#[cfg(target_os = "linux")]
pub mod control;
#[cfg(target_os = "linux")]
mod grants;
#[cfg(target_os = "linux")]
mod limits;
#[cfg(target_os = "linux")]
pub mod link;
#[cfg(target_os = "linux")]
mod listen;
#[cfg(target_os = "linux")]
mod node;
#[cfg(target_os = "linux")]
mod options;
#[cfg(target_os = "linux")]
mod peers;
#[cfg(target_os = "linux")]
mod process;
pub mod qr;
pub mod report;
mod screen;
mod table;
mod text;
#[cfg(target_os = "linux")]
pub mod tls;

#[cfg(target_os = "linux")]
pub use arguments::parse;
#[cfg(target_os = "linux")]
pub use grants::GrantCache;
#[cfg(target_os = "linux")]
pub use listen::{KeptPorts, accept, bind, listen_on_mesh};
#[cfg(target_os = "linux")]
pub use node::{Node, Records};
#[cfg(target_os = "linux")]
pub use options::Options;
#[cfg(target_os = "linux")]
pub use peers::{Peer, Peers};
#[cfg(target_os = "linux")]
pub use platform::accounts::Accounts;
pub use platform::durable;
#[cfg(target_os = "linux")]
pub use platform::notify::Notifier;
pub use platform::paths::Paths;
pub use platform::reverse_proxy;
#[cfg(target_os = "linux")]
pub use platform::socket::Socket;
#[cfg(target_os = "linux")]
pub use process::{LocalExecutor, print_line, random, run, serve, unix_time};
pub use screen::{Line, Screen, Tone};
pub use table::Table;
pub use text::{abbreviate, clean, printable, width, wrap};
pub use wire::address::{BlockSize, NOT_INTERNET, is_internet, is_private};
pub use wire::invite::{Invite, InviteRole};
pub use wire::limiter::{Permit, Quota, Rate, TokenBucket};
