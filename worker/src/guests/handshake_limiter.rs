//! Decides which handshake messages are processed. Workers call it, so it takes no lock and stores
//! nothing per sender.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use boringtun::noise::TunnResult;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::x25519::PublicKey;
use node::Remote;
use platform::entropy;
use wire::limiter::PrefixLimiter;

use super::limits::{PREFIX_LIMITS, WITHOUT_COOKIE_PER_SECOND};

/// Length of `WireGuard`'s cookie reply, in bytes.
const COOKIE_REPLY_LENGTH: usize = 64;

/// A message to the [`super::GuestThread`].
pub enum GuestThreadMessage {
    /// A handshake message that passed the limiter, and its source.
    Message(Vec<u8>, Remote),
    /// The set of guests has changed.
    Changed,
    /// The node is shutting down.
    Stop,
}

/// The limits for handshake messages.
pub(super) struct HandshakeLimiter {
    /// The tunnels share it.
    pub(super) limiter: Arc<RateLimiter>,
    budgets: PrefixLimiter,
    /// Leads to the [`super::GuestThread`].
    pub(super) queue: SyncSender<GuestThreadMessage>,
}

impl HandshakeLimiter {
    pub(super) fn new(public: &PublicKey, queue: SyncSender<GuestThreadMessage>) -> Self {
        let limiter = Arc::new(RateLimiter::new(public, WITHOUT_COOKIE_PER_SECOND));
        Self {
            limiter,
            budgets: PrefixLimiter::new(PREFIX_LIMITS, entropy::seed()),
            queue,
        }
    }

    /// Resets the limits. Called once per second.
    pub(super) fn renew(&self) {
        self.limiter.reset_count();
        self.budgets.renew();
    }

    /// Checks a handshake message and queues it if it is valid. Its prefix must have budget left.
    /// The first MAC proves that the sender knows our public key. Under load, the second one must
    /// prove that the sender receives packets at its address; if it is missing, we send a cookie
    /// reply. Returns `false` if the message was dropped.
    pub(super) fn admit(
        &self,
        message: &[u8],
        remote: Remote,
        send: &mut dyn FnMut(Remote, &[u8]),
    ) -> bool {
        let address = remote.address().map(|address| address.ip());
        if address.is_some_and(|ip| !self.budgets.take_shared(ip)) {
            return false;
        }
        let mut cookie = [0; COOKIE_REPLY_LENGTH];
        match self.limiter.verify_packet(address, message, &mut cookie) {
            Ok(_) => self
                .queue
                .try_send(GuestThreadMessage::Message(message.to_vec(), remote))
                .is_ok(),
            Err(TunnResult::WriteToNetwork(reply)) => {
                send(remote, reply);
                true
            }
            Err(_) => false,
        }
    }
}
