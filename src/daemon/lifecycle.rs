//! When the node is ready, when its main loop acts next, and how it ends.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use overlay::{InviteRequest, Node};
use tonic::{Request, Response, Status};
use wire::invite::InviteRole;

use super::control_thread::{ControlThread, ReplySender};
use super::diagnosis;
use super::driver::Driver;
use super::refusal::refusal;
use super::{FIRST_INVITE_LIFE, Ready};
use crate::io::clock;
use crate::io::notify::Notifier;

/// Maximum time that a start waits for the records of another member. After this, a machine without a network is ready
/// too. Comparing records takes a few round trips.
const FIRST_RECORDS_WAIT: Duration = Duration::from_secs(2);

/// How a node shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// The node remains a member.
    Down,
    /// The node remains a member, and a new process starts it again at once.
    Restart,
    /// The node gives up its membership.
    Leave,
    /// The node starts again in this process, with new keys.
    Again,
}

/// When the main loop acts next, and whether it ends.
pub(super) struct Lifecycle {
    /// The connection to the service manager.
    pub(super) notifier: Notifier,
    /// The Node's next deadline.
    pub(super) deadline: Instant,
    /// When the node is ready even without the records of another member; `None` once it is ready.
    ready_by: Option<Instant>,
    /// How long the machine had been suspended when we last checked.
    pub(super) suspended: Duration,
    /// Set when the node shuts down, with the caller that waits for the end.
    pub(super) ending: Option<(Shutdown, Option<ReplySender<()>>)>,
    /// The path of the control socket.
    pub(super) socket: PathBuf,
}

impl Lifecycle {
    pub(super) fn new(socket: PathBuf, notifier: Notifier, now: Instant) -> Self {
        Self {
            notifier,
            deadline: now,
            ready_by: Some(now + FIRST_RECORDS_WAIT),
            suspended: clock::suspended(),
            ending: None,
            socket,
        }
    }

    /// When the main loop acts next if nothing happens.
    pub(super) fn deadline(&self) -> Instant {
        self.ready_by.map_or(self.deadline, |at| at.min(self.deadline))
    }

    /// Whether the main loop continues: until the node knows the network's names, and later until it shuts down.
    pub(super) fn must_continue(&self, node: &Node) -> bool {
        self.ending.is_none() && self.ready_by.is_none_or(|at| clock::now() < at && !node.is_settled())
    }

    /// Notes that the node is ready. Returns false if it shuts down instead.
    pub(super) fn become_ready(&mut self) -> bool {
        self.ready_by = None;
        self.ending.is_none()
    }
}

#[tonic::async_trait]
impl api::daemon_server::Daemon for ControlThread {
    async fn reload(&self, _: Request<api::ReloadRequest>) -> Result<Response<api::ReloadReply>, Status> {
        self.ask(|driver, answer| driver.ask_reload(Some(answer))).await.map(Response::new)
    }

    async fn down(&self, _: Request<api::DownRequest>) -> Result<Response<api::DownReply>, Status> {
        self.ask(|driver, answer| driver.end(Shutdown::Down, Some(answer))).await?;
        Ok(Response::new(api::DownReply {}))
    }

    async fn leave(&self, call: Request<api::LeaveRequest>) -> Result<Response<api::LeaveReply>, Status> {
        let api::LeaveRequest { force } = call.into_inner();
        self.ask(move |driver, answer| driver.leave(force, answer)).await?;
        Ok(Response::new(api::LeaveReply {}))
    }
}

impl Driver {
    fn leave(&mut self, force: bool, reply: ReplySender<()>) {
        match self.node.leave(force, clock::now()) {
            Ok(()) => self.end(Shutdown::Leave, Some(reply)),
            // The caller may have disconnected, so a failed send is ignored.
            Err(error) => drop(reply.send(Err(refusal(&error)))),
        }
    }

    /// Describes the node for the person who has started it.
    pub(super) fn ready(&mut self, is_new: bool) -> Ready {
        let view = self.node.view(clock::now());
        let request = InviteRequest {
            name: None,
            address: None,
            role: InviteRole::Member,
            life: FIRST_INVITE_LIFE,
            services: vec![],
            replaces: None,
        };
        let invite = is_new.then(|| self.invite(&request).ok()).flatten();
        Ready {
            network_name: view.network_name.to_string(),
            network_id: view.own.network.to_string(),
            ipv4_range: view.own.ipv4.trunc().to_string(),
            ipv6_prefix: wire::address::ipv6_prefix(&view.own.network).to_string(),
            node_name: view.own.name.to_string(),
            node_id: view.own.node.to_string(),
            addresses: vec![IpAddr::V4(view.own.ipv4.addr()), IpAddr::V6(view.own.ipv6())],
            roles: diagnosis::roles(&view.own),
            interface: self.host.name.clone(),
            mtu: self.host.mtu,
            listen: self.shared.udp.local_addresses(),
            invite: invite.map(|invite| invite.to_string()),
        }
    }
}
