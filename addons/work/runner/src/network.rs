//! The network namespace of a pod. A bind mount keeps it alive.

use std::fs::{self, File};
use std::net::{IpAddr, SocketAddrV4, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use nsm_helper::Plan;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use rustix::thread::UnshareFlags;
use tokio::task::spawn_blocking;
use work_model::{CLUSTER_RANGE, PortRange};
use work_runtime::limits::TARGETS_MAX;
use work_runtime::{API_ADDRESS, Isolation, Link, Redirect, Route};

use crate::name::Name;

pub(crate) const NAMESPACE: &str = "net";
const ADDRESSES: &str = "addresses";

pub(crate) async fn connect(name: &Name, link: Link) -> Result<OwnedFd> {
    let addresses = link
        .addresses
        .iter()
        .map(|text| Ok(text.parse::<IpAddr>()?.into()));
    let routes = link.routes.iter().map(|text| {
        Ok(nsm_helper::Route {
            prefix: text.parse()?,
            via: None,
        })
    });
    let plan = Plan {
        name: "mesh0".into(),
        mtu: link.mtu.try_into()?,
        addresses: addresses.collect::<Result<_>>()?,
        routes: routes.collect::<Result<_>>()?,
        ..Plan::default()
    };
    fs::create_dir_all(name.path(""))?;
    name.write(ADDRESSES, link.addresses.join("\n"))?;
    let path = name.path(NAMESPACE);
    // The kernel blocks while it moves a device, and fences must be extended meanwhile.
    spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(async {
                if !File::open(&path).is_ok_and(|file| nsm_helper::inside(&file, || Ok(())).is_ok())
                {
                    let created = std::thread::scope(|scope| scope.spawn(|| create(&path)).join());
                    created
                        .map_err(|_| anyhow!("the runner has failed"))?
                        .context("cannot create a network namespace")?;
                }
                nsm_helper::replace(File::open(path)?, &plan).await
            })
    })
    .await?
}

/// Moves this thread into the new namespace.
fn create(path: &Path) -> Result<()> {
    #[expect(deprecated, reason = "it is unsound only for the table of descriptors")]
    rustix::thread::unshare(UnshareFlags::NEWNET)?;
    if let Err(error) = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0") {
        tracing::warn!(%error, "replicas cannot use ports below 1024; make /proc/sys/net writable");
    }
    File::create(path)?;
    Ok(mount_bind("/proc/thread-self/ns/net", path)?)
}

pub(crate) fn listen(name: &Name) -> Result<OwnedFd> {
    let bind = || Ok(TcpListener::bind(API_ADDRESS)?.into());
    nsm_helper::inside(&File::open(name.path(NAMESPACE))?, bind)
        .with_context(|| format!("the Kubernetes API needs {API_ADDRESS} in the replica"))
}

pub(crate) fn remove(name: &Name) {
    let _not_mounted = unmount(name.path(NAMESPACE), UnmountFlags::DETACH);
}

/// The addresses of the last [`connect`].
pub(crate) fn addresses(name: &Name) -> Vec<IpAddr> {
    fs::read_to_string(name.path(ADDRESSES))
        .unwrap_or_default()
        .lines()
        .flat_map(str::parse)
        .collect()
}

pub(crate) async fn redirect(name: &Name, ports: &[Redirect]) -> Result<()> {
    let rule = |(from, to): &Redirect| {
        format!(
            "fib daddr type local {} dnat to :{to}\n",
            destination(*from)
        )
    };
    let rules: String = ports
        .iter()
        .filter(|(from, to)| from.number != *to)
        .map(rule)
        .collect();
    // The name of a service may resolve to the pod's own address. Probes, which have a mark, name
    // the real port.
    let exempt = "meta mark 1 accept\nip daddr 127.0.0.0/8 accept\nip6 daddr ::1 accept\n";
    let chains = format!(
        "chain prerouting {{ type nat hook prerouting priority -100\n{rules}}}
        chain output {{ type nat hook output priority -100\n{exempt}{rules}}}\n"
    );
    if rules.is_empty() && !name.path("nft").exists() {
        return Ok(());
    }
    replace_table(name, "nft", "inet work", &chains)
        .await
        .context("cannot redirect ports")
}

pub(crate) async fn route(name: &Name, routes: &[Route]) -> Result<()> {
    let count: usize = routes.iter().map(|route| route.targets.len().max(1)).sum();
    ensure!(
        count <= TARGETS_MAX,
        "the services of a replica may have {TARGETS_MAX} targets"
    );
    if routes.is_empty() && !name.path("services.nft").exists() {
        return Ok(());
    }
    let mut zones = String::new();
    let mut translations = String::new();
    for route in routes.iter().filter(|route| !route.targets.is_empty()) {
        let port = route.port.map(destination).unwrap_or_default();
        let packets = format!("ip daddr {} {port}", route.address);
        let map = random_target(route);
        translations += &format!("{packets} {map}\n");
        // The kernel would send a busy UDP flow to a stopped replica forever. In another zone, it
        // is a new flow.
        if route.port.is_none_or(|port| port.is_udp) {
            let hash = ring::digest::digest(&ring::digest::SHA256, map.as_bytes());
            let zone = u16::from_be_bytes([hash.as_ref()[0], hash.as_ref()[1]]);
            zones += &format!("{packets} ip protocol udp ct original zone set {zone}\n");
        }
    }
    let (prefix, length) = CLUSTER_RANGE;
    let chains = format!(
        "chain zones {{ type filter hook output priority -300\n{zones}}}
        chain translations {{ type nat hook output priority -100\n{translations}}}
        chain untranslated {{ type filter hook output priority 0
            ip daddr {prefix}/{length} ip protocol tcp reject with tcp reset
            ip daddr {prefix}/{length} reject
        }}\n"
    );
    replace_table(name, "services.nft", "ip services", &chains)
        .await
        .context("cannot route cluster addresses")
}

/// The statement that sends a connection to one of the targets of a route.
fn random_target(route: &Route) -> String {
    let entry = |(target, index): (&SocketAddrV4, u32)| match route.port {
        Some(_) => format!("{index} : {} . {}", target.ip(), target.port()),
        None => format!("{index} : {}", target.ip()),
    };
    let map = Vec::from_iter(route.targets.iter().zip(0..).map(entry)).join(", ");
    let count = route.targets.len();
    let parts = route.port.map_or("", |_| "ip addr . port");
    format!("dnat {parts} to numgen random mod {count} map {{ {map} }}")
}

pub(crate) async fn isolate(name: &Name, isolation: Option<&Isolation>) -> Result<()> {
    if isolation.is_none() && !name.path("policy.nft").exists() {
        return Ok(());
    }
    let chain = isolation.map_or_else(String::new, |Isolation { ports, clients }| {
        let source =
            |ip: &IpAddr| format!("{} saddr {ip}", if ip.is_ipv4() { "ip" } else { "ip6" });
        let open = ports
            .iter()
            .cloned()
            .map(destination)
            .chain(clients.iter().map(source));
        let rules: String = open.map(|packets| packets + " accept\n").collect();
        format!(
            "chain input {{ type filter hook input priority 0
                ct state established,related accept
                {rules}iifname mesh0 meta l4proto {{ tcp, udp, sctp }} drop
            }}\n"
        )
    });
    replace_table(name, "policy.nft", "inet policies", &chain)
        .await
        .context("cannot close ports")
}

fn destination(ports: impl Into<PortRange>) -> String {
    let ports = ports.into();
    let protocol = if ports.is_udp { "udp" } else { "tcp" };
    format!("{protocol} dport {ports}")
}

/// Replaces a table of nftables in one transaction. Open connections keep their translation.
async fn replace_table(name: &Name, file: &str, table: &str, chains: &str) -> Result<()> {
    let file = name.path(file);
    let namespace = File::open(name.path(NAMESPACE))?;
    // The kernel stops translating open connections when the last rule that needs their state is
    // gone.
    let tracking = "chain tracking { ct state new; }";
    fs::write(
        &file,
        format!("table {table}\ndelete table {table}\ntable {table} {{\n{chains}{tracking}\n}}\n"),
    )?;
    let nft = move || Ok(Command::new("nft").arg("--file").arg(file).output()?);
    let output = spawn_blocking(move || nsm_helper::inside(&namespace, nft)).await??;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
