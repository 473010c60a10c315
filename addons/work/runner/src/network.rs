//! The network namespace of a pod. A bind mount keeps it alive.

use std::fs::{self, File};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use nsm_helper::{Plan, Route};
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use rustix::thread::UnshareFlags;
use tokio::task::spawn_blocking;
use work_model::Pod;
use work_runtime::{Link, Redirect};

use crate::name::Name;

pub(crate) const NAMESPACE: &str = "net";

pub(crate) async fn connect(name: &Name, link: Link) -> Result<OwnedFd> {
    let addresses = link.addresses.iter().map(|text| Ok(text.parse::<IpAddr>()?.into()));
    let routes = link.routes.iter().map(|text| Ok(Route { prefix: text.parse()?, via: None }));
    let plan = Plan {
        name: "mesh0".into(),
        mtu: link.mtu.try_into()?,
        addresses: addresses.collect::<Result<_>>()?,
        routes: routes.collect::<Result<_>>()?,
        ..Plan::default()
    };
    fs::create_dir_all(name.path(""))?;
    let path = name.path(NAMESPACE);
    // The kernel blocks while it moves a device, and fences must be extended meanwhile.
    spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            if !File::open(&path).is_ok_and(|file| nsm_helper::inside(&file, || Ok(())).is_ok()) {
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

pub(crate) fn remove(name: &Name) {
    let _not_mounted = unmount(name.path(NAMESPACE), UnmountFlags::DETACH);
}

pub(crate) async fn redirect(name: &Name, ports: &[Redirect]) -> Result<()> {
    let rule = |(from, to): &Redirect| {
        let protocol = if from.is_udp { "udp" } else { "tcp" };
        format!("fib daddr type local {protocol} dport {} dnat to :{to}\n", from.number)
    };
    let rules: String = ports.iter().filter(|(from, to)| from.number != *to).map(rule).collect();
    let file = name.path("nft");
    if rules.is_empty() && !file.exists() {
        return Ok(());
    }
    // The name of a service may resolve to the pod's own address.
    let chains = ["prerouting", "output"]
        .map(|hook| format!("chain {hook} {{ type nat hook {hook} priority -100\n{rules}}}\n"));
    fs::write(&file, format!("flush ruleset\ntable inet work {{\n{}}}\n", chains.concat()))?;
    let namespace = File::open(name.path(NAMESPACE))?;
    let nft = move || Ok(Command::new("nft").arg("--file").arg(file).output()?);
    let output = spawn_blocking(move || nsm_helper::inside(&namespace, nft)).await??;
    ensure!(output.status.success(), "cannot redirect ports: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// The files that make mesh names resolve.
pub(crate) fn resolver(pod: &Pod) -> [(&'static str, String); 2] {
    let servers: String = pod.dns.iter().map(|server| format!("nameserver {server}\n")).collect();
    [
        ("/etc/resolv.conf", format!("{servers}search {}\n", pod.domain)),
        ("/etc/hosts", format!("127.0.0.1 localhost {}\n::1 localhost\n", pod.name)),
    ]
}
