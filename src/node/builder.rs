//! Describes a node, and starts it.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::time::{Instant, sleep};
use wire::{Invite, Name};

use super::error::parse;
use super::limits::{REJOIN_INTERVAL, REJOIN_WAIT};
use super::{ControlThread, Error, Node, Result};
use crate::driver::{self, Launch, StartParams};
use crate::store::IN_MEMORY;

/// The tables of the settings that only `hopmeshd` has a use for.
const DAEMON_TABLES: [&str; 6] = ["log", "metrics", "proxy", "service", "speedtest", "viewers"];

/// Describes a node before it starts.
///
/// ```no_run
/// # async fn example() -> hopmesh::Result<()> {
/// let founder = hopmesh::Node::builder().state_dir("state").name("founder").create("lab").await?;
/// let invite = founder.invite(hopmesh::InviteTerms::new()).await?;
/// let visitor = hopmesh::Node::builder().join(invite).await?;
/// # Ok(()) }
/// ```
///
/// The four ways to start return when the node knows the network's names, or when no peer has
/// answered for two seconds. Dropping their future stops the node, and blocks like dropping a
/// [`Node`]. A join that a member has answered is completed first, so it may use up the invite.
/// They all fail with [`Error::InvalidInput`] for a malformed name or setting, [`Error::InUse`] if
/// another node has the state directory, [`Error::Revoked`] if the member was revoked, and
/// [`Error::Start`] for other problems on this machine.
#[derive(Clone, Default)]
#[must_use]
pub struct Builder {
    state_dir: Option<PathBuf>,
    is_temporary: bool,
    name: Option<String>,
    settings: String,
}

impl Builder {
    /// Keeps the node's keys in this directory, so that it is the same member at each start. The
    /// directory is created if it does not exist, and no other user may have access to it.
    ///
    /// Without one, the state is in memory and nothing is written to a disk. Such a node leaves its
    /// network when it stops. Give it an [ephemeral](super::InviteTerms::ephemeral) invite, so that
    /// it also disappears after a crash.
    pub fn state_dir(self, path: impl Into<PathBuf>) -> Self {
        Self {
            state_dir: Some(path.into()),
            ..self
        }
    }

    /// Permits [`Builder::create`] without a state directory, as for a test. The network's root key
    /// is then only in memory, and is lost when the node stops.
    pub fn temporary(self) -> Self {
        Self {
            is_temporary: true,
            ..self
        }
    }

    /// Sets the name of a new member: one DNS label, which no other member has. The default is
    /// derived from the host name. An existing member keeps its name.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self {
            name: Some(name.into()),
            ..self
        }
    }

    /// Changes the settings, with the text of a configuration file; `config/example.toml` lists the
    /// keys. By default, a node looks for its peers on the LAN and in the public DHT, and asks the
    /// router to forward its port. The tables `log`, `metrics`, `proxy`, `service` and `viewers`
    /// are for `hopmeshd`, and are refused.
    ///
    /// ```
    /// let builder = hopmesh::Node::builder().settings("dht.enabled = false\nlisten.port = 41821");
    /// ```
    pub fn settings(self, toml: impl Into<String>) -> Self {
        Self {
            settings: toml.into(),
            ..self
        }
    }

    /// Joins a network with an invite, or with the link of an open network. A member of that
    /// network just starts, even if the invite is used or has expired.
    ///
    /// # Errors
    /// [`Error::Join`] if the invite is refused. [`Error::Unavailable`] if no member answers, which
    /// can take two minutes. [`Error::InUse`] if the name is taken; a node in memory first waits 12
    /// seconds for its previous run to disappear.
    pub async fn join(self, invite: impl AsRef<str>) -> Result<Node> {
        let invite = invite
            .as_ref()
            .parse::<Invite>()
            .map_err(Error::of_invite)?;
        let launch = Launch::Join(Box::new(invite));
        let deadline = Instant::now() + REJOIN_WAIT;
        loop {
            match self.clone().launch(launch.clone(), None).await {
                Err(Error::InUse(_)) if self.state_dir.is_none() && Instant::now() < deadline => {}
                outcome => return outcome,
            }
            sleep(REJOIN_INTERVAL).await;
        }
    }

    /// Creates a private network with this name, and becomes its admin. A member of that network
    /// just starts.
    ///
    /// # Errors
    /// [`Error::InvalidInput`] without [`Builder::state_dir`] or [`Builder::temporary`].
    pub async fn create(self, network: &str) -> Result<Node> {
        self.found(Launch::Up, network).await
    }

    /// Like [`Builder::create`], for a network that anyone can join with its [link](Node::link).
    /// Members can reach only published services there, and those that have joined with the link
    /// can publish only [shared](super::Service::shared) ones.
    pub async fn create_open(self, network: &str) -> Result<Node> {
        self.found(Launch::Open, network).await
    }

    /// Starts the member whose keys are in the state directory.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is none.
    pub async fn start(self) -> Result<Node> {
        if !self.state_dir.as_deref().is_some_and(driver::is_member) {
            let message =
                "there is no state directory with a membership: join or create a network first";
            return Err(Error::NotFound(message.to_owned()));
        }
        self.launch(Launch::Up, None).await
    }

    async fn found(self, launch: Launch, network: &str) -> Result<Node> {
        if self.state_dir.is_none() && !self.is_temporary {
            let message = "a new network needs a place for its root key: set `state_dir`, or \
                `temporary` if the network may end with this program";
            return Err(Error::InvalidInput(message.to_owned()));
        }
        self.launch(launch, Some(parse(network)?)).await
    }

    async fn launch(self, launch: Launch, network: Option<Name>) -> Result<Node> {
        let mut settings = config::parse(&self.settings)
            .map_err(|error| Error::InvalidInput(format!("the settings are invalid: {error}")))?;

        let changed = config::changes(&config::Settings::default(), &settings);
        if let Some(key) = changed
            .iter()
            .find(|key| DAEMON_TABLES.contains(&key.table))
        {
            return Err(Error::InvalidInput(format!(
                "the table `{}` is only for hopmeshd: remove it from the settings",
                key.table
            )));
        }

        // A library must not preempt the program that it is a part of.
        settings.interface.realtime = false;

        let node_name = self.name.or_else(|| settings.node.name.clone());
        node_name.as_deref().map(parse::<Name>).transpose()?;

        let state_dir = match self.state_dir {
            // The program may change its working directory.
            Some(path) => std::path::absolute(path).map_err(|error| {
                Error::InvalidInput(format!("cannot use the state directory: {error}"))
            })?,
            None => IN_MEMORY.into(),
        };

        let network = network.map(|name| name.to_string());
        let params = StartParams {
            state_dir,
            network,
            node_name,
            launch,
            settings,
        };

        let (thread, stack, dialer) = ControlThread::start(params).await?;
        let dialer = dialer.within_mesh();
        Ok(Node {
            control: thread.control.clone(),
            stack,
            dialer,
            _thread: Arc::new(thread),
        })
    }
}

/// Omits the settings, which may contain the password of a proxy.
impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("state_dir", &self.state_dir)
            .field("is_temporary", &self.is_temporary)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}
