//! Replaces this machine's keys while its node is running.
//!
//! ```text
//! asked    save the new keys and the invite ─▶ contact the invite's admin on separate sockets; the node keeps running
//! agreed   save the new keys and the membership in one file ─▶ stop the node, and start it again in this process
//! start    copy that file to `identity` and `network`, and delete it
//! ```
//!
//! After a crash, either the old node starts and repeats the request for the same new keys, or the new node starts.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use overlay::{Identity, JoinError};
use tokio::sync::oneshot;
use wire::{Invite, Name};

use super::control_thread::ReplySender;
use super::driver::Driver;
use super::enrol::{self, Joined, Ways};
use super::lifecycle::Shutdown;
use super::refusal::{CallError, CallErrorKind, refusal};
use super::state::{self, Rotation};
use platform::multicast::Asker;
use platform::underlay::Underlay;
use platform::{clock, entropy};

/// A request for new keys that an admin has not answered yet.
pub(super) struct PendingRotation {
    next: Identity,
    outcome: oneshot::Receiver<Result<Joined>>,
    /// `None` if the request was resumed after a restart.
    reply: Option<ReplySender<api::RotateKeyReply>>,
}

impl PendingRotation {
    /// Waits for the admin's answer.
    pub(super) async fn answer(&mut self) -> Result<Joined> {
        (&mut self.outcome).await.unwrap_or_else(|_| Err(anyhow!("the attempt was interrupted")))
    }
}

impl Driver {
    /// Replaces this machine's keys: at once if it holds the root key, otherwise after the invite's admin has agreed.
    pub(super) fn rotate_key(&mut self, invite: Option<Invite>, reply: ReplySender<api::RotateKeyReply>) {
        if self.pending.is_rotating() {
            let message = "new keys were already requested from an admin: wait for the answer";
            return drop(reply.send(Err(CallError::new(CallErrorKind::Precondition, message))));
        }
        let next = self.node.next_identity(entropy::seed());
        let outcome = match invite {
            None if self.node.view(clock::now()).has_root_key => self.succeed(&next),
            None => Ok(api::RotateKeyReply { needs_invite: true, ..<_>::default() }),
            Some(invite) => {
                match self.check_replacement(&invite).and_then(|()| self.note_asked(&next, &invite)) {
                    Ok(()) => return self.ask_admin(invite, next, Some(reply)),
                    Err(refusal) => Err(refusal),
                }
            }
        };
        let is_done = matches!(&outcome, Ok(reply) if !reply.needs_invite);
        let _gone = reply.send(outcome);
        if is_done {
            self.end(Shutdown::Again, None);
        }
    }

    fn succeed(&mut self, next: &Identity) -> Result<api::RotateKeyReply, CallError> {
        let network = self.node.successor(next, clock::now()).map_err(|error| refusal(&error))?;
        state::save_rotation(self.files.directory(), &Rotation::agreed(next, &network)).map_err(unwritten)?;
        Ok(rotated(next, true))
    }

    fn check_replacement(&self, invite: &Invite) -> Result<(), CallError> {
        let name = self.node.view(clock::now()).network_name;
        if invite.network == self.own().network && invite.network_name == name {
            return Ok(());
        }
        let message = format!("this invite is for another network, {}", invite.network_name);
        Err(CallError::new(CallErrorKind::Precondition, message))
    }

    fn note_asked(&self, next: &Identity, invite: &Invite) -> Result<(), CallError> {
        state::save_rotation(self.files.directory(), &Rotation::asked(next, invite)).map_err(unwritten)
    }

    /// Repeats a request that was open before a crash. The admin may have agreed to it already and revoked this node.
    pub(super) fn resume_rotation(&mut self) {
        if let Some((next, invite)) = state::load_asked(self.files.directory()) {
            self.ask_admin(invite, next, None);
        }
    }

    fn ask_admin(&mut self, invite: Invite, next: Identity, reply: Option<ReplySender<api::RotateKeyReply>>) {
        let (mut sender, outcome) = oneshot::channel();
        let asking =
            ask(self.underlay.clone(), invite, next.clone(), self.own().name, self.reload.may_stream());
        tokio::spawn(async move {
            // If the node stops before the answer, its next start repeats the request.
            tokio::select! {
                outcome = asking => drop(sender.send(outcome)),
                () = sender.closed() => {}
            }
        });
        self.pending.start_rotation(PendingRotation { next, outcome, reply });
    }

    /// Handles the admin's answer.
    pub(super) fn finish_rotation(&mut self, outcome: Result<Joined>) {
        let Some(PendingRotation { next, reply, .. }) = self.pending.take_rotation() else { return };
        let written = match outcome {
            Ok(joined) if joined.network.chain.claims().ipv4.trunc() != self.own().ipv4.trunc() => {
                Err("the keys were not replaced: the admin has sent an address in another range".to_owned())
            }
            Ok(joined) => {
                state::save_rotation(self.files.directory(), &Rotation::agreed(&next, &joined.network))
                    .map_err(|error| unwritten(error).message)
            }
            Err(error) => {
                if matches!(error.downcast_ref(), Some(JoinError::Refused(_)))
                    && let Err(error) = state::forget_rotation(self.files.directory())
                {
                    tracing::warn!("{error}");
                }
                Err(format!("the keys were not replaced: {error:#}"))
            }
        };
        let answer = match &written {
            Ok(()) => Ok(rotated(&next, false)),
            Err(message) => {
                tracing::warn!("{message}");
                Err(CallError::new(CallErrorKind::Precondition, message.clone()))
            }
        };
        if let Some(reply) = reply {
            let _gone = reply.send(answer);
        }
        if written.is_ok() {
            // Announce that the old keys are no longer valid, in case the admin goes offline before it does.
            let _may_be_revoked = self.node.leave(true, clock::now());
            self.end(Shutdown::Again, None);
        }
    }
}

async fn ask(
    underlay: Arc<dyn Underlay>,
    invite: Invite,
    identity: Identity,
    name: Name,
    tcp: bool,
) -> Result<Joined> {
    let udp = underlay.bind(0)?;
    let ways = Ways { udp: &udp, lan: &Asker::default(), tcp, dht: None };
    enrol::enrol(ways, invite, identity, name, false, |_| {}).await
}

fn rotated(next: &Identity, has_root_key: bool) -> api::RotateKeyReply {
    api::RotateKeyReply { id: next.node().to_string(), has_root_key, needs_invite: false }
}

fn unwritten(error: impl std::fmt::Display) -> CallError {
    CallError::new(CallErrorKind::Internal, format!("the keys were not replaced: {error}"))
}
