//! Makes a program a member of a Hopmesh network: it serves and calls other members by name,
//! through encrypted peer-to-peer connections. It needs no daemon, no privileges and no network
//! interface.
//!
//! ```no_run
//! use tokio::io::AsyncWriteExt;
//!
//! # async fn example(dir: &str, invite: String) -> hopmesh::Result<()> {
//! let node = hopmesh::Node::builder().state_dir(dir).join(invite).await?;
//!
//! let mut database = node.connect("db:5432").await?;
//! database.write_all(b"ping").await?;
//!
//! let listener = node.publish("chat", 7000).await?;
//! loop {
//!     let (mut stream, caller) = listener.accept().await?;
//!     stream.write_all(format!("hello, {}\n", caller.name).as_bytes()).await?;
//! }
//! # }
//! ```
//!
//! | to | use |
//! |---|---|
//! | join or create a network, with state on a disk or in memory | [`Builder`] |
//! | serve and call over TCP | [`Node::publish`], [`Node::connect`] |
//! | use UDP | [`Node::publish_udp`], [`Node::bind_udp`] |
//! | know who is calling | [`Identity`] |
//! | run several instances of a service, and follow them | [`Service::shared`], [`Node::watch`] |
//! | learn what is wrong | [`Node::problems`] |
//! | admit and remove machines | [`Node::invite`], [`Node::link`], [`Node::revoke`] |
//!
//! Call it from any tokio runtime with I/O and time enabled; all futures are `Send`. A node has its
//! own threads, and several nodes can run in one process. The library handles no signals and prints
//! nothing; it logs with `tracing`. `examples/` has a web server, an HTTP client and a chat. For a
//! TUN device and every command of the node, see [`engine`].

#![warn(missing_docs)]

mod dial;
mod discovery;
mod dns;
mod driver;
pub mod engine;
mod error;
mod flow_table;
#[doc(hidden)]
pub mod fuzz;
mod health;
mod host;
mod net;
mod node;
mod proxy;
mod reach;
#[cfg(test)]
mod root_tests;
mod socket;
mod stack;
mod store;
mod stream;
mod sync;
mod tls;

pub use node::{
    Builder, Error, Identity, Instance, InviteTerms, Listener, Node, Result, Service, TcpStream,
    UdpSocket, Watch,
};
pub use problem::{Description, Problem, Severity};
