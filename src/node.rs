//! The public interface of the library: a node inside a program.
//!
//! `builder` starts the `control` thread, which owns the driver. Every other file adds one subject
//! to [`Node`], and reaches the driver through a [`Control`].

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
use self::limits::DELIVERY_PATIENCE;
use crate::Problem;
use crate::dial::Dialer;
use crate::stack::Stack;

/// A running member of a network. Clones are cheap, and refer to the same node.
///
/// End it with [`Node::shutdown`]. Dropping the last clone also stops the node, but blocks the
/// thread for up to some seconds, and discards written data that has not arrived after two.
/// Listeners, streams and sockets do not keep it running.
///
/// A node stops by itself when an admin revokes it. Calls then fail with [`Error::Revoked`], and
/// after any other stop with [`Error::Stopped`].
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

    /// The mesh addresses of this node, IPv4 first. They exist only in the mesh, not on the
    /// machine.
    #[must_use]
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.stack.addresses()
    }

    /// The current problems of this node, the worst first. Each has a [code](Problem::code) and
    /// fields for the program. Its words are those of `hopmesh status`, so their remedy may name a
    /// command.
    ///
    /// # Errors
    /// Only [`Error::Stopped`] and [`Error::Revoked`].
    pub async fn problems(&self) -> Result<Vec<Problem>> {
        self.control
            .call(|driver| Ok(driver.problems(&driver.node.status(platform::clock::now()))))
            .await
    }

    /// Stops the node, also for its clones, and releases its state directory. Does nothing if it
    /// has stopped.
    ///
    /// The node first waits for the data that was written to its streams, for as long as some of it
    /// keeps arriving. Then it resets the streams that are still open, withdraws its services, and
    /// notifies its peers. Dropping this future stops the node without that wait, so a timeout can
    /// limit it.
    ///
    /// # Errors
    /// [`Error::Io`] if the peers have accepted none of that data for 20 seconds, or if a
    /// connection fails before it has sent all of it: during this call, or earlier if this node had
    /// opened and dropped it. The node has stopped nevertheless. Only an answer proves that a
    /// program has read the data.
    pub async fn shutdown(&self) -> Result<()> {
        let stop = StopOnDrop(&self.control);
        let delivered = self.stack.deliver(DELIVERY_PATIENCE).await;
        drop(stop);
        let _earlier_failure = self.control.stopped().await;
        Ok(delivered?)
    }

    /// Like [`Node::shutdown`], and also gives up the membership and erases the keys in the state
    /// directory.
    ///
    /// # Errors
    /// [`Error::Denied`] for the founder of a network with other members, and [`Error::Io`] if
    /// written data does not arrive. In both cases, the node keeps running. [`Error::Io`] also if
    /// the keys cannot be erased.
    pub async fn leave(&self) -> Result<()> {
        self.stack.deliver(DELIVERY_PATIENCE).await?;
        self.control.leave().await?;
        self.control.stopped().await
    }

    /// Waits until the node has stopped, without stopping it. Cancel-safe.
    ///
    /// # Errors
    /// Unless the program has stopped it: [`Error::Revoked`], or [`Error::Io`] if the system has
    /// failed.
    pub async fn stopped(&self) -> Result<()> {
        self.control.stopped().await
    }
}

struct StopOnDrop<'a>(&'a Control);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("addresses", &self.addresses())
            .finish_non_exhaustive()
    }
}
