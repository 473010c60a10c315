//! Starts a node in this process: its runtime, its limits and its control socket.

use std::path::PathBuf;
use std::rc::Rc;

use anyhow::{Context, Result};
use hopmesh::driver::{self, Interface, Member, Opened, Progress, Shutdown, StartParams};
use platform::descriptor_store::{self, Inherited};
use platform::paths::Paths;
use platform::socket::Socket;
use platform::tun::Tun;
use platform::{process, system_host};
use tokio::runtime::Builder;

use crate::{Ready, main_loop};

/// How a node starts.
pub enum Launch {
    /// With its existing state, or by creating a network if there is none.
    Up,
    /// Like `Up`, for a network that anyone can join.
    Open,
    /// By joining a network with an invite.
    Join {
        /// The invite, as text.
        invite: String,
    },
}

/// The parameters of a launch.
pub struct LaunchParams {
    /// Name of the network, if given.
    pub network: Option<String>,
    /// State directory, if given.
    pub state_dir: Option<PathBuf>,
    /// The configuration.
    pub settings: config::Settings,
    /// The name that this machine requests when it creates or joins a network. `None`: the host name.
    pub node_name: Option<String>,
    /// How the node starts.
    pub launch: Launch,
    /// Reads the configuration again later.
    pub source: Source,
}

/// Gives access to the configuration while a node is running.
#[derive(Clone)]
pub struct Source {
    /// Reads the configuration again. The error is a sentence for the user.
    pub read: Rc<dyn Fn() -> Result<config::Settings, String>>,
    /// Changes the log level.
    pub set_log_level: fn(config::LogLevel),
}

/// Runs the node until a signal or a command stops it. Calls `on_progress` for each step of the start, and `on_ready`
/// once, when the node is connected and knows the network's names, or no other member has replied within two seconds.
///
/// # Errors
/// Every reason why a node cannot start, as one sentence that says what to do.
pub fn run(
    mut params: LaunchParams,
    on_progress: &mut dyn FnMut(&Progress),
    on_ready: impl FnOnce(&Ready),
) -> Result<()> {
    let mut inherited = descriptor_store::inherit();
    let mut on_ready = Some(on_ready);
    loop {
        // Use a new runtime each time, so that tasks of the previous run end with it.
        let shutdown = block_on(async {
            let started = start(&params, on_progress).await?;
            let inherited = std::mem::replace(&mut inherited, Inherited::new());
            main_loop::run(started, params.source.clone(), inherited, on_ready.take()).await
        })?;
        if shutdown != Shutdown::NewKeys {
            return Ok(());
        }
        // Read the configuration as at any start. If the file is broken now, use the last one.
        let settings = (params.source.read)().unwrap_or(params.settings);
        params = LaunchParams { settings, node_name: None, launch: Launch::Up, ..params };
    }
}

/// Makes this machine a member as [`Launch`] says, but does not run the node: another process will.
///
/// # Errors
/// See [`run`].
pub fn prepare(params: LaunchParams, on_progress: &mut dyn FnMut(&Progress)) -> Result<()> {
    block_on(async { start(&params, on_progress).await.map(drop) })
}

/// A member that is ready to run, with its control socket.
pub(crate) struct Started {
    pub(crate) member: Member<Tun>,
    pub(crate) socket: Socket,
    pub(crate) socket_path: PathBuf,
}

async fn start(params: &LaunchParams, on_progress: &mut dyn FnMut(&Progress)) -> Result<Started> {
    let launch = match &params.launch {
        Launch::Up => driver::Launch::Up,
        Launch::Open => driver::Launch::Open,
        Launch::Join { invite } => driver::Launch::Join(Box::new(invite.parse()?)),
    };
    let network = match (&params.network, &launch) {
        (None, driver::Launch::Join(invite)) => Some(invite.network_name.as_str()),
        (given, _) => given.as_deref(),
    };
    let mut paths = Paths::new(network, params.state_dir.as_deref());
    let params = StartParams {
        state_dir: paths.state_dir.clone(),
        network: params.network.clone(),
        node_name: params.node_name.clone(),
        launch,
        settings: params.settings.clone(),
    };
    let opened = Opened::open(params, system_host(), Interface::tun).await?;
    // Before an invite is used, because this can fail too.
    let socket = paths.bind()?;
    let member = opened.become_member(on_progress).await?;
    Ok(Started { member, socket, socket_path: paths.socket })
}

/// Runs `work`, which needs the node's keys, to completion on this thread. Keeps the keys out of core files.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    process::protect_memory().context("cannot keep keys out of core files")?;
    process::raise_descriptor_limit();
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(work);
    // Do not wait for unanswered name lookups: they would block for half a minute.
    runtime.shutdown_background();
    outcome
}
