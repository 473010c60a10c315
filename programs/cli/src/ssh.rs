//! `ssh`: lets the access policy decide about logins with the system's OpenSSH.
//!
//! ```text
//! ssh  ─▶ ssh prepare ───▶ its node ─▶ the server's node: signs a certificate       `client`
//! sshd ─▶ ssh authorize ─▶ its node: is it that certificate, and still granted?     `server`
//!         ssh watch ─────▶ its node: which sessions have lost their grant?          `server`
//! ```

mod client;
mod server;

use clap::Subcommand;
use cmdline::{Context, Failure};

pub(super) use client::remember_local_user;

/// Let the access policy decide about SSH logins, without keys to copy
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  \
    hopmesh ssh enable\n  \
    hopmesh ssh check ana@nas\n\n\
    After `enable` on the server, `ssh ana@nas` works on the clients. The login needs a rule such as `from = \"user:ana\"`, `to = \"node:nas ssh:ana\"`.")]
pub(super) enum Ssh {
    /// Make this machine's sshd accept the logins that the policy grants
    #[command(after_help = "Example:\n  hopmesh ssh enable\n\n\
        Keys and passwords keep working. Any admin of the network can then grant any account here, \
        including root.")]
    Enable,
    /// Return this machine's sshd to its earlier configuration
    #[command(after_help = "Example:\n  hopmesh ssh disable")]
    Disable,
    /// Show whether you can log in on a machine, or why not
    #[command(after_help = "Example:\n  hopmesh ssh check ana@nas")]
    Check {
        /// The account and the machine, as for ssh
        #[arg(value_name = "ACCOUNT@MACHINE")]
        destination: String,
    },
    /// Print the lines for ~/.ssh/config; the service on Linux needs none
    #[command(after_help = "Example:\n  hopmesh ssh config >> ~/.ssh/config")]
    Config,
    /// For ssh: get a certificate and the host key, or fail in silence
    #[command(hide = true)]
    Prepare { account: String, host: String },
    /// For sshd: print the principal of a certificate that may log in
    #[command(hide = true)]
    Authorize {
        account: String,
        uid: u32,
        certificate: String,
    },
    /// End the sessions that lose their grant, until none is open
    #[command(hide = true)]
    Watch,
}

impl Ssh {
    pub(super) fn run(self, context: &mut Context<'_>) -> Result<(), Failure> {
        match self {
            Self::Enable => server::enable(context),
            Self::Disable => server::disable(context),
            Self::Check { destination } => client::check(&destination, context),
            Self::Config => client::print_configuration(context),
            Self::Prepare { account, host } => {
                client::prepare(&account, &host, context).map_err(|_| Failure::AlreadyReported)
            }
            Self::Authorize {
                account,
                uid,
                certificate,
            } => server::authorize(account, uid, certificate, context),
            Self::Watch => server::watch(context),
        }
    }
}
