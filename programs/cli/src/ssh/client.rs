//! The client's side: fills the folder `~/.ssh/hopmesh`, which ssh's configuration names.
//!
//! | file | content |
//! |---|---|
//! | `ACCOUNT@HOST` | a private key, which opens nothing without a certificate |
//! | `ACCOUNT@HOST.pub` | its latest certificate |
//! | `known_hosts` | the latest key of each host |

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs};

use anyhow::Context as _;
use api::ConnectError;
use cmdline::configuration::ConfigFile;
use cmdline::{Context, Failure};
use config::Key;
use platform::accounts::Accounts;
use platform::host::Zone;
use platform::lock::EditLock;
use platform::{clock, durable, entropy};
use serde_json::json;
use ssh_key::private::Ed25519Keypair;
use ssh_key::{LineEnding, PrivateKey};
use tonic::{Code, Status};

use crate::client::{ANSWER_TIMEOUT, BROKEN, Daemon, NO_ANSWER};
use crate::settings::{self, cannot_write};

/// ssh waits for the first answer also for a host outside the network.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call is repeated while the daemon has too many.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a new member waits for the ledger, which names its user.
const LEDGER_TIMEOUT: Duration = Duration::from_secs(10);
const LEDGER_POLL_INTERVAL: Duration = Duration::from_millis(200);
const PRIVATE_FILE: u32 = 0o600;
const PRIVATE_FOLDER: u32 = 0o700;

pub(super) fn check(destination: &str, context: &mut Context<'_>) -> Result<(), Failure> {
    let (account, host) = destination
        .rsplit_once('@')
        .ok_or_else(|| Failure::Usage(format!("name the account too, as in ana@{destination}")))?;
    prepare(account, host, context)?;

    let mut lines = vec![
        format!("{host} has issued a certificate for {account}."),
        "If ssh still fails, check that the account exists there, and read the log of sshd."
            .to_owned(),
    ];
    let home = platform::ssh::home();
    if home.is_some_and(|home| platform::ssh::is_known_host(&host.to_ascii_lowercase(), &home)) {
        lines.push(format!(
            "ssh already knows a key for {host}, and keeps using it."
        ));
    }
    context.print_ok(&json!({}), &lines)
}

pub(super) fn print_configuration(context: &mut Context<'_>) -> Result<(), Failure> {
    // An ordinary user may not be able to read the settings.
    let configuration = ConfigFile::of(context).read().unwrap_or_default();
    let suffix = Zone::new(configuration.settings.dns.suffix.trim_end_matches('.'));
    let suffix = suffix.context("dns.suffix is not a domain")?;

    let lines = platform::ssh::client_configuration(&env::current_exe()?, &suffix)?;
    context.print(&json!({ "configuration": lines }), lines.lines())
}

/// Gets the certificate and the host key for a login.
pub(super) fn prepare(account: &str, host: &str, context: &mut Context<'_>) -> Result<(), Failure> {
    // ssh uses the host in lower case for the names of the files.
    let mut request = api::CertifySshRequest {
        host: host.to_ascii_lowercase(),
        account: account.to_owned(),
        public_key: vec![],
    };
    select_network(&request, context)?;

    let folder = Folder::create()?;
    let name = format!("{account}@{}", request.host);
    request.public_key = folder.public_key(&name)?.to_vec();

    let reply = certify(&request, ANSWER_TIMEOUT, context)??;
    Ok(folder.store(&name, &request.host, &reply)?)
}

/// Selects the first network whose policy grants a login.
fn select_network(
    request: &api::CertifySshRequest,
    context: &mut Context<'_>,
) -> Result<(), Failure> {
    let mut networks = vec![context.network().to_owned()];
    if context.global.network.is_none() {
        networks.extend(context.other_networks().into_iter().map(str::to_owned));
    }

    // A network that has the host explains the failure best.
    let (mut denial, mut other_failure) = (None, None);
    for network in networks {
        if network != context.network() {
            context.select_network(&network);
        }
        match certify(request, LOOKUP_TIMEOUT, context) {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) if error.code() != Code::NotFound => {
                denial = denial.or(Some(error.into()))
            }
            Ok(Err(unknown)) => other_failure = Some(unknown.into()),
            Err(no_daemon) => other_failure = other_failure.or(Some(no_daemon)),
        }
    }
    Err(denial.or(other_failure).expect("one network was tried"))
}

/// Calls the daemon, and returns its result. It takes only a few calls of a user at once, so those
/// of many parallel ssh are repeated.
fn certify(
    request: &api::CertifySshRequest,
    timeout: Duration,
    context: &Context<'_>,
) -> Result<Result<api::CertifySshReply, Status>, Failure> {
    let is_crowded = |error: &Status| {
        let is_closed = BROKEN.contains(&error.code()) && error.message() != NO_ANSWER;
        is_closed || error.code() == Code::ResourceExhausted
    };

    let until = clock::now() + CROWDED_TIMEOUT;
    loop {
        let call = async |client: &api::Client| client.ssh().certify(request.clone()).await;
        let result = match Daemon::connect(context)? {
            Ok(daemon) => daemon.call_within(timeout, call),
            Err(ConnectError::Os(closed)) => Err(Status::unavailable(closed.to_string())),
            Err(_explained_by_reach) => Daemon::reach(context)?.call_within(timeout, call),
        };
        if !result.as_ref().is_err_and(is_crowded) || clock::now() >= until {
            return Ok(result);
        }
        let [random, ..] = entropy::seed();
        std::thread::sleep(Duration::from_millis(2 * u64::from(random)));
    }
}

struct Folder {
    home: PathBuf,
    path: PathBuf,
}

impl Folder {
    fn create() -> anyhow::Result<Self> {
        let home = platform::ssh::home().context("this account has no home folder")?;
        let path = home.join(".ssh/hopmesh");
        durable::create_directory(&path, PRIVATE_FOLDER).map_err(|it| cannot_write(&path, it))?;
        Ok(Self { home, path })
    }

    fn lock(&self) -> anyhow::Result<EditLock> {
        let path = self.path.join("known_hosts");
        EditLock::acquire(&path).map_err(|error| cannot_write(&path, error))
    }

    /// Creates the key only once: another ssh may have read its certificate, but not yet the key.
    fn public_key(&self, name: &str) -> anyhow::Result<[u8; 32]> {
        let _lock = self.lock()?;
        let stored = fs::read(self.path.join(name)).ok();
        let stored = stored.and_then(|text| PrivateKey::from_openssh(text).ok());
        if let Some(pair) = stored.as_ref().and_then(|it| it.key_data().ed25519()) {
            return Ok(pair.public.0);
        }

        let pair = Ed25519Keypair::from_seed(&entropy::seed());
        let public = pair.public.0;
        self.write(name, &PrivateKey::from(pair).to_openssh(LineEnding::LF)?)?;
        Ok(public)
    }

    fn store(&self, name: &str, host: &str, reply: &api::CertifySshReply) -> anyhow::Result<()> {
        let _lock = self.lock()?;
        self.write(&format!("{name}.pub"), &format!("{}\n", reply.certificate))?;

        // ssh accepts a key from any of its files, so a member that takes the name of a known host
        // must not add one.
        let is_pinned = platform::ssh::is_known_host(host, &self.home);
        let before = fs::read_to_string(self.path.join("known_hosts")).unwrap_or_default();
        let mut lines: BTreeSet<String> = before.lines().map(str::to_owned).collect();
        lines.retain(|line| line.split(' ').next() != Some(host));
        lines.extend((!is_pinned).then(|| format!("{host} {}", reply.host_key)));

        let after: String = lines.into_iter().map(|line| line + "\n").collect();
        if after == before {
            return Ok(());
        }
        self.write("known_hosts", &after)
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let path = self.path.join(name);
        durable::write(&path, text.as_bytes(), PRIVATE_FILE).map_err(|it| cannot_write(&path, it))
    }
}

/// After a user's machine has joined, makes the account that has run sudo count as that user.
pub(crate) fn remember_local_user(daemon: &Daemon, context: &Context<'_>) -> Result<(), Failure> {
    let (Ok(name), Ok(uid)) = (env::var("SUDO_USER"), env::var("SUDO_UID")) else {
        return Ok(());
    };
    let status = await_ledger(daemon)?;
    let own = status.node.iter().flat_map(|node| &node.addresses).next();
    let request = api::WhoIsRequest {
        address: own.cloned().unwrap_or_default(),
        ..<_>::default()
    };
    let identity = daemon.call(async |client| client.identity().who_is(request).await);
    let Some(user) = identity.ok().and_then(|it| it.user) else {
        return Ok(());
    };

    // The daemon cannot look up the names of a directory service.
    let accounts = Accounts::read();
    let names = accounts.names_of(uid.parse().unwrap_or_default());
    let account = match names.iter().any(|it| *it == name) {
        true if name == user => return Ok(()),
        true => name,
        false => uid,
    };

    let key = Key::named("ssh.accounts").expect("the key exists");
    if settings::variable_of(key).is_some() {
        return Ok(());
    }
    let pair = format!("{user}={account}");
    settings::apply(&[key], |text| key.set(text, &pair), context).map(drop)
}

fn await_ledger(daemon: &Daemon) -> Result<api::StatusReply, Failure> {
    let until = clock::now() + LEDGER_TIMEOUT;
    while clock::now() < until {
        let status = daemon.status()?;
        let mut problems = status.problem_details.iter();
        if problems.all(|problem| problem.code != "ledger-missing") {
            return Ok(status);
        }
        std::thread::sleep(LEDGER_POLL_INTERVAL);
    }
    Err(Failure::Failed("the ledger has not arrived".to_owned()))
}
