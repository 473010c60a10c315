//! The public interface of the library: a node inside a program.
//!
//! `builder` starts the `control` thread, which owns the driver. Every other file adds one subject to [`Node`], and
//! reaches the driver through a [`Control`].

mod builder;
mod connect;
mod control;
mod error;
mod identity;
mod limits;
mod membership;
mod publish;
mod tcp;
mod udp;
mod watch;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

pub use builder::Builder;
pub use error::{Error, Result};
pub use identity::Identity;
pub use membership::InviteTerms;
pub use publish::Service;
pub use tcp::{Listener, TcpStream};
pub use udp::UdpSocket;
pub use watch::{Instance, Watch};

use self::control::{Control, ControlThread};
use crate::dial::Dialer;
use crate::stack::Stack;

/// A running member of a network. Clones are cheap, and refer to the same node.
///
/// Dropping the last clone stops the node like [`Node::shutdown`], and blocks until it has stopped. Listeners, streams and
/// sockets do not keep it running: they fail from then on.
///
/// Every method that returns a [`Result`] fails with [`Error::Stopped`] if the node has stopped.
#[derive(Clone)]
pub struct Node {
    control: Control,
    stack: Stack,
    dialer: Dialer,
    _thread: Arc<ControlThread>,
}

impl Node {
    /// Begins to describe a node. The [first page](crate) has an example.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// The mesh addresses of this node, IPv4 first. They exist only in the mesh, not on the machine.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.stack.addresses()
    }

    /// Stops the node, also for its clones, and releases its state directory. Does nothing if it has stopped.
    ///
    /// The node first delivers the data that was written to its streams, withdraws its services, and notifies its peers.
    /// That usually takes milliseconds, and a few seconds if a peer or the router does not answer.
    pub async fn shutdown(&self) {
        self.control.stop();
        self.control.stopped().await;
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("addresses", &self.addresses()).finish_non_exhaustive()
    }
}
