//! The entry point of the library: a builder, and the handle of a running node.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use overlay::{InviteRequest, PeerView};
use platform::clock;
use platform::device::{Device, memory};
use platform::host::{Host, Unmanaged};
use tokio::sync::{mpsc, oneshot};
use wire::invite::InviteRole;
use wire::{Invite, Name};

use crate::driver::{Driver, Event, Interface, Launch, Opened, Pong, Shutdown, StartParams};
use crate::error::{CallError, CallErrorKind};

/// Capacity of the node's command queue. Further callers wait until there is room.
const COMMANDS_MAX: usize = 64;

/// Describes a node before it starts.
pub struct Builder(StartParams);

impl Builder {
    /// A node that keeps its keys and state in `state_dir`, which is created if it does not exist. Without state and
    /// without [`Builder::join`], the node creates a network.
    #[must_use]
    pub fn new(state_dir: impl Into<PathBuf>) -> Self {
        let settings = config::Settings::default();
        Self(StartParams {
            state_dir: state_dir.into(),
            network: None,
            node_name: None,
            launch: Launch::Up,
            settings,
        })
    }

    /// Sets the name of a new network. The default is `home`.
    #[must_use]
    pub fn network(self, name: &str) -> Self {
        Self(StartParams { network: Some(name.to_owned()), ..self.0 })
    }

    /// Sets the name of a new member. The default is the host name.
    #[must_use]
    pub fn name(self, name: &str) -> Self {
        Self(StartParams { node_name: Some(name.to_owned()), ..self.0 })
    }

    /// Joins the network of an invite. A member of that network just starts, even if the invite is used or has
    /// expired. The start fails if the state directory holds a membership in another network.
    #[must_use]
    pub fn join(self, invite: Invite) -> Self {
        Self(StartParams { launch: Launch::Join(Box::new(invite)), ..self.0 })
    }

    /// Replaces the default configuration, which also uses the public DHT.
    #[must_use]
    pub fn settings(self, settings: config::Settings) -> Self {
        Self(StartParams { settings, ..self.0 })
    }

    /// Starts a node that exchanges IP packets with this program. It needs no privileges, and changes nothing on the
    /// machine.
    ///
    /// # Errors
    /// Every reason why the node cannot start or join, as one sentence that says what to do.
    pub async fn start_in_memory(mut self) -> Result<(Node, memory::Packets)> {
        // The machine does not have the mesh addresses, so no server can listen there.
        self.0.settings.dns.enabled = false;
        let (device, packets) = memory::open()?;
        let node = self
            .start(Box::new(Unmanaged::default()), |_, _| {
                Ok(Interface { device, index: 0, network: crate::net::Network::System })
            })
            .await?;
        Ok((node, packets))
    }

    /// Starts a node with a TUN device, routes and DNS settings, as `hopmeshd` does. It needs the same privileges.
    ///
    /// # Errors
    /// See [`Builder::start_in_memory`].
    pub async fn start_with_tun(self) -> Result<Node> {
        self.start(platform::system_host(), Interface::tun).await
    }

    async fn start<D: Device>(
        self,
        host: Box<dyn Host>,
        create_interface: impl FnOnce(&config::Settings, &Name) -> Result<Interface<D>>,
    ) -> Result<Node> {
        let member = Opened::open(self.0, host, create_interface).await?.become_member(|_| {}).await?;
        let driver = Driver::start(member).await?;
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        let (ready, is_ready) = oneshot::channel();
        let task = tokio::spawn(run(driver, receiver, ready));
        if is_ready.await.is_err() {
            task.await??;
            anyhow::bail!("the node has stopped during its start");
        }
        Ok(Node { commands })
    }
}

/// A running node. It is cheap to clone. The node stops when the last clone is dropped.
#[derive(Clone)]
pub struct Node {
    commands: mpsc::Sender<Command>,
}

enum Command {
    Call(Box<dyn FnOnce(&mut Driver) + Send>),
    Shutdown(oneshot::Sender<Result<()>>),
}

impl Node {
    /// The mesh addresses of this node, IPv4 first.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn addresses(&self) -> Result<Vec<IpAddr>, CallError> {
        self.call(|driver| driver.report().addresses).await
    }

    /// The other members that this node knows.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn peers(&self) -> Result<Vec<PeerView>, CallError> {
        self.call(|driver| driver.node.view(clock::now()).peers).await
    }

    /// Creates an invite that admits one member within `life`.
    ///
    /// # Errors
    /// If this node is not an admin, cannot save the invite, or has stopped.
    pub async fn invite(&self, life: Duration) -> Result<Invite, CallError> {
        let request = InviteRequest {
            name: None,
            address: None,
            role: InviteRole::Member,
            life,
            services: vec![],
            replaces: None,
            tags: vec![],
            is_ephemeral: false,
            uses: Some(1),
        };
        self.call(move |driver| driver.invite(&request)).await?
    }

    /// Pings the peer with this name, mesh address or ID prefix.
    ///
    /// # Errors
    /// If there is no such peer, it does not answer within `timeout`, or the node has stopped.
    pub async fn ping(&self, peer: &str, timeout: Duration) -> Result<Pong, CallError> {
        let peer = peer.to_owned();
        let pending = self.call(move |driver| driver.pings.start(&mut driver.node, &peer, timeout)).await??;
        pending.await.map_err(|_| stopped())?
    }

    /// Runs any other command on the node's task. `command` must not block.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn call<T: Send + 'static>(
        &self,
        command: impl FnOnce(&mut Driver) -> T + Send + 'static,
    ) -> Result<T, CallError> {
        let (reply, result) = oneshot::channel();
        let call = Command::Call(Box::new(|driver| drop(reply.send(command(driver)))));
        self.commands.send(call).await.map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())
    }

    /// Notifies the peers, undoes the changes to the machine, and releases the state directory. The node remains a member.
    ///
    /// # Errors
    /// If a worker had failed, or the node has already stopped.
    pub async fn shutdown(self) -> Result<()> {
        let (reply, result) = oneshot::channel();
        self.commands.send(Command::Shutdown(reply)).await.map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())?
    }
}

fn stopped() -> CallError {
    CallError::new(CallErrorKind::Precondition, "the node has stopped: start it again")
}

/// The main loop of a node.
async fn run(
    mut driver: Driver,
    mut commands: mpsc::Receiver<Command>,
    ready: oneshot::Sender<()>,
) -> Result<()> {
    let mut ready = Some(ready);
    let (shutdown, reply) = 'running: loop {
        driver.apply_changes().await;
        while let Some(event) = driver.poll_event() {
            match event {
                Event::Ready => drop(ready.take().map(|ready| ready.send(()))),
                Event::Ended(shutdown) => break 'running (shutdown, None),
                Event::Node(_) | Event::Tables | Event::DeviceGone(_) => {}
            }
        }
        tokio::select! {
            input = driver.wait() => driver.handle(input).await,
            command = commands.recv() => match command {
                Some(Command::Call(call)) => {
                    driver.read_wall_clock();
                    call(&mut driver);
                }
                Some(Command::Shutdown(reply)) => break (Shutdown::Down, Some(reply)),
                None => break (Shutdown::Down, None),
            },
        }
    };
    let finished = driver.close(shutdown).await.finish();
    match reply {
        Some(reply) => reply.send(finished).err().unwrap_or(Ok(())),
        None => finished.inspect_err(|error| tracing::error!("{error:#}")),
    }
}

#[cfg(test)]
mod tests;
