//! One guest: its tunnel and its last known address.

use std::net::IpAddr;
use std::sync::Mutex;

use boringtun::noise::{Tunn, TunnResult};
use node::Remote;
use platform::sync::lock;
use wire::GuestKey;

use super::{GuestState, Scratch};

/// A guest's key and tunnel.
pub(super) struct Guest {
    pub(super) key: GuestKey,
    inner: Mutex<Inner>,
}

struct Inner {
    tunnel: Tunn,
    /// Remote address of the last message that the session authenticated.
    remote: Option<Remote>,
}

impl Guest {
    pub(super) fn new(key: GuestKey, tunnel: Tunn) -> Self {
        Self {
            key,
            inner: Mutex::new(Inner {
                tunnel,
                remote: None,
            }),
        }
    }

    /// Decrypts a data message into `scratch`. Returns the length of the packet, 0 for a keepalive,
    /// or `None` if the message is invalid.
    pub(super) fn open(
        &self,
        datagram: &[u8],
        remote: Remote,
        scratch: &mut Scratch,
        send: &mut dyn FnMut(Remote, &[u8]),
    ) -> Option<usize> {
        let mut inner = lock(&self.inner);
        let length = match inner
            .tunnel
            .decapsulate(None, datagram, &mut scratch.packet)
        {
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                packet.len()
            }
            TunnResult::Done => 0,
            TunnResult::WriteToNetwork(_) | TunnResult::Err(_) => return None,
        };
        inner.remote = Some(remote);
        inner.send_queued(&mut scratch.queued, send);
        Some(length)
    }

    /// Processes a handshake message. Returns whether it was valid for this guest.
    pub(super) fn process_handshake(
        &self,
        message: &[u8],
        remote: Remote,
        ip: Option<IpAddr>,
        buffer: &mut [u8],
        send: &mut dyn FnMut(Remote, &[u8]),
    ) -> bool {
        let mut inner = lock(&self.inner);
        // A tunnel uses the time of its last tick. Without a tick now, the new session would start
        // with that age.
        inner.tick(buffer, send);
        let is_answer = message.first() != Some(&1);
        match inner.tunnel.decapsulate(ip, message, buffer) {
            TunnResult::WriteToNetwork(reply) => send(remote, reply),
            TunnResult::Done => {}
            TunnResult::WriteToTunnelV4(..)
            | TunnResult::WriteToTunnelV6(..)
            | TunnResult::Err(_) => {
                return false;
            }
        }
        if is_answer && inner.tunnel.time_since_last_handshake().is_some() {
            inner.remote = Some(remote);
            inner.send_queued(buffer, send);
        }
        true
    }

    /// Encrypts and sends a packet, or stages it and starts a handshake. Returns `false` if the
    /// guest's address is unknown.
    pub(super) fn seal(
        &self,
        packet: &[u8],
        buffer: &mut [u8],
        send: &mut dyn FnMut(Remote, &[u8]),
    ) -> bool {
        let mut inner = lock(&self.inner);
        let Some(remote) = inner.remote else {
            return false;
        };
        match inner.tunnel.encapsulate(packet, buffer) {
            TunnResult::WriteToNetwork(message) => send(remote, message),
            TunnResult::Done => {}
            TunnResult::WriteToTunnelV4(..)
            | TunnResult::WriteToTunnelV6(..)
            | TunnResult::Err(_) => {
                return false;
            }
        }
        true
    }

    /// Starts a handshake with the address from before a restart, unless the guest has sent
    /// something since. The restart ended the session, but the guest does not know that.
    pub(super) fn begin(
        &self,
        remote: Remote,
        buffer: &mut [u8],
        send: &mut dyn FnMut(Remote, &[u8]),
    ) {
        let mut inner = lock(&self.inner);
        if inner.remote.is_none()
            && let TunnResult::WriteToNetwork(initiation) =
                inner.tunnel.format_handshake_initiation(buffer, false)
        {
            send(remote, initiation);
            inner.remote = Some(remote);
        }
    }

    /// Runs the timers of the tunnel.
    pub(super) fn tick(&self, buffer: &mut [u8], send: &mut dyn FnMut(Remote, &[u8])) {
        lock(&self.inner).tick(buffer, send);
    }

    pub(super) fn state(&self) -> GuestState {
        let inner = lock(&self.inner);
        let (last_handshake, tx_bytes, rx_bytes, ..) = inner.tunnel.stats();
        GuestState {
            remote: inner.remote,
            last_handshake,
            rx_bytes: rx_bytes as u64,
            tx_bytes: tx_bytes as u64,
        }
    }
}

impl Inner {
    fn tick(&mut self, buffer: &mut [u8], send: &mut dyn FnMut(Remote, &[u8])) {
        let result = self.tunnel.update_timers(buffer);
        if let (TunnResult::WriteToNetwork(message), Some(remote)) = (result, self.remote) {
            send(remote, message);
        }
    }

    /// Sends the packets that were staged until there was a session.
    fn send_queued(&mut self, buffer: &mut [u8], send: &mut dyn FnMut(Remote, &[u8])) {
        while let (TunnResult::WriteToNetwork(message), Some(remote)) =
            (self.tunnel.decapsulate(None, &[], buffer), self.remote)
        {
            send(remote, message);
        }
    }
}
