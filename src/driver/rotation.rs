//! Replaces this machine's keys while its node is running.
//!
//! ```text
//! asked    save the new keys and the invite ─▶ contact the invite's admin on separate sockets; the node keeps running
//! agreed   save the new keys and the membership in one file ─▶ stop the node, and start it again in this process
//! start    copy that file to `identity` and `network`, and delete it
//! ```
//!
//! After a crash, either the old node starts and repeats the request for the same new keys, or the
//! new node starts.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use node::{Identity, JoinError, Node};
use platform::multicast::MulticastClient;
use platform::underlay::Underlay;
use platform::{clock, entropy};
use tokio::sync::oneshot;
use wire::{Invite, Name, NodeId};

use super::enrol::{self, Joined, Transports};
use super::state::{self, Rotation};
use super::{events, http_proxy};
use crate::error::{CallError, CallErrorKind, Pending, ReplySender};
use crate::store::{StateDirectory, StoreError};
use crate::stream::Proxy;
use crate::sync::Task;

/// The result of a request for new keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotated {
    /// This machine holds or has borrowed the root key, and has signed its new identity itself.
    ByRootKey(NodeId),
    /// An admin has signed the new identity.
    ByAdmin(NodeId),
    /// Nothing has changed: without the root key, this machine needs an invite that replaces it.
    NeedsInvite,
}

/// The replacement of this machine's keys.
pub(super) struct KeyRotation {
    /// How the admin may be dialled over TCP.
    streams: config::Stream,
    underlay: Arc<dyn Underlay>,
    state: State,
}

enum State {
    Idle,
    Asking(Box<Request>),
    /// The new keys are saved, and the next start uses them.
    Agreed,
}

/// A request that the admin has not answered yet.
struct Request {
    next: Identity,
    /// If the node stops before the answer, its next start repeats the request.
    task: Task<Result<Joined>>,
    reply: ReplySender<Rotated>,
}

impl KeyRotation {
    pub(super) fn new(settings: &config::Settings, underlay: Arc<dyn Underlay>) -> Self {
        Self {
            streams: settings.stream.clone(),
            underlay,
            state: State::Idle,
        }
    }

    pub(super) fn apply_settings(&mut self, settings: &config::Settings) {
        self.streams = settings.stream.clone();
    }

    /// Whether no replacement is under way.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Whether the node must start again to use its new keys.
    pub(super) fn is_agreed(&self) -> bool {
        matches!(self.state, State::Agreed)
    }

    /// Replaces the keys: at once if this machine can use the root key, otherwise after the invite's
    /// admin has agreed.
    pub(super) fn start(
        &mut self,
        node: &mut Node,
        directory: &StateDirectory,
        invite: Option<Invite>,
    ) -> Result<Pending<Rotated>, CallError> {
        if !self.is_idle() {
            let message = "new keys were already requested from an admin: wait for the answer";
            return Err(CallError::new(CallErrorKind::Precondition, message));
        }

        let next = Identity::generate(entropy::seed());
        let rotated = match invite {
            Some(invite) => {
                let invite = of_own_network(node, invite)?;
                state::save_rotation(directory, &Rotation::asked(&next, &invite))
                    .map_err(unwritten)?;
                return Ok(self.ask_admin(node, directory, invite, next));
            }
            None if node.membership().can_use_root_key() => {
                let network = node.membership_mut().successor(&next, clock::now())?;
                state::save_rotation(directory, &Rotation::agreed(&next, &network))
                    .map_err(unwritten)?;
                self.state = State::Agreed;
                Rotated::ByRootKey(next.node())
            }
            None => Rotated::NeedsInvite,
        };

        let (reply, pending) = oneshot::channel();
        let _is_received = reply.send(Ok(rotated));
        Ok(pending)
    }

    /// Repeats a request that was open before a crash. The admin may have agreed to it already and
    /// revoked this node.
    pub(super) fn resume(&mut self, node: &Node, directory: &StateDirectory) {
        if let Some((next, invite)) = state::load_asked(directory) {
            drop(self.ask_admin(node, directory, invite, next));
        }
    }

    fn ask_admin(
        &mut self,
        node: &Node,
        directory: &StateDirectory,
        invite: Invite,
        next: Identity,
    ) -> Pending<Rotated> {
        let proxy = http_proxy::select(&self.streams, directory);
        let name = node.membership().name().clone();
        let asking = ask(
            self.underlay.clone(),
            invite,
            next.clone(),
            name,
            self.streams.enabled,
            proxy,
        );
        let (reply, pending) = oneshot::channel();
        self.state = State::Asking(Box::new(Request {
            next,
            task: Task(tokio::spawn(asking)),
            reply,
        }));
        pending
    }

    /// Waits for the admin's answer, or forever if no new keys were requested. Cancel-safe.
    pub(super) async fn next_answer(&mut self) -> Result<Joined> {
        let State::Asking(request) = &mut self.state else {
            return std::future::pending().await;
        };
        (&mut request.task.0)
            .await
            .unwrap_or_else(|_| Err(anyhow!("the attempt was interrupted")))
    }

    /// Handles the result of [`Self::next_answer`].
    pub(super) fn handle_answer(
        &mut self,
        node: &Node,
        directory: &StateDirectory,
        answer: Result<Joined>,
    ) {
        let State::Asking(request) = std::mem::replace(&mut self.state, State::Idle) else {
            return;
        };
        let result = match accept(node, directory, &request.next, answer) {
            Ok(()) => {
                self.state = State::Agreed;
                Ok(Rotated::ByAdmin(request.next.node()))
            }
            Err(error) => {
                let error = CallError::from(error.context("the keys were not replaced"));
                tracing::warn!("{error}");
                // The driver logs no revocation during a rotation, because it expects one.
                if node.status(clock::now()).is_revoked {
                    events::log(&node::Event::SelfRevoked);
                }
                Err(error)
            }
        };
        let _gone = request.reply.send(result);
    }
}

/// The invite with this machine's name for the network, which the new membership must keep.
fn of_own_network(node: &Node, mut invite: Invite) -> Result<Invite, CallError> {
    if invite.network == node.membership().claims().network {
        invite.network_name = node.status(clock::now()).network_name;
        return Ok(invite);
    }
    let message = format!(
        "this invite is for another network, {}",
        invite.network_name
    );
    Err(CallError::new(CallErrorKind::Precondition, message))
}

/// Saves the new keys with the membership that the admin has sent. Forgets the request if the admin
/// has refused it.
fn accept(
    node: &Node,
    directory: &StateDirectory,
    next: &Identity,
    answer: Result<Joined>,
) -> Result<()> {
    let joined = answer.inspect_err(|error| {
        if matches!(error.downcast_ref(), Some(JoinError::Refused(_)))
            && let Err(error) = state::forget_rotation(directory)
        {
            tracing::warn!("{error}");
        }
    })?;
    let is_same_range =
        joined.network.chain.claims().ipv4.trunc() == node.membership().claims().ipv4.trunc();
    anyhow::ensure!(
        is_same_range,
        "the admin has sent an address in another range"
    );
    let saved = state::save_rotation(directory, &Rotation::agreed(next, &joined.network));
    saved.map_err(|error| CallError::from(error).into())
}

async fn ask(
    underlay: Arc<dyn Underlay>,
    invite: Invite,
    identity: Identity,
    name: Name,
    tcp: bool,
    proxy: Option<Proxy>,
) -> Result<Joined> {
    let udp = underlay.bind(0)?;
    let transports = Transports {
        udp: &udp,
        lan: &MulticastClient::default(),
        tcp,
        proxy,
        dht: None,
    };
    enrol::enrol(transports, invite, identity, name, false, None, |_| {}).await
}

fn unwritten(error: StoreError) -> CallError {
    let error = CallError::from(error);
    CallError {
        message: format!("the keys were not replaced: {}", error.message),
        ..error
    }
}
