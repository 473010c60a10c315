//! The options of `hopmesh work offer`.

use work_model::Internet;

use super::quantity;
use crate::terms::Terms;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Memory for all replicas together, such as 4G
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes, required_unless_present = "withdraw")]
    memory: Option<u64>,
    /// Cores for all replicas together, such as 1.5
    #[arg(long, value_parser = quantity::millicpus, required_unless_present = "withdraw")]
    cpus: Option<u32>,
    /// Disk space for all replicas together: volumes, temporary files and pulled images [default:
    /// as in the last offer, or 10G]
    #[arg(long, value_name = "SIZE", value_parser = quantity::bytes)]
    disk: Option<u64>,
    /// Take that space at once, as a file system that replicas cannot exceed. Later offers keep it
    #[arg(long)]
    reserve_disk: bool,
    /// Undo --reserve-disk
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
    /// End the offer, and stop the replicas on this machine
    #[arg(long, conflicts_with_all = [
        "memory", "cpus", "disk", "reserve_disk", "no_reserve_disk", "label", "no_internet", "internet",
    ])]
    withdraw: bool,
}

impl Arguments {
    /// Returns `None` for `--withdraw`.
    pub(super) fn terms(self) -> Option<Terms> {
        let internet = |is_open| {
            if is_open {
                Internet::Direct
            } else {
                Internet::Denied
            }
        };
        Some(Terms {
            memory_bytes: self.memory?,
            millicpus: self.cpus?,
            labels: self.label.into_iter().collect(),
            disk_bytes: self.disk,
            is_disk_reserved: switch(self.reserve_disk, self.no_reserve_disk),
            internet: switch(self.internet, self.no_internet).map(internet),
        })
    }
}

/// The value of two opposite options, if one is given.
fn switch(on: bool, off: bool) -> Option<bool> {
    (on || off).then_some(on)
}
