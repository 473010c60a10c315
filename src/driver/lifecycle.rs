//! When the node is ready, when its main loop acts next, and how it ends.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use overlay::{InviteRequest, Node};
use platform::notify::Notifier;
use tonic::{Request, Response, Status};
use wire::invite::InviteRole;

use super::control_thread::{ControlThread, ReplySender};
use super::diagnosis;
use super::driver::Driver;
use super::files::StateFiles;
use super::refusal::{CallError, CallErrorKind, refusal};
use super::{FIRST_INVITE_LIFE, Ready};
use platform::clock;

/// Maximum time that a start waits for the records of another member. After this, a machine without a network is ready
/// too. Comparing records takes a few round trips.
const FIRST_RECORDS_WAIT: Duration = Duration::from_secs(2);
/// Sessions and leases survive a shorter suspension.
const SUSPENSION_MIN: Duration = Duration::from_secs(30);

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
    notifier: Notifier,
    /// The Node's next deadline.
    deadline: Instant,
    /// When the node is ready even without the records of another member; `None` once it is ready.
    ready_by: Option<Instant>,
    /// How long the machine had been suspended when we last checked.
    suspended: Duration,
    /// Set when the node shuts down, with the caller that waits for the end.
    shutdown: Option<(Shutdown, Option<ReplySender<()>>)>,
    /// The path of the control socket.
    socket: PathBuf,
}

impl Lifecycle {
    pub(super) fn new(socket: PathBuf, notifier: Notifier, now: Instant) -> Self {
        Self {
            notifier,
            deadline: now,
            ready_by: Some(now + FIRST_RECORDS_WAIT),
            suspended: clock::suspended(),
            shutdown: None,
            socket,
        }
    }

    /// When the main loop acts next if nothing happens.
    pub(super) fn deadline(&self) -> Instant {
        self.ready_by.map_or(self.deadline, |at| at.min(self.deadline))
    }

    /// Whether the main loop continues: until the node knows the network's names, and later until it shuts down.
    pub(super) fn must_continue(&self, node: &Node) -> bool {
        self.shutdown.is_none() && self.ready_by.is_none_or(|at| clock::now() < at && !node.is_settled())
    }

    /// Notes that the node is ready. Returns false if it shuts down instead.
    pub(super) fn become_ready(&mut self) -> bool {
        self.ready_by = None;
        self.shutdown.is_none()
    }

    /// Returns how the node shuts down. Notifies the service manager, unless the node starts again in this process.
    pub(super) fn announce_shutdown(&self) -> Shutdown {
        let shutdown = self.shutdown.as_ref().map_or(Shutdown::Down, |(shutdown, _)| *shutdown);
        if shutdown != Shutdown::Again {
            self.notifier.stopping();
        }
        shutdown
    }

    /// Sets the time at which the Node must be polled again.
    pub(super) fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }

    /// Whether the machine was suspended for at least [`SUSPENSION_MIN`] since the last call.
    pub(super) fn detect_suspension(&mut self) -> bool {
        let before = std::mem::replace(&mut self.suspended, clock::suspended());
        self.suspended >= before + SUSPENSION_MIN
    }

    /// Sends a status line to the service manager, if there is one.
    pub(super) fn notify(&mut self, send: fn(&mut Notifier, &str), status: impl FnOnce() -> String) {
        if self.notifier.interval().is_some() {
            send(&mut self.notifier, &status());
        }
    }

    /// Ends the main loop. [`Self::finish`] sends the reply.
    pub(super) fn shut_down(&mut self, shutdown: Shutdown, reply: Option<ReplySender<()>>) {
        self.shutdown = Some((shutdown, reply));
    }

    /// Releases the state directory, or wipes it if the node leaves the network. Then answers the caller.
    pub(super) fn finish(self, files: StateFiles) -> anyhow::Result<()> {
        let (shutdown, reply) = self.shutdown.unwrap_or((Shutdown::Down, None));
        if shutdown == Shutdown::Leave {
            // The socket may be in the state directory. The caller still gets its answer, because its connection
            // stays open.
            let _absent = std::fs::remove_file(&self.socket);
            files.wipe()?;
        } else {
            drop(files);
        }
        if let Some(reply) = reply {
            let _gone = reply.send(Ok(()));
        }
        tracing::info!("down");
        Ok(())
    }
}

#[tonic::async_trait]
impl api::daemon_server::Daemon for ControlThread {
    async fn reload(&self, _: Request<api::ReloadRequest>) -> Result<Response<api::ReloadReply>, Status> {
        self.ask(|driver, answer| driver.reload.request(Some(answer))).await.map(Response::new)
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
        // Leaving revokes this machine and opens the kill switch, so it must not begin if the keys cannot be erased.
        if platform::file::is_on_read_only_disk(self.files.directory().path()) {
            let message = "cannot erase this machine's keys, because the disk is read-only: repair it first";
            return drop(reply.send(Err(CallError::new(CallErrorKind::Precondition, message.to_owned()))));
        }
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
            tags: vec![],
        };
        let admits = self.node.admission().is_ok_and(|admission| admission.is_open && admission.places > 0);
        let link = self.node.link(clock::now()).ok().filter(|_| admits);
        let invite = link.or_else(|| is_new.then(|| self.invite(&request).ok()).flatten());
        Ready {
            network_name: view.network_name.to_string(),
            network_id: view.own.network.to_string(),
            ipv4_range: view.own.ipv4.trunc().to_string(),
            ipv6_prefix: wire::address::ipv6_prefix(&view.own.network).to_string(),
            node_name: view.own.name.to_string(),
            node_id: view.own.node.to_string(),
            addresses: vec![IpAddr::V4(view.own.ipv4.addr()), IpAddr::V6(view.own.ipv6())],
            roles: diagnosis::roles(&view.own),
            interface: self.host.name().to_owned(),
            mtu: self.host.mtu(),
            listen: self.shared.udp.local_addresses(),
            invite: invite.map(|invite| invite.to_string()),
        }
    }
}
