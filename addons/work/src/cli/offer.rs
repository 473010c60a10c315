//! The options of `hopmesh work offer`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use sdk::Options;
use work_model::{Internet, Share};
use work_runtime::Runner;

use super::{call, quantity};
use crate::commands::{Report, Request};
use crate::terms::Terms;

#[derive(Debug, clap::Args)]
#[command(arg_required_else_help = true)]
pub(super) struct Arguments {
    /// Memory for all replicas together, such as 4G
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes)]
    memory: Option<u64>,
    /// Cores for all replicas together, such as 1.5
    #[arg(long, value_parser = quantity::millicpus)]
    cpus: Option<u32>,
    /// Disk space for all replicas together: volumes, temporary files and pulled images [default:
    /// as in the last offer, or 10G, or half of the free space if that is less]
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes)]
    disk: Option<u64>,
    /// Fail if that space cannot be reserved. By default, it is reserved wherever the system allows
    #[arg(long)]
    reserve_disk: bool,
    /// Reserve no space, and only measure its use, also under later offers
    #[arg(long, conflicts_with = "reserve_disk")]
    no_reserve_disk: bool,
    /// A label that workloads can require
    #[arg(long, value_name = "KEY=VALUE", value_parser = quantity::pair)]
    label: Vec<(String, String)>,
    /// Keep the replicas from the internet, also under later offers
    #[arg(long)]
    no_internet: bool,
    /// Undo --no-internet
    #[arg(long, conflicts_with = "no_internet")]
    internet: bool,
    /// Let replicas mount this folder and all below it; with :ro, only for reading. Needs root
    #[arg(long, value_name = "PATH[:ro]", value_parser = folder)]
    folder: Vec<Share>,
    /// Let replicas use this device, such as /dev/dri. Needs root
    #[arg(long, value_name = "PATH", value_parser = device)]
    device: Vec<Share>,
    /// Let replicas use the network of this machine. Needs root
    #[arg(long)]
    host_network: bool,
    /// Open a port of a service to the LAN in which this machine is now. Needs root
    #[arg(long, value_name = "SERVICE:PORT[/udp]", value_parser = lan_port)]
    lan_port: Vec<Share>,
    /// Withdraw the given --folder, --device, --host-network or --lan-port, and stop its users
    #[arg(long)]
    remove: bool,
    /// Store encrypted backups of other machines, up to this size
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes)]
    backups: Option<u64>,
    /// Take no further backups
    #[arg(long, conflicts_with = "backups")]
    no_backups: bool,
    /// Stop the replicas on this machine, and accept no more. Backups continue
    #[arg(long, conflicts_with_all = [
        "memory", "cpus", "disk", "reserve_disk", "no_reserve_disk", "label", "no_internet", "internet",
        "folder", "device", "host_network", "lan_port", "remove", "backups", "no_backups",
    ])]
    withdraw: bool,
}

impl Arguments {
    pub(super) async fn run(self, options: &Options) -> Result<Report> {
        if self.withdraw {
            return call(options, Request::Offer(None)).await;
        }
        let terms = self.terms();
        let shares = self.shares();
        ensure!(
            !self.remove || !shares.is_empty(),
            "--remove needs --folder, --device, --host-network or --lan-port"
        );

        // A machine can store backups without running replicas.
        if self.backups.is_some() || self.no_backups {
            let report = call(options, Request::OfferBackups(self.backups)).await?;
            if terms == Terms::default() && shares.is_empty() {
                return Ok(report);
            }
        }
        let offer = call(options, Request::Offer(Some(terms)));
        if shares.is_empty() {
            return offer.await;
        }

        // The runner takes these only from root, so the agent cannot pass them on.
        let runner = Runner {
            network: options.network.clone(),
        };
        let before = self.change_shares(&runner, shares).await?;
        let report = offer.await;
        if report.is_err() && !self.remove {
            runner
                .call::<()>(work_runtime::Request::SetShares(before))
                .await?;
        }
        report
    }

    /// Returns the earlier shares.
    async fn change_shares(
        &self,
        runner: &Runner,
        named: BTreeSet<Share>,
    ) -> Result<BTreeSet<Share>> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "only root may offer parts of the machine: use sudo"
        );
        let before: BTreeSet<Share> = runner.call(work_runtime::Request::Shares).await?;
        let mut after = before.clone();
        for share in named {
            let count = after.len();
            after.retain(|other| !is_same_part(other, &share));
            ensure!(
                !self.remove || after.len() < count,
                "this machine does not offer {share}: `hopmesh work list` shows its offer"
            );
            after.extend((!self.remove).then_some(share));
        }
        runner
            .call::<()>(work_runtime::Request::SetShares(after))
            .await?;
        Ok(before)
    }

    fn terms(&self) -> Terms {
        let internet = |is_open| {
            if is_open {
                Internet::Direct
            } else {
                Internet::Denied
            }
        };
        Terms {
            memory_bytes: self.memory,
            millicpus: self.cpus,
            labels: self.label.iter().cloned().collect(),
            disk_bytes: self.disk,
            is_disk_reserved: switch(self.reserve_disk, self.no_reserve_disk),
            internet: switch(self.internet, self.no_internet).map(internet),
        }
    }

    fn shares(&self) -> BTreeSet<Share> {
        let listed = [&self.folder, &self.device, &self.lan_port]
            .into_iter()
            .flatten();
        let network = self.host_network.then_some(Share::HostNetwork);
        listed.cloned().chain(network).collect()
    }
}

/// The value of two opposite options, if one is given.
fn switch(on: bool, off: bool) -> Option<bool> {
    (on || off).then_some(on)
}

/// Whether one offer replaces the other: they have the same path, or the same port.
fn is_same_part(a: &Share, b: &Share) -> bool {
    let port = |share: &Share| match *share {
        Share::LanPort { number, is_udp, .. } => Some((number, is_udp)),
        Share::Folder(_) | Share::ReadOnlyFolder(_) | Share::Device(_) | Share::HostNetwork => None,
    };
    (a.path(), port(a)) == (b.path(), port(b))
}

fn folder(text: &str) -> Result<Share> {
    match text.strip_suffix(":ro") {
        Some(path) => absolute(path).map(Share::ReadOnlyFolder),
        None => absolute(text).map(Share::Folder),
    }
}

fn device(text: &str) -> Result<Share> {
    absolute(text).map(Share::Device)
}

/// The path without `.` and without a final slash.
fn absolute(text: &str) -> Result<String> {
    let path = PathBuf::from_iter(std::path::absolute(text)?.components());
    Ok(path.to_str().context("the path is not UTF-8")?.into())
}

fn lan_port(text: &str) -> Result<Share> {
    let advice = "write it as SERVICE:PORT, such as jellyfin--media:8096 or dns:53/udp";
    let (service, port) = text.split_once(':').context(advice)?;
    let udp = port.strip_suffix("/udp");
    let number = udp
        .or(port.strip_suffix("/tcp"))
        .unwrap_or(port)
        .parse()
        .ok();
    // `up` prints the name with its domain.
    let service = service.split('.').next().unwrap_or(service);
    Ok(Share::LanPort {
        service: work_runtime::check::label(service)?.into(),
        number: number.filter(|number| *number > 0).context(advice)?,
        is_udp: udp.is_some(),
    })
}
