//! Publishes our address record under earlier network secrets, for members that were away when the secret changed.
//!
//! Only anchors do this, because they can be dialled without help. They use one earlier secret after the other. Revoked
//! nodes can read these records too, but learn only that there is an anchor, and its addresses. Other nodes must never
//! publish under an earlier secret.

use super::{Context, Peering};
use crate::limits::{DHT_EARLIER_PUT_PAUSE, DHT_PUT_AGAIN};
use std::time::Instant;
use wire::rendezvous;

/// The next earlier secret to use.
#[derive(Default)]
pub(super) struct Turn {
    /// When to publish; `None` means now.
    next: Option<Instant>,
    /// Position of the secret among the earlier ones.
    place: usize,
}

impl Peering {
    pub(super) fn run_earlier(&mut self, context: &mut Context<'_>, now: Instant) {
        if self.earlier_deadline(context, now).is_none_or(|at| now < at) {
            return;
        }
        let count = context.secrets().all().count() - 1;
        let turn = &mut self.discovery.earlier;
        let place = turn.place % count;
        let pause = DHT_PUT_AGAIN / u32::try_from(count).unwrap_or(u32::MAX);
        *turn = Turn { next: Some(now + pause.max(DHT_EARLIER_PUT_PAUSE)), place: place + 1 };
        let Some(secret) = context.secrets().all().nth(place + 1) else { return };
        let unix_s = context.unix_s;
        self.put_address_record(secret, rendezvous::day(unix_s), unix_s, context, now);
    }

    pub(super) fn earlier_deadline(&self, context: &Context<'_>, now: Instant) -> Option<Instant> {
        let is_found = self.reachability.is_anchor && !self.discovery.dht.candidates().is_empty();
        let has_earlier = context.secrets().all().nth(1).is_some();
        (is_found && has_earlier).then(|| self.discovery.earlier.next.unwrap_or(now))
    }
}
