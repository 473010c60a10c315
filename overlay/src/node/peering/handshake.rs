//! Session handshakes.
//!
//! * `initiator` sends initiations, and consumes responses and cookie replies.
//! * `responder` consumes initiations and sends responses.
//!
//! A message must never change the state before it has been verified completely.

mod initiator;
mod responder;

use super::{Context, Peering, PeeringOutput};
use crate::handshake_limiter::HandshakeLimiter;
use crate::mac1_keys::Mac1Keys;
use crate::node::Params;
use crate::peer::{Held, Terms};
use crate::random::Random;
use crate::sent::Handshakes;
use crate::session::{Role, Session};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wire::datagram::UNPROVED_REPLY_LENGTH_MAX;
use wire::handshake::Suite;
use wire::mac::MAC_LENGTH;
use wire::{Chain, NodeId, Revision, Revisions};

/// Length of a response without the responder's credential: header, ephemeral key, tag, MACs, and the other payload
/// fields with an IPv6 address and one-byte revisions.
const RESPONSE_OVERHEAD: usize = 12 + 32 + 16 + 2 * MAC_LENGTH + 37 + 3;
const _: () = assert!(Revision::CURRENT.number() < 24, "CBOR needs more bytes for them then");

/// The terms of our handshakes, and the protection against floods of them.
pub(super) struct Handshaking {
    pub(super) limiter: Arc<HandshakeLimiter>,
    pub(super) mac1_keys: Arc<Mac1Keys>,
    pub(super) counts: Handshakes,
    /// Age at which a session is replaced.
    pub(super) rekey_after: Duration,
    /// Ciphers that are fast on this machine, best first.
    suites: Vec<Suite>,
    pub(super) revisions: Revisions,
    /// Identifies this start of the node ([`crate::runs`]). It is random, so that it differs from that of any other
    /// machine with the same keys.
    run: u32,
    /// When the node was started.
    started: Instant,
}

impl Handshaking {
    pub(super) fn new(params: &Params, random: &mut Random, now: Instant) -> Self {
        Self {
            limiter: Arc::new(HandshakeLimiter::new(random, now)),
            mac1_keys: Arc::new(Mac1Keys::new(&params.network.secrets, &params.identity.noise_key())),
            counts: Handshakes::default(),
            rekey_after: params.rekey_after,
            suites: params.suites.clone(),
            revisions: params.revisions,
            run: u32::from_be_bytes(random.bytes()),
            started: now,
        }
    }

    /// Whether our response exceeds half the length of an initiation. The initiator must then prove its address first.
    pub(super) fn response_is_long(&self, own: &Chain) -> bool {
        own.encode_without_root().len() + RESPONSE_OVERHEAD > UNPROVED_REPLY_LENGTH_MAX
    }
}

impl Peering {
    /// Derives all keys again from the network's secrets.
    pub(in crate::node) fn handle_secrets(&mut self, context: &Context<'_>) {
        let keys = Mac1Keys::new(context.secrets(), &context.identity.noise_key());
        self.handshakes.mac1_keys = Arc::new(keys);
        self.change_address_record_keys(context);
        self.push(PeeringOutput::TablesChanged);
    }

    /// Lets workers pass on more initiations: under previous secrets each time the Node runs, and under the budgets of
    /// the handshake limiter each second.
    pub(super) fn run_handshake_limiter(&mut self, context: &mut Context<'_>, now: Instant) {
        self.handshakes.mac1_keys.make_room();
        if self.handshakes.limiter.is_due(now)
            && Arc::make_mut(&mut self.handshakes.limiter).renew(context.random, now)
        {
            self.push(PeeringOutput::TablesChanged);
        }
    }

    /// Installs a session and frees the indices of the sessions that it displaces.
    fn install(
        &mut self,
        node: NodeId,
        session: Arc<Session>,
        revision: Revision,
        is_post_quantum: bool,
        now: Instant,
    ) {
        let terms = Terms { revision, is_post_quantum, leads: self.leads(&node, revision) };
        self.indices.install(session.clone());
        let Some(peer) = self.peers.get_mut(&node) else { return };
        let held = Held::new(session.clone(), terms, peer.shared.traffic(), now);
        let gone = match session.role {
            Role::Initiator => {
                self.handshakes.counts.initiated += 1;
                peer.sessions.install_current(held)
            }
            Role::Responder => {
                self.handshakes.counts.answered += 1;
                peer.sessions.install_next(held)
            }
        };
        gone.iter().for_each(|held| self.indices.free(held.session.local_index));
        self.push(PeeringOutput::TablesChanged);
    }
}
