//! The daemon: connects the sans-IO Node with sockets, TUN, files and the clock.
//!
//! ```text
//!              ┌──────────── control thread (tokio, current-thread) ────────────┐
//!  CLI ─gRPC─▶ │     jobs ─▶                                    ─▶ state files  │
//!              │             driver ⇄ overlay::Node             ─▶ netlink      │
//!              └─────▲───────────┬───────────────────────────────────┬──────────┘
//!         slow input │           │ tables (arc-swap), packets        │ UDP
//!              ┌─────┴───────────▼──────────────────┐                │
//!  apps ─TUN─▶ │ worker threads: fast path          │ ─────────UDP───┴─────▶ peers
//!              └────────────────────────────────────┘
//! ```
//!
//! [`run`] calls `start` (locks, sockets, TUN, membership), starts the workers, and then stays in `driver`.
//!
//! `grpc` lists the services of the API. Each subject has a file that implements its service, from parsing the request to
//! building the reply: `diagnosis`, `identity`, `membership`, `services`, `records`, `guests`, `wires`, `routes`, `exit` and
//! `lifecycle`. `control_thread` explains how a call reaches the driver.

mod control_thread;
mod diagnosis;
mod discovery;
mod driver;
mod enrol;
mod events;
mod exit;
mod files;
mod grpc;
mod guests;
mod identity;
mod lifecycle;
mod lookup;
mod membership;
mod metrics;
mod outputs;
mod parse;
mod pending;
mod policy;
mod progress;
mod reachability;
mod records;
mod refusal;
mod reload;
mod renaming;
mod rotation;
mod routes;
mod services;
mod snapshots;
mod start;
pub(crate) mod state;
mod supervisor;
mod wires;
mod workloads;

pub use progress::Progress;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use overlay::state::StateFile;
use platform::paths::Paths;
use tokio::runtime::{Builder, Runtime};

use self::lifecycle::Shutdown;
use crate::host;
use crate::store::StateDirectory;
use platform::descriptor_store::{self, Inherited};
use platform::{process, system_host};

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

/// Information about a node that has started.
#[derive(Debug, Clone)]
pub struct Ready {
    /// Name of the network.
    pub network_name: String,
    /// Id of the network.
    pub network_id: String,
    /// Prefix of the IPv4 mesh addresses.
    pub ipv4_range: String,
    /// Prefix of the IPv6 mesh addresses.
    pub ipv6_prefix: String,
    /// Name of this node.
    pub node_name: String,
    /// Id of this node.
    pub node_id: String,
    /// Mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Roles of this node.
    pub roles: Vec<String>,
    /// Interface name.
    pub interface: String,
    /// Interface MTU in bytes.
    pub mtu: u32,
    /// Local addresses of the UDP sockets.
    pub listen: Vec<SocketAddr>,
    /// An invite, if the network is new.
    pub invite: Option<String>,
}

/// Validity of the first invite to a new network.
pub const FIRST_INVITE_LIFE: Duration = Duration::from_secs(3600);

/// Runs the node until a signal or a command stops it. Calls `on_progress` for each step of the start, and `on_ready`
/// once, when the node is connected and knows the network's names, or no other member has replied within two seconds.
///
/// # Errors
/// Every reason why a node cannot start, as one sentence that says what to do.
pub fn run(
    params: LaunchParams,
    on_progress: &mut dyn FnMut(&Progress),
    on_ready: impl FnOnce(&Ready),
) -> anyhow::Result<()> {
    let again = Again::of(&params);
    let inherited = descriptor_store::inherit();
    let mut shutdown = to_its_end(async {
        let started = start::start(params, on_progress).await?;
        driver::run(started, inherited, on_ready).await
    })?;
    // Use a new runtime each time, so that tasks of the previous run end with it.
    while shutdown == Shutdown::Again {
        shutdown = to_its_end(async {
            let started = start::start(again.params(), on_progress).await?;
            driver::run(started, Inherited::new(), |_| {}).await
        })?;
    }
    Ok(())
}

/// The parameters for starting a node again in the same process.
struct Again {
    network: Option<String>,
    state_dir: Option<PathBuf>,
    settings: config::Settings,
    source: Source,
}

impl Again {
    fn of(params: &LaunchParams) -> Self {
        let LaunchParams { network, state_dir, settings, source, .. } = params;
        Self {
            network: network.clone(),
            state_dir: state_dir.clone(),
            settings: settings.clone(),
            source: source.clone(),
        }
    }

    fn params(&self) -> LaunchParams {
        LaunchParams {
            network: self.network.clone(),
            state_dir: self.state_dir.clone(),
            // Read the configuration as at any start. If the file is broken now, use the last one.
            settings: (self.source.read)().unwrap_or_else(|_| self.settings.clone()),
            node_name: None,
            launch: Launch::Up,
            source: self.source.clone(),
        }
    }
}

/// Makes this machine a member as [`Launch`] says, but does not run the node: another process will.
///
/// # Errors
/// See [`run`].
pub fn prepare(params: LaunchParams, on_progress: &mut dyn FnMut(&Progress)) -> anyhow::Result<()> {
    to_its_end(async { start::start(params, on_progress).await.map(drop) })
}

/// Runs `work`, which needs the node's keys, to completion on this thread. Keeps the keys out of core files.
fn to_its_end<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    process::protect_memory().context("cannot keep keys out of core files")?;
    process::raise_descriptor_limit();
    let runtime = runtime()?;
    let outcome = runtime.block_on(work);
    // Do not wait for unanswered name lookups: they would block for half a minute.
    runtime.shutdown_background();
    outcome
}

/// Whether this state directory contains a membership. An admin may have revoked it since. Needs only search
/// permission on the directory.
#[must_use]
pub fn is_member(state_dir: &Path) -> bool {
    state::store_file(StateFile::Network).path_in(state_dir).exists()
}

/// Gives up the membership of a node that is not running, and overwrites and removes its keys. The other nodes are
/// not notified; an admin may revoke this one.
///
/// # Errors
/// When there is no membership, when this machine holds the root key and `force` is not set, or when a file cannot be
/// removed.
pub fn leave_offline(state_dir: &Path, force: bool) -> anyhow::Result<()> {
    if !state_dir.exists() {
        anyhow::bail!("this machine is not a member: there is no state in {}", state_dir.display());
    }
    StateDirectory::take_over(state_dir)?;
    let directory = StateDirectory::open(state_dir)?;
    if !force {
        match state::load(&directory)? {
            Some(loaded) if loaded.network.root.is_some() => {
                return Err(overlay::CommandError::LastRoot.into());
            }
            Some(_) | None => {}
        }
    }
    // Only this directory records the changes that a killed node made to the machine, so undo them first.
    runtime()?.block_on(host::release(&mut *system_host(), &directory))?;
    let wiped = directory.wipe()?;
    if !wiped.left.is_empty() {
        tracing::warn!(left = ?wiped.left, "kept files in the state directory that do not belong to Hopmesh");
    }
    Ok(())
}

/// Runs [`host::restore_host`] on this machine.
///
/// # Errors
/// See there.
pub fn restore_host(state_dir: &Path, is_restart: bool) -> anyhow::Result<bool> {
    runtime()?.block_on(host::restore_host(&mut *system_host(), state_dir, is_restart))
}

/// Runs [`host::open_exit`] on this machine.
///
/// # Errors
/// See there.
pub fn open_exit(state_dir: &Path) -> anyhow::Result<bool> {
    runtime()?.block_on(host::open_exit(&mut *system_host(), state_dir))
}

/// Runs [`host::close_exit`] on this machine.
///
/// # Errors
/// See there.
pub fn close_exit(state_dir: &Path) -> anyhow::Result<bool> {
    runtime()?.block_on(host::close_exit(&mut *system_host(), state_dir))
}

/// A runtime for commands that do not run a node.
fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// The sentence with its first letter capitalised.
fn capitalised(sentence: &str) -> String {
    let mut letters = sentence.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// The paths for a launch. An invite provides the network name if the command line does not.
fn paths_of(params: &LaunchParams, network: Option<&str>) -> Paths {
    Paths::new(params.network.as_deref().or(network), params.state_dir.as_deref())
}
