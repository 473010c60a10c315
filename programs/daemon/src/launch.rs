//! Starts a node in this process: its runtime, its limits and its control socket.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use cmdline::configuration::ConfigFile;
use config::Mode;
use hopmesh::engine::{self, Launch, Member, Opened, Progress, Shutdown, StartParams, offline};
use platform::descriptor_store;
use platform::paths::{Paths, create_state_root};
use platform::process;
use platform::signal::{SignalRequest, Signals};
use platform::socket::Socket;
use tokio::runtime::Builder;

use crate::daemon;
use crate::telemetry::AddOns;

/// Validity of the first invite to a new network.
pub(crate) const FIRST_INVITE_LIFETIME: Duration = Duration::from_secs(3600);

/// The parameters of a launch. `network` is `None` if only the state in `state_dir` names it.
pub(crate) struct LaunchParams {
    pub(crate) network: Option<String>,
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) settings: config::Settings,
    /// The name that this machine requests when it creates or joins a network. `None`: the host
    /// name.
    pub(crate) node_name: Option<String>,
    pub(crate) launch: Launch,
    /// Whether the command line asks for userspace, whatever the configuration says.
    pub(crate) forces_userspace: bool,
    /// The file from which the running node reloads its configuration.
    pub(crate) file: ConfigFile,
}

impl LaunchParams {
    /// The parameters for starting the same member again.
    fn into_restart(self) -> Self {
        // Read the configuration as at any start. If the file is broken now, use the last one.
        let settings = self.file.read().map_or(self.settings, |read| read.settings);
        Self {
            settings,
            node_name: None,
            launch: Launch::Up,
            ..self
        }
    }

    /// Whether the node runs with a TUN device.
    fn mode(&self, state_dir: &Path) -> engine::Mode {
        let is_userspace = match self.settings.interface.mode {
            _ if self.forces_userspace => true,
            None => offline::was_userspace(state_dir),
            Some(Mode::Tun) => false,
            Some(Mode::Userspace) => true,
            // Try it first: a start with a TUN device may change the machine before it creates the
            // device.
            Some(Mode::Auto) if engine::can_create_tun(&self.settings) => false,
            Some(Mode::Auto) => {
                tracing::info!("no TUN device can be created: running in userspace");
                true
            }
        };
        if is_userspace {
            engine::Mode::Userspace
        } else {
            engine::Mode::Tun
        }
    }
}

/// Runs the node until a signal or a command stops it. Calls `on_progress` for each step of the
/// start, and `on_ready` once, when the node is connected and knows the network's names, or no
/// other member has replied within two seconds. `on_ready` receives the node's status, and an
/// invite or link to print. It can stop the node.
pub(crate) fn run(
    mut params: LaunchParams,
    on_progress: &mut dyn FnMut(&Progress),
    on_ready: impl FnOnce(api::StatusReply, Option<String>) -> ControlFlow<()>,
) -> Result<()> {
    let mut inherited = descriptor_store::inherit();
    let mut on_ready = Some(on_ready);
    loop {
        // Use a new runtime each time, so that tasks of the previous run end with it.
        let shutdown = block_on(async {
            let started = tokio::select! {
                biased;
                stopped = container_stops() => return stopped.map(|()| Shutdown::Down),
                started = start(&params, on_progress) => started?,
            };

            let inherited = std::mem::take(&mut inherited);
            let add_ons = AddOns {
                network: params.network.clone().unwrap_or_default(),
                state_dir: params.state_dir.clone(),
            };
            daemon::run(
                started,
                params.file.clone(),
                add_ons,
                inherited,
                on_ready.take(),
            )
            .await
        })?;

        if shutdown != Shutdown::NewKeys {
            return Ok(());
        }
        params = params.into_restart();
    }
}

/// Waits for a request to stop, if this is the first process of a container. The kernel ends any
/// other process for such a signal, but discards it for the first one until the control loop
/// listens. A join could delay that for minutes.
async fn container_stops() -> Result<()> {
    if std::process::id() != 1 {
        return std::future::pending().await;
    }
    let mut signals = Signals::listen()?;
    while signals.next().await != SignalRequest::Stop {}
    Ok(())
}

/// Makes this machine a member as [`Launch`] says, but does not run the node: another process will.
pub(crate) fn prepare(params: LaunchParams, on_progress: &mut dyn FnMut(&Progress)) -> Result<()> {
    block_on(async { start(&params, on_progress).await.map(drop) })
}

/// A member that is ready to run, with its control socket.
pub(crate) struct Started {
    pub(crate) member: Member,
    pub(crate) socket: Socket,
    pub(crate) socket_path: PathBuf,
}

async fn start(params: &LaunchParams, on_progress: &mut dyn FnMut(&Progress)) -> Result<Started> {
    if params.state_dir.is_none() {
        create_state_root();
    }

    let mut paths = Paths::new(params.network.as_deref(), params.state_dir.as_deref());
    let mode = params.mode(&paths.state_dir);
    let params = StartParams {
        state_dir: paths.state_dir.clone(),
        network: params.network.clone(),
        node_name: params.node_name.clone(),
        launch: params.launch.clone(),
        settings: params.settings.clone(),
    };
    let opened = Opened::open(params, mode).await?;

    // Do this before the invite is used, because it can fail too.
    let socket = paths.bind()?;
    let member = opened.become_member(on_progress).await?;
    Ok(Started {
        member,
        socket,
        socket_path: paths.socket,
    })
}

/// Runs `work`, which needs the node's keys, to completion on this thread. Keeps the keys out of
/// core files.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    process::protect_memory().context("cannot keep keys out of core files")?;
    process::raise_descriptor_limit();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(work);
    // Do not wait for unanswered name lookups: they would block for half a minute.
    runtime.shutdown_background();
    outcome
}
