//! Publishes our address record under earlier network secrets, for members that were away when the secret changed.
//!
//! Only anchors do this, because they can be dialled without help. They use one earlier secret after the other. Revoked
//! nodes can read these records too, but learn only that there is an anchor, and its addresses. Other nodes must never
//! publish under an earlier secret.

use crate::limits::{DHT_EARLIER_PUT_PAUSE, DHT_REPUBLISH_INTERVAL};
use crate::secrets::Secrets;
use std::time::Instant;
use wire::NetworkSecret;

/// The next earlier secret to use.
#[derive(Default)]
pub(super) struct EarlierSecrets {
    /// When to publish; `None` means now.
    next: Option<Instant>,
    /// Position of the secret among the earlier ones.
    place: usize,
}

impl EarlierSecrets {
    /// The secret under which to publish now, if it is time.
    pub(super) fn take_due<'a>(&mut self, secrets: &'a Secrets, now: Instant) -> Option<&'a NetworkSecret> {
        self.deadline(secrets, now).filter(|at| now >= *at)?;
        let count = secrets.all().count() - 1;
        let pause = DHT_REPUBLISH_INTERVAL / u32::try_from(count).unwrap_or(u32::MAX);
        self.next = Some(now + pause.max(DHT_EARLIER_PUT_PAUSE));
        self.place = self.place % count + 1;
        secrets.all().nth(self.place)
    }

    pub(super) fn deadline(&self, secrets: &Secrets, now: Instant) -> Option<Instant> {
        secrets.all().nth(1).map(|_| self.next.unwrap_or(now))
    }
}
