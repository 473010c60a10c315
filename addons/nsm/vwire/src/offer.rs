//! `hopmesh wire offer`: prepares the namespace for the kind of service, and registers an endpoint.

use std::cell::RefCell;
use std::fs::{self, File, Permissions};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::rc::Rc;

use anyhow::{Context, Result, bail, ensure};
use ipnet::{IpNet, Ipv4Net};
use nsm_protocol::registry::network_service_endpoint_registry_client::NetworkServiceEndpointRegistryClient;
use nsm_protocol::registry::network_service_registry_client::NetworkServiceRegistryClient;
use nsm_protocol::registry::{
    Destination, Match, NetworkService, NetworkServiceEndpoint, NetworkServiceLabels,
};
use nsm_protocol::{Dialled, inode};
use rustix::fs::{Mode, OFlags};
use sdk::Options;
use serde_json::json;
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use crate::agent::{self, Agent, Lifetime};
use crate::dns::Resolver;
use crate::endpoint::{Addressing, Endpoint, Kind};
use crate::exit::{self, Exit};
use crate::hop::Hops;
use crate::limits::{CLOSE_TIMEOUT, HOPS_MAX, REFRESH, RETRY};
use crate::manager::{self, Grant, Map, call};
use crate::namespace::{Namespace, Target};
use crate::permanent;
use crate::pool::Pool;

/// The label of the endpoint at the end of a chain.
const LAST_HOP: (&str, &str) = ("hop", "last");

/// The default IPv4 prefixes are subnets of this range, whose addresses few LANs use.
const DEFAULT_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 128, 0, 0), 9);
/// The length of a default prefix, which has room for about 4,000 clients.
const DEFAULT_LENGTH: u8 = 20;

/// Each wire has a route only to its client, so the reverse path proves the source address.
const SOURCE_CHECK: &str = r#"table inet sources {
    chain check { type filter hook prerouting priority raw; iifname "hw-*" fib saddr . iif oif missing drop; }
}"#;

#[derive(clap::Args)]
pub(crate) struct Offer {
    /// Name of the service
    service: String,
    /// A label by which the service's matches select this endpoint
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::label)]
    label: Vec<(String, String)>,
    /// The endpoint gets the first address of this prefix, and each client another; repeat it for
    /// IPv4 and IPv6
    #[arg(long, value_name = "PREFIX")]
    addresses: Vec<IpNet>,
    /// A prefix that clients route through the wire
    #[arg(long, value_name = "PREFIX", conflicts_with = "kind")]
    route: Vec<IpNet>,
    #[command(flatten)]
    target: Target,
    /// Carry Ethernet frames instead of IP packets
    #[arg(long, conflicts_with = "kind")]
    ethernet: bool,
    /// Provide this machine's internet access
    #[arg(long, group = "kind")]
    exit: bool,
    /// Add each wire to this bridge; clients configure their addresses as on the LAN
    #[arg(
        long,
        group = "kind",
        value_name = "BRIDGE",
        conflicts_with = "addresses"
    )]
    bridge: Option<String>,
    /// Connect all clients in one private network, with names and stable addresses
    #[arg(long, group = "kind", conflicts_with = "namespace")]
    vl3: bool,
    /// Lead each wire through a --pass-through endpoint with this label first; repeat it for a
    /// chain
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::label)]
    through: Vec<(String, String)>,
    /// Be a hop of the service: forward its wires through the namespace
    #[arg(long, group = "kind", requires_all = ["label", "namespace"], conflicts_with_all = ["addresses", "through", "host"])]
    pass_through: bool,
    #[command(flatten)]
    pub(crate) lifetime: Lifetime,
}

impl Offer {
    pub(crate) async fn make_permanent(&self, options: &Options) -> Result<()> {
        self.check()?;
        permanent::create(
            options,
            Agent::new(self.new_name(), &self.service, None),
            &self.target,
        )
        .await
    }

    pub(crate) async fn run(&self, options: &Options) -> Result<()> {
        self.check()?;
        self.check_chain(options).await?;
        let target = self.target.find()?;
        let name = permanent::id_from_unit().unwrap_or_else(|| self.new_name());
        let _entry = Agent::new(name.clone(), &self.service, None).enter(options)?;
        let namespace = if self.exit || self.vl3 {
            router()?
        } else {
            target.clone()
        };
        let kind = self.kind(options, &namespace)?;
        let exit = self
            .exit
            .then(|| Exit::start(target.clone(), namespace.clone()))
            .transpose()?;
        let endpoint = Endpoint::new(&name, namespace, kind);
        let (registration, listener) = Registration::new(options, &name, self)?;
        let register = async {
            registration
                .register()
                .await
                .map_err(|error| Grant::Offer.explain(error, &self.service))?;
            let text = format!("Offering {} as the endpoint {name}.", self.service);
            let json = json!({ "service": self.service, "endpoint": name });
            agent::ready(options, &text, json)?;
            registration.keep().await
        };
        let result = sdk::serve(async {
            tokio::select! {
                result = register => result,
                () = endpoint.serve(&listener) => Ok(()),
                () = target.ended() => Ok(()),
                Some(result) = async { Some(exit?.follow().await) } => result,
            }
        })
        .await;
        drop(listener);
        registration.unregister().await;
        result
    }

    /// A name for the endpoint.
    fn new_name(&self) -> String {
        format!("{:.40}-{}", self.service, crate::new_id())
    }

    fn check(&self) -> Result<()> {
        // These three say themselves where their wires lead.
        if !self.exit && !self.vl3 && self.bridge.is_none() {
            self.target.require_named()?;
        }
        ensure!(
            crate::is_plain(&self.service),
            "use letters, digits and hyphens in the name of a service"
        );
        for (index, prefix) in self.addresses.iter().enumerate() {
            ensure!(
                prefix.prefix_len() < prefix.max_prefix_len(),
                "{prefix} has no address for a client: use a shorter prefix"
            );
            let is_first = self.addresses[..index]
                .iter()
                .all(|other| other.addr().is_ipv4() != prefix.addr().is_ipv4());
            ensure!(
                is_first,
                "use --addresses at most once for IPv4 and once for IPv6"
            );
        }
        ensure!(
            self.through.len() <= HOPS_MAX,
            "use --through at most {HOPS_MAX} times"
        );
        for (index, hop @ (key, value)) in self.through.iter().enumerate() {
            let is_unique =
                !self.through[..index].contains(hop) && self.labels().get(key) != Some(value);
            ensure!(
                is_unique,
                "{key}={value} selects two steps of the chain: give each its own label"
            );
        }
        Ok(())
    }

    /// A chain outlives its offers, and would never lead to an endpoint that is not part of it.
    async fn check_chain(&self, options: &Options) -> Result<()> {
        if !self.pass_through
            && !is_last(&self.labels())
            && let Some(owner) = chain_owner(options, &self.service).await?
        {
            bail!(
                "{0} requires hops: add --through, or run `hopmesh wire remove {0}` as {owner}",
                self.service
            );
        }
        Ok(())
    }

    fn kind(&self, options: &Options, namespace: &Namespace) -> Result<Kind> {
        if self.pass_through {
            return Ok(Kind::PassThrough(Hops::new(
                options,
                namespace,
                self.labels(),
            )?));
        }
        if let Some(bridge) = &self.bridge {
            let bridges = namespace.list(&["link", "show", "type", "bridge"]);
            let is_missing =
                bridges.is_ok_and(|all| all.iter().all(|link| link["ifname"] != **bridge));
            ensure!(
                !is_missing,
                "there is no bridge {bridge}: see `ip link show type bridge`"
            );
            return Ok(Kind::Bridge(bridge.clone()));
        }
        let prefixes = self.prefixes(namespace);
        let file = self.vl3.then(|| self.lease_file(options)).transpose()?;
        let leases = match file.as_ref().filter(|(path, _)| path.exists()) {
            Some((path, _)) => serde_json::from_slice(&fs::read(path)?).with_context(|| {
                format!(
                    "{} is damaged; delete it to give all clients new addresses",
                    path.display()
                )
            })?,
            None => vec![],
        };
        let pool = Rc::new(RefCell::new(Pool::new(prefixes.clone(), leases)));
        let (routes, resolver) = if self.vl3 {
            let domain = format!("{}.wire.internal", self.service.to_lowercase());
            (
                prefixes.clone(),
                Some(Resolver::Clients(domain, pool.clone())),
            )
        } else if self.exit {
            let has_address = |route: &IpNet| {
                prefixes
                    .iter()
                    .any(|own| own.addr().is_ipv4() == route.addr().is_ipv4())
            };
            (
                exit::routes().filter(has_address).collect(),
                Some(Resolver::Internet),
            )
        } else {
            (self.route.clone(), None)
        };
        if let Some(resolver) = resolver.clone() {
            resolver.start(namespace, prefixes[0].addr(), &pool)?;
        }
        Ok(Kind::Routed(Addressing {
            pool,
            routes,
            resolver,
            file,
        }))
    }

    /// The default prefixes are derived from the service's name, so that they are stable and rarely
    /// collide with another service's.
    fn prefixes(&self, namespace: &Namespace) -> Vec<IpNet> {
        if !self.addresses.is_empty() {
            return self.addresses.iter().map(IpNet::trunc).collect();
        }
        let hash = self.service.bytes().fold(0_u16, |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(byte.into())
        });
        let subnets: Vec<_> = DEFAULT_RANGE
            .subnets(DEFAULT_LENGTH)
            .into_iter()
            .flatten()
            .collect();
        let v4 = subnets[usize::from(hash) % subnets.len()].to_string();
        let v6 = ((self.exit || self.vl3) && namespace.has_ipv6())
            .then(|| format!("fd68:6d77:{hash:x}::/64"));
        [v4].into_iter()
            .chain(v6)
            .flat_map(|text| text.parse())
            .collect()
    }

    /// The path of the stored leases, and the lock on them.
    fn lease_file(&self, options: &Options) -> Result<(PathBuf, File)> {
        let path = options
            .create_directory("wire")?
            .join(format!("{}.leases", self.service));
        let lock = File::create(path.with_extension("lock"))?;
        ensure!(
            lock.try_lock().is_ok(),
            "this machine already offers {0}: end that with `hopmesh wire remove {0}`",
            self.service
        );
        Ok((path, lock))
    }

    fn labels(&self) -> Map {
        let last = (!self.through.is_empty()).then(|| (LAST_HOP.0.into(), LAST_HOP.1.into()));
        self.label.iter().cloned().chain(last).collect()
    }

    /// Each hop leads to the next one, and every other client to the first. No match falls through.
    fn definition(&self) -> Option<NetworkService> {
        let hops = || self.through.iter().map(|label| Map::from([label.clone()]));
        let last =
            (!self.through.is_empty()).then(|| Map::from([(LAST_HOP.0.into(), LAST_HOP.1.into())]));
        let step = |(source_selector, destination_selector)| Match {
            source_selector,
            routes: vec![Destination {
                destination_selector,
                weight: 0,
            }],
            ..Default::default()
        };
        let mut matches: Vec<_> = [Map::new()]
            .into_iter()
            .chain(hops())
            .zip(hops().chain(last))
            .map(step)
            .collect();
        matches.reverse();
        let payload = if self.ethernet || self.bridge.is_some() {
            "ETHERNET"
        } else {
            "IP"
        }
        .into();
        let service = NetworkService {
            name: self.service.clone(),
            payload,
            matches,
            path_ids: vec![],
        };
        (!self.pass_through).then_some(service)
    }
}

/// The machine and user that have defined the service with `--through`.
pub(crate) async fn chain_owner(options: &Options, service: &str) -> Result<Option<String>> {
    let NetworkService {
        matches, path_ids, ..
    } = manager::definition(options, service).await?;
    let mut routes = matches.iter().flat_map(|rule| &rule.routes);
    Ok(routes
        .any(|route| is_last(&route.destination_selector))
        .then(|| path_ids.concat()))
}

fn is_last(labels: &Map) -> bool {
    labels
        .get(LAST_HOP.0)
        .is_some_and(|value| value == LAST_HOP.1)
}

fn router() -> Result<Namespace> {
    let router = Namespace::private()?;
    router.nft(SOURCE_CHECK)?;
    router.turn_on_forwarding()?;
    Ok(router)
}

/// Keeps an endpoint and its service in the manager's registries.
struct Registration {
    options: Options,
    /// Absent for a hop, which must not redefine its service.
    definition: Option<NetworkService>,
    endpoint: NetworkServiceEndpoint,
    socket: OwnedFd,
}

impl Registration {
    /// Also creates the endpoint's socket. It has no path: only the manager can connect, through
    /// its descriptor.
    fn new(options: &Options, name: &str, offer: &Offer) -> Result<(Self, UnixListener)> {
        let labels = NetworkServiceLabels {
            labels: offer.labels(),
        };
        let path = agent::directory(options)?.join(crate::new_id());
        let listener = UnixListener::bind(&path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        let socket = rustix::fs::open(&path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        fs::remove_file(path)?;
        let endpoint = NetworkServiceEndpoint {
            name: name.into(),
            network_service_names: vec![offer.service.clone()],
            network_service_labels: [(offer.service.clone(), labels)].into(),
            url: inode::url(&socket)?,
            ..Default::default()
        };
        Ok((
            Self {
                options: options.clone(),
                definition: offer.definition(),
                endpoint,
                socket,
            },
            listener,
        ))
    }

    /// Registers the service first, so that the endpoint is never reachable without its hops.
    async fn register(&self) -> Result<Dialled> {
        let manager = manager::dial(&self.options).await?;
        if let Some(definition) = self.definition.clone() {
            call(NetworkServiceRegistryClient::new(manager.channel.clone()).register(definition))
                .await?;
        }
        inode::send(&manager.peer.descriptors, &self.socket)?;
        let mut registry = NetworkServiceEndpointRegistryClient::new(manager.channel.clone());
        call(registry.register(self.endpoint.clone())).await?;
        Ok(manager)
    }

    /// Registers again before the registration expires, and as soon as the manager has lost it.
    async fn keep(&self) -> ! {
        let mut logged = None;
        loop {
            let error = self
                .refresh()
                .await
                .err()
                .map(|error| crate::error_text(&error));
            if let Some(text) = error.as_ref().filter(|_| error != logged) {
                tracing::warn!("the offer is not registered, retrying: {text}");
            }
            logged = error;
            sleep(RETRY).await;
        }
    }

    async fn refresh(&self) -> Result<()> {
        let manager = self.register().await?;
        let mut events = manager::find(&manager, &self.endpoint.name, true).await?;
        let lost =
            async { while matches!(events.message().await, Ok(Some(event)) if !event.deleted) {} };
        let _due = timeout(REFRESH, lost).await;
        Ok(())
    }

    async fn unregister(&self) {
        let unregister = async {
            let manager = manager::dial(&self.options).await?;
            call(
                NetworkServiceEndpointRegistryClient::new(manager.channel)
                    .unregister(self.endpoint.clone()),
            )
            .await
        };
        let _expires_otherwise = timeout(CLOSE_TIMEOUT, unregister).await;
    }
}
