//! The arguments of the commands that `hopmesh` passes on to `hopmeshd`.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use config::HostPort;
use platform::advice::ROOT;

/// The default address of `dht-node`, with the port of BitTorrent's DHT.
const DHT_LISTEN: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 6881);

/// Options of every command.
#[derive(Debug, Clone, Default, Args)]
pub struct Global {
    /// Name of the network (default: the only one, else home)
    #[arg(long, global = true, help_heading = "Global options", value_name = "NAME", value_parser = label)]
    #[arg(env = unless_empty("HOPMESH_NETWORK"), hide_env = true)]
    pub network: Option<String>,
    /// Keys and state (default: /var/lib/hopmesh/NAME)
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "DIR"
    )]
    #[arg(env = unless_empty("HOPMESH_STATE_DIR"), hide_env = true)]
    pub state_dir: Option<PathBuf>,
    /// Configuration (default: /etc/hopmesh/NAME.toml)
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE"
    )]
    #[arg(env = unless_empty("HOPMESH_CONFIG"), hide_env = true)]
    pub config: Option<PathBuf>,
    /// Root key, for a command that needs it (-: stdin)
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE"
    )]
    pub root_key: Option<PathBuf>,
    /// Print JSON for programs
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Show all columns and details, in long lines
    #[arg(long, global = true, help_heading = "Global options")]
    pub wide: bool,
}

/// Options of `up`, `join` and `login`.
#[derive(Debug, Args)]
pub struct StartOptions {
    /// Name of this machine when it creates or joins a network (default: the host name)
    #[arg(long = "machine-name", value_name = "NAME")]
    #[arg(value_parser = label, allow_hyphen_values = true)]
    pub node_name: Option<String>,
    /// Run the node in the foreground, even if the service is installed
    #[arg(long)]
    pub foreground: bool,
    #[arg(help = format!("Run the node without {ROOT} or a TUN device; programs reach the mesh through a proxy"))]
    #[arg(long)]
    pub userspace: bool,
}

/// Arguments of `up`.
#[derive(Debug, Args)]
pub struct UpArguments {
    /// The options that `join` has too.
    #[command(flatten)]
    pub start: StartOptions,
    /// Create a network that anyone can join with a public link, to use its published services
    #[arg(long)]
    pub open: bool,
}

/// Arguments of `join`.
#[derive(Debug, Args)]
pub struct JoinArguments {
    /// Invite from `hopmesh invite` (default: see below; -: standard input)
    #[arg(value_name = "INVITE")]
    pub invite: Option<String>,
    /// File that contains the invite
    #[arg(long, value_name = "FILE", conflicts_with = "invite")]
    pub invite_file: Option<PathBuf>,
    /// Accept only the link of an open network, which gives its admins less power than an invite
    #[arg(long)]
    pub public: bool,
    /// The options that `up` has too.
    #[command(flatten)]
    pub start: StartOptions,
}

/// Arguments of `login`.
#[derive(Debug, Args)]
pub struct LoginArguments {
    /// Link from `hopmesh sso link`; a member needs none
    #[arg(value_name = "LINK")]
    pub link: Option<String>,
    /// Enter a code on another device, instead of using a browser on this machine
    #[arg(long)]
    pub code: bool,
    /// Join as a CI job or a pod, with the token in this file (-: standard input)
    #[arg(long, value_name = "FILE", conflicts_with = "code", requires = "link")]
    pub token_file: Option<PathBuf>,
    /// Only print the audience of a token that no other machine can use
    #[arg(long, conflicts_with_all = ["code", "token_file"], requires = "link")]
    pub print_audience: bool,
    /// The options that `up` has too.
    #[command(flatten)]
    pub start: StartOptions,
}

/// Arguments of `leave`.
#[derive(Debug, Args)]
pub struct LeaveArguments {
    /// Leave even if something is lost for good, such as the network's last admin
    #[arg(long)]
    pub force: bool,
}

/// Commands that need no running node, and that `hopmeshd` executes on its own.
#[derive(Debug, Subcommand)]
pub enum Standalone {
    /// Undo the changes that a killed node left on this machine
    #[command(
        hide = true,
        after_help = "Example:\n  \
            hopmesh restore-host\n\n\
            This also opens the fence of a stopped node, so packets for the mesh can then leave \
            unencrypted. As a unit's ExecStopPost=, the command keeps the fence and the routes."
    )]
    RestoreHost {
        /// Keep the fence, as `hopmesh down` does
        #[arg(long)]
        keep_fence: bool,
    },
    /// Turn on the fence and the kill switch before the node starts
    #[command(
        hide = true,
        after_help = "Example:\n  \
            hopmesh close-exit\n\n\
            `hopmesh up` also does this, but only once the network is up. If no exit is selected, \
            the kill switch stays off."
    )]
    CloseExit,
    /// Configure this machine's resolver for a node that does not run as root
    #[command(
        hide = true,
        after_help = "Example:\n  \
            hopmesh set-resolver\n\n\
            The unit hopmesh-resolver.socket starts this command for each request, which it reads \
            from standard input."
    )]
    SetResolver,
    /// Evaluate Rego documents for the daemon
    #[command(
        hide = true,
        after_help = "Example:\n  hopmesh eval-rego\n\n\
        The daemon starts this command and writes to its standard input."
    )]
    EvalRego,
    /// Run a DHT node, for networks without internet access
    DhtNode(DhtNode),
}

/// Arguments of `dht-node`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
        hopmesh dht-node --listen 192.0.2.1:6881\n  \
        hopmesh dht-node --listen 192.0.2.2:6881 --bootstrap 192.0.2.1:6881\n\n\
        Members find each other through this node if `dht.bootstrap` in their configuration \
        contains its address. The node needs no membership and no root, stores nothing on disk, \
        and runs in the foreground until SIGINT or SIGTERM. A single node is enough for a DHT; \
        with several, any of them may fail.")]
pub struct DhtNode {
    /// IPv4 address and UDP port to listen on; port 0 selects a free one
    #[arg(long, value_name = "ADDR:PORT", default_value_t = DHT_LISTEN)]
    pub listen: SocketAddrV4,
    /// Another node of the DHT to contact first; can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    pub bootstrap: Vec<HostPort>,
}

impl Global {
    /// These options as arguments for another program, which never gets the root key.
    #[must_use]
    pub fn arguments(&self) -> Vec<OsString> {
        let network = self
            .network
            .as_ref()
            .map(|name| ["--network".into(), name.into()]);
        let state_dir = self
            .state_dir
            .as_ref()
            .map(|path| ["--state-dir".into(), path.into()]);
        let config = self
            .config
            .as_ref()
            .map(|path| ["--config".into(), path.into()]);
        let json = self.json.then(|| "--json".into());
        let wide = self.wide.then(|| "--wide".into());
        [network, state_dir, config]
            .into_iter()
            .flatten()
            .flatten()
            .chain(json)
            .chain(wide)
            .collect()
    }
}

/// Hides an empty variable from clap. Compose files often define one for a value that is not set.
fn unless_empty(variable: &'static str) -> Option<&'static str> {
    std::env::var_os(variable)
        .is_none_or(|value| !value.is_empty())
        .then_some(variable)
}

/// Parses a single DNS label, and converts it to lower case.
///
/// # Errors
/// A message for the user.
pub fn label(text: &str) -> Result<String, String> {
    text.parse::<wire::Name>()
        .map(|name| name.to_string())
        .map_err(|error| error.to_string())
}
