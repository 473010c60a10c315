//! Additional sockets on the main port, for additional threads. The kernel distributes datagrams among the lanes by
//! their source and destination (SO_REUSEPORT), so that all datagrams of a remote arrive at the same lane, in order.

use std::io;

use wire::SocketId;

use super::family_socket::SOCKET_BUFFER_SIZE;
use super::pair::Pair;
use super::{BindError, Family, ReceiveBuffers, Udp};
use crate::linux::epoll::{Epoll, Token};

/// An additional lane of the main port. It is only for receiving. All threads send through the first lane, because
/// that takes no lock and the source port is the same.
#[derive(Debug)]
pub struct Lane {
    pair: Pair,
    epoll: Epoll,
}

impl Lane {
    /// Receives one batch. Returns the number of segment batches in `buffers`, or 0 if the socket is empty.
    ///
    /// # Errors
    /// Any error of the kernel. The socket remains usable.
    pub fn receive_batch(&self, family: Family, buffers: &mut ReceiveBuffers) -> io::Result<usize> {
        self.pair.of(family).map_or(Ok(0), |half| half.receive_batch(buffers))
    }

    /// The set that contains the lane's sockets.
    pub(in crate::linux) fn epoll(&self) -> &Epoll {
        &self.epoll
    }
}

impl Udp {
    /// Opens an additional lane of the main port. The caller must receive from it from now on, because the datagrams
    /// of some remotes arrive only there.
    ///
    /// # Errors
    /// [`BindError`]. The existing lanes keep working.
    pub fn open_lane(&self) -> Result<Lane, BindError> {
        // The first lane was bound without SO_REUSEPORT, which proves that no other program had the port. The kernel
        // still rejects programs that do not set this option, and those of other users.
        self.main.share()?;
        let pair = Pair::bind_beside(&self.main, SOCKET_BUFFER_SIZE)?;
        let epoll = Epoll::new()?;
        pair.add_to(&epoll, SocketId::MAIN)?;
        Ok(Lane { pair, epoll })
    }
}

impl Pair {
    /// Adds both sockets to a set.
    pub(super) fn add_to(&self, epoll: &Epoll, id: SocketId) -> io::Result<()> {
        epoll.add(&self.v4.socket, Token::Udp(id, Family::V4))?;
        self.v6.as_ref().map_or(Ok(()), |v6| epoll.add(&v6.socket, Token::Udp(id, Family::V6)))
    }
}
