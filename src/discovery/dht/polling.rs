//! Lets the thread of `mainline` sleep while it has no operations.
//!
//! The thread looks for commands whenever a read of its socket ends, and the crate's timeout for that is 50 ms. These
//! wake-ups would cost more CPU time than the rest of an idle node.

use std::io;
use std::net::UdpSocket;
use std::time::Duration;

/// The crate's own timeout.
const BUSY_TIMEOUT: Duration = Duration::from_millis(50);
/// The timeout without operations. A command is delayed this long if a firewall drops the datagram that wakes the thread.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A copy of the thread's socket. Dropping it wakes the thread, so that it can end.
pub(super) struct Polling(pub(super) UdpSocket);

impl Polling {
    /// Sets the timeout, and ends a long read if there is work.
    pub(super) fn set_idle(&self, is_idle: bool) -> io::Result<()> {
        let was_idle = self.0.read_timeout()?.is_some_and(|timeout| timeout >= IDLE_TIMEOUT);
        self.0.set_read_timeout(Some(if is_idle { IDLE_TIMEOUT } else { BUSY_TIMEOUT }))?;
        if was_idle && !is_idle {
            // Linux delivers datagrams for the unspecified address to loopback.
            self.0.send_to(&[], self.0.local_addr()?)?;
        }
        Ok(())
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        let _ends_later = self.set_idle(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_ends_the_long_read_of_an_idle_thread() {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        let local = std::net::SocketAddrV4::new([0; 4].into(), socket.local_addr().unwrap().port());
        let polling = Polling(platform::mark::socket_at(local).unwrap());
        polling.set_idle(true).unwrap();
        assert_eq!(socket.read_timeout().unwrap(), Some(IDLE_TIMEOUT));
        polling.set_idle(false).unwrap();
        assert!(socket.read_timeout().unwrap() < Some(IDLE_TIMEOUT));
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        assert_eq!(socket.recv(&mut [0]).unwrap(), 0);
    }
}
