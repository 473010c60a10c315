//! Prepares everything that a running node needs: state, membership, sockets and TUN.
//!
//! Everything that can fail on this machine is tried before a network is created or an invite is
//! used. For example, the TUN device is created first.

use anyhow::{Context, Result, anyhow, bail};
use node::limits::OPEN_RANGE_LENGTH_MAX;
use node::state::{Contact, Network, StateFile};
use node::{
    CommandError, Identity, LoginMethod, choose_ipv4_range, choose_large_ipv4_range, found,
    found_open,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wire::{Admission, Invite, Name};

use super::discovery::dht_settings;
use super::enrol::{DhtParams, Joined, Transports};
use super::state::{self, Loaded, store_file};
use super::{Progress, enrol, http_proxy};
use crate::error::CallError;
use crate::host::{self, GuardedHost, consent};
use crate::net;
use crate::stack::{Stack, StackDevice};
use crate::store::StateDirectory;
use platform::device::Device;
use platform::host::Host;
use platform::multicast::MulticastClient;
use platform::tun::{NAME_LENGTH_MAX, Queues, Tun};
use platform::udp::{BindError, Udp};
use platform::underlay::{Reached, Underlay};
use platform::{clock, entropy, process};

/// The first UDP port to try. A second network on the same machine gets another one.
const PORT_FIRST: u16 = 41820;

/// How a node starts.
#[derive(Clone)]
pub enum Launch {
    /// With its existing state, or by creating a network if there is none.
    Up,
    /// Like `Up`, for a network that anyone can join.
    Open,
    /// By joining a network with an invite. A member of that network starts as with `Up`, and does
    /// not use the invite.
    Join(Box<Invite>),
    /// Like `Join`, with the [link for logins](Invite::is_for_logins). The caller must show each
    /// [`Progress::Prompt`].
    Login(Box<Invite>, LoginMethod),
}

/// The parameters of a start.
#[derive(Clone)]
pub struct StartParams {
    /// The directory of the node's keys and state. It is created if it does not exist.
    pub state_dir: PathBuf,
    /// Name of the network on this machine, which may differ from that in an invite. `None`: the
    /// name in the state or the invite, otherwise `home`.
    pub network: Option<String>,
    /// The name that this machine requests when it creates or joins a network. `None`: the host
    /// name.
    pub node_name: Option<String>,
    /// How the node starts.
    pub launch: Launch,
    /// The configuration.
    pub settings: config::Settings,
}

impl StartParams {
    fn invite(&self) -> Option<&Invite> {
        match &self.launch {
            Launch::Up | Launch::Open => None,
            Launch::Join(invite) | Launch::Login(invite, _) => Some(invite),
        }
    }

    fn login(&self) -> Option<LoginMethod> {
        match &self.launch {
            Launch::Up | Launch::Open | Launch::Join(_) => None,
            Launch::Login(_, method) => Some(method.clone()),
        }
    }
}

/// The mesh interface.
pub(crate) struct Interface {
    /// The device that carries its packets.
    pub device: Box<dyn Device>,
    /// The system's index for it; 0 if the system does not know the device.
    pub index: u32,
    /// How programs reach the mesh through it.
    pub network: net::Network,
}

impl Interface {
    /// The interface of a node without privileges. Its host must be [`Stack::host`].
    #[must_use]
    pub(crate) fn userspace(device: StackDevice, stack: Stack) -> Self {
        Self {
            device: Box::new(device),
            index: 0,
            network: net::Network::Stack(stack),
        }
    }

    /// Creates the TUN device for a network.
    ///
    /// # Errors
    /// If its name is too long or in use, or this process may not create one.
    pub(crate) fn tun(settings: &config::Settings, network: &Name) -> Result<Self> {
        let queues = Queues::for_workers(worker::count(settings.interface.workers));
        let device = Tun::create(&interface_name(settings, network)?, queues)?;
        Ok(Self {
            index: device.index(),
            device: Box::new(device),
            network: net::Network::System,
        })
    }
}

/// The first step of a start: the state directory is locked, and the sockets and the device exist.
pub(crate) struct Opened {
    params: StartParams,
    directory: StateDirectory,
    loaded: Option<Loaded>,
    network_name: Name,
    udp: Udp,
    interface: Interface,
    underlay: Arc<dyn Underlay>,
    host: GuardedHost,
}

/// The second step: the machine is a member of a network, so a [`Driver`](super::Driver) can start.
pub(crate) struct Member {
    /// Whether this start has created the network.
    pub is_new: bool,
    /// The name that was requested in vain, because the machine was a member already.
    pub(super) ignored_name: Option<String>,
    pub(super) directory: StateDirectory,
    pub(super) loaded: Loaded,
    pub(super) udp: Udp,
    pub(super) interface: Interface,
    pub(super) underlay: Arc<dyn Underlay>,
    pub(super) settings: config::Settings,
    pub(super) host: GuardedHost,
}

impl Opened {
    /// Tries everything that can fail on this machine. Creates no network, and uses no invite.
    /// `create_interface` gets the name of the network.
    ///
    /// # Errors
    /// Every reason why a node cannot run here, as one sentence that says what to do.
    pub(crate) async fn open(
        params: StartParams,
        mut host: Box<dyn Host>,
        create_interface: impl FnOnce(&config::Settings, &Name) -> Result<Interface>,
    ) -> Result<Self> {
        let invite = params.invite();
        check_invite(&params, invite)?;

        // This comes first, because any later step may fail. Those steps report the same errors
        // themselves. After a run in userspace, there is no kill switch to keep, and
        // `exit use none` would not open a new one.
        if !super::was_userspace(&params.state_dir) {
            let _reported_later = host::close_exit(&mut *host, &params.state_dir).await;
        }

        let directory = open_directory(&params.state_dir, &mut *host).await?;
        let loaded = state::load(&directory)?;
        if let Some(loaded) = &loaded {
            check_membership(&params, loaded, invite)?;
        } else if let Some(invite) = invite {
            check_expiry(invite)?;
        }

        let network_name = network_name(&params, loaded.as_ref(), invite)?;
        let underlay = platform::open_underlay()?;
        let udp = bind(&*underlay, &directory, params.settings.listen.port)?;
        let interface = create_interface(&params.settings, &network_name)?;

        let name = interface.device.name().to_owned();
        let is_userspace = interface.network.is_userspace();
        if is_userspace && loaded.is_some() && matches!(directory.read(state::USERSPACE), Ok(None))
        {
            host::give_up_system(&directory).await?;
        }
        state::save_mode(&directory, is_userspace);

        let host =
            GuardedHost::new(host, &name, network_name.as_str(), &*underlay, &directory).await?;
        Ok(Self {
            params,
            directory,
            loaded,
            network_name,
            udp,
            interface,
            underlay,
            host,
        })
    }

    /// Creates or joins a network, unless the machine is a member already. Joining takes up to two
    /// minutes.
    ///
    /// # Errors
    /// If the invite's admin refuses or does not answer, or the membership cannot be saved.
    pub(crate) async fn become_member(
        self,
        mut on_progress: impl FnMut(&Progress),
    ) -> Result<Member> {
        let Self {
            params,
            directory,
            loaded,
            network_name,
            udp,
            interface,
            underlay,
            host,
        } = self;

        let invite = params.invite().cloned();
        let name = interface.device.name().to_owned();
        let is_new = loaded.is_none() && invite.is_none();
        let ignored_name = loaded.as_ref().and(params.node_name.clone());
        let mut loaded = match (loaded, invite) {
            (Some(loaded), _) => {
                if !loaded.contacts.is_empty() {
                    on_progress(&Progress::LookingForPeers(loaded.contacts.len()));
                }
                loaded
            }
            (None, Some(invite)) => {
                let invite = rename(invite, network_name, &directory)?;
                crate::reach::nat64::discover(&*underlay, &name).await;
                let mut reached = underlay.reached_beside(&name).await?;
                let is_userspace = interface.network.is_userspace();
                if is_userspace && consent::is_connected_to(&invite.network, &reached) {
                    // The machine's owner has accepted this network already, so its traces are no
                    // conflict.
                    reached = Reached::default();
                }
                let others = match is_userspace {
                    true => vec![],
                    false => consent::other_networks(directory.path(), &invite.network),
                };

                let lan = match params.settings.lan.enabled {
                    true => MulticastClient::new(&underlay.lan_interfaces().await?),
                    false => MulticastClient::default(),
                };

                let local = underlay.local_addresses(&name).await?;
                let local = local.into_iter().map(|address| address.ip).collect();
                let dht = dht_settings(&params.settings, state::load_dht(&directory));
                let dht = dht.map(|settings| DhtParams { settings, local });

                let tcp = params.settings.stream.enabled;
                let proxy = http_proxy::select(&params.settings.stream, &directory);
                let transports = Transports {
                    udp: &udp,
                    lan: &lan,
                    tcp,
                    proxy,
                    dht,
                };

                join(
                    &directory,
                    &params,
                    invite,
                    transports,
                    &reached,
                    &others,
                    on_progress,
                )
                .await?
            }
            (None, None) => {
                state::save_common_name(&directory, None)?;
                on_progress(&Progress::Creating(network_name.to_string()));
                create(&directory, &params, network_name, &*underlay).await?
            }
        };

        state::count_start(&directory, &mut loaded.identity);
        Ok(Member {
            is_new,
            ignored_name,
            directory,
            loaded,
            udp,
            interface,
            underlay,
            settings: params.settings,
            host,
        })
    }
}

/// The invite with this machine's name for the network, which the membership then keeps.
fn rename(mut invite: Invite, name: Name, directory: &StateDirectory) -> Result<Invite> {
    let common = std::mem::replace(&mut invite.network_name, name);
    state::save_common_name(
        directory,
        (common != invite.network_name).then_some(&common),
    )?;
    Ok(invite)
}

/// Opens the state directory, unless a later version has written to it. Undoes changes that a
/// killed node left on the host.
async fn open_directory(state_dir: &Path, host: &mut dyn Host) -> Result<StateDirectory> {
    let directory = StateDirectory::open(state_dir)?;
    directory.refuse_later()?;
    host::recover(host, &directory).await;
    Ok(directory)
}

fn check_invite(params: &StartParams, invite: Option<&Invite>) -> Result<()> {
    let Some(invite) = invite else { return Ok(()) };
    if invite.is_for_logins() && params.login().is_none() {
        let message = "this is not an invite, but the link for single sign-on";
        bail!(CallError::precondition(message, "run `hopmesh login LINK`"));
    }
    Ok(())
}

fn check_expiry(invite: &Invite) -> Result<()> {
    let now = clock::unix_s();
    if now > invite.expires_s + wire::credential::CLOCK_SKEW_S {
        bail!(enrol::ExpiredInvite(now - invite.expires_s));
    }
    Ok(())
}

fn check_membership(params: &StartParams, loaded: &Loaded, invite: Option<&Invite>) -> Result<()> {
    let network = &loaded.network;
    if matches!(params.launch, Launch::Open)
        && network.chain.claims().roles.admission == Admission::Private
    {
        bail!(CommandError::NotOpen);
    }
    if let Some(invite) = invite {
        check_same_network(network, invite)?;
    }

    match &params.network {
        Some(name) if name.to_ascii_lowercase() != network.name.as_str() => {
            let message = format!(
                "this state directory belongs to network {}, not {name}",
                network.name
            );
            bail!(CallError::precondition(message, "leave out --network"))
        }
        Some(_) | None => {}
    }
    Ok(())
}

/// Warns if a member was started with another name than the one that it has.
pub(super) fn check_name(own_name: &Name, wanted: &str) {
    if wanted.to_ascii_lowercase() != own_name.as_str() {
        tracing::warn!(
            "this machine keeps its name {own_name}, because {wanted} only applies when a network \
             is created or joined: use `hopmesh rename`"
        );
    }
}

/// Checks that a member's invite is for the network that it is in.
pub(super) fn check_same_network(network: &Network, invite: &Invite) -> Result<()> {
    let name = &network.name;
    if invite.network != network.id() {
        bail!(CallError::precondition(
            format!(
                "the invite is for another network than the one named {name}, of which this \
                 machine is a member"
            ),
            format!(
                "to be in both, give the new one another name here, as in `hopmesh --network \
                 friend join`; to switch, run `hopmesh --network {name} leave` first"
            ),
        ));
    }
    Ok(())
}

/// The name of the network on this machine: from the state, the command line, the invite or the
/// default.
fn network_name(
    params: &StartParams,
    loaded: Option<&Loaded>,
    invite: Option<&Invite>,
) -> Result<Name> {
    Ok(match (loaded, &params.network, invite) {
        (Some(loaded), ..) => loaded.network.name.clone(),
        (None, Some(name), _) => name.parse()?,
        (None, None, Some(invite)) => invite.network_name.clone(),
        (None, None, None) => platform::paths::DEFAULT_NETWORK.parse()?,
    })
}

fn interface_name(settings: &config::Settings, network: &Name) -> Result<String> {
    let name = settings
        .interface
        .name
        .clone()
        .unwrap_or_else(|| format!("hm-{network}"));
    if name.len() > NAME_LENGTH_MAX {
        bail!(
            "the interface name {name} is longer than {NAME_LENGTH_MAX} characters: set \
             `interface.name` in the configuration"
        );
    }
    Ok(name)
}

/// Binds the sockets to the configured port, otherwise to the port of the last start, otherwise to
/// a free one.
fn bind(underlay: &dyn Underlay, directory: &StateDirectory, configured: u16) -> Result<Udp> {
    if configured != 0 {
        return Ok(underlay.bind(configured)?);
    }
    let last = state::load_port(directory);
    let udp = match underlay.bind(last.unwrap_or(PORT_FIRST)) {
        Ok(udp) => udp,
        Err(error @ BindError::PortInUse { .. }) => {
            if last.is_some() {
                tracing::warn!("{error}; using another port, which peers detect automatically");
            }
            underlay.bind(0)?
        }
        Err(error) => return Err(error.into()),
    };
    if last != Some(udp.port()) {
        state::save_port(directory, udp.port());
    }
    Ok(udp)
}

/// The name that this machine requests, and whether it accepts no other.
fn node_name(params: &StartParams) -> Result<(Name, bool)> {
    match &params.node_name {
        Some(name) => {
            let name = name
                .parse()
                .map_err(|error| anyhow!("{name:?} cannot be this machine's name: {error}"))?;
            Ok((name, true))
        }
        None => {
            let host = process::hostname().and_then(|host| host.parse().ok());
            Ok((host.unwrap_or("node".parse()?), false))
        }
    }
}

pub(super) fn identity_of(directory: &StateDirectory) -> Result<Identity> {
    let identity =
        state::load_identity(directory)?.unwrap_or_else(|| Identity::generate(entropy::seed()));
    // Save the keys before another node sees them, so that an interrupted joiner retries as the
    // same node. This also keeps a machine with a full disk from using up an invite.
    directory.write(store_file(StateFile::Identity), &identity.encode())?;
    Ok(identity)
}

async fn create(
    directory: &StateDirectory,
    params: &StartParams,
    network_name: Name,
    underlay: &dyn Underlay,
) -> Result<Loaded> {
    let is_open = matches!(params.launch, Launch::Open);
    let range = match params.settings.network.ipv4_range {
        Some(range) if is_open && range.prefix_len() > OPEN_RANGE_LENGTH_MAX => {
            bail!(
                "{range} is too small for an open network: set `ipv4_range` to at least a \
                 /{OPEN_RANGE_LENGTH_MAX}"
            )
        }
        Some(range) => range,
        None => {
            let [a, b, c, d, e, f, g, h, ..] = entropy::seed();
            let choose = if is_open {
                choose_large_ipv4_range
            } else {
                choose_ipv4_range
            };
            choose(
                &underlay.routes().await?,
                u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            )?
        }
    };

    let (name, _) = node_name(params)?;
    let identity = identity_of(directory)?;
    let found = if is_open { found_open } else { found };
    let network = found(
        network_name,
        name,
        range,
        &identity,
        clock::unix_s(),
        entropy::seed(),
    );

    // A missing file would mean an upgrade from a version whose subnets needed no consent.
    state::save_inherited(directory, &[]);
    directory.write(store_file(StateFile::Network), &network.encode())?;
    Ok(fresh(identity, network, vec![]))
}

async fn join(
    directory: &StateDirectory,
    params: &StartParams,
    invite: Invite,
    transports: Transports<'_>,
    reached: &Reached,
    others: &[consent::OtherNetwork],
    on_progress: impl FnMut(&Progress),
) -> Result<Loaded> {
    consent::check_beside(reached, others, |it| {
        consent::check_network(&invite, it, &params.settings)
    })?;
    let (name, requires_name) = node_name(params)?;
    let identity = identity_of(directory)?;

    tracing::info!(network = %invite.network_name, "joining");
    let Joined {
        network,
        contacts,
        punched_path,
        by_tcp,
        invite_urls,
    } = enrol::enrol(
        transports,
        invite,
        identity.clone(),
        name,
        requires_name,
        params.login(),
        on_progress,
    )
    .await
    .context("cannot join")?;

    consent::check_beside(reached, others, |it| {
        consent::check_range(network.chain.claims(), it, &params.settings)
    })?;
    // Otherwise, this would look like an upgrade, and the prefixes in the new credentials would be
    // accepted.
    state::save_inherited(directory, &[]);
    directory.write(store_file(StateFile::Network), &network.encode())?;
    directory.write_or_defer(
        store_file(StateFile::Contacts),
        &node::state::encode(&contacts),
    )?;
    state::save_invite_urls(directory, &invite_urls)?;

    Ok(Loaded {
        by_tcp,
        punched_path,
        invite_urls,
        ..fresh(identity, network, contacts)
    })
}

fn fresh(identity: Identity, network: Network, contacts: Vec<Contact>) -> Loaded {
    Loaded {
        identity,
        network,
        invites: vec![],
        ledger: node::state::StoredLedger::default(),
        legacy: node::state::Legacy::default(),
        records: node::state::StoredRecords::default(),
        contacts,
        published_services: vec![],
        guests: vec![],
        app_records: vec![],
        leases: node::state::Leases::default(),
        last_seen: vec![],
        certificates: node::SavedCertificates::default(),
        logins: vec![],
        offers: vec![],
        invite_urls: vec![],
        by_tcp: false,
        punched_path: None,
    }
}
