//! The options of `hopmesh work backup` and `restore`.

use std::path::PathBuf;

use anyhow::{Context, Result};

use super::quantity;
use crate::backups::commands::{self, Action, Terms};
use crate::commands::Task;

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("action").conflicts_with_all(
    ["to", "schedule", "keep", "off", "password_file"]
))]
pub(super) struct Backup {
    /// A volume, a workload or a project
    name: String,
    /// The machine that stores the copies
    #[arg(long, value_name = "MACHINE")]
    to: Option<String>,
    /// The times of the copies, as in crontab [default: 0 3 * * *]
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// How long a copy is kept, such as 36h or 90d [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = quantity::seconds)]
    keep: Option<u64>,
    /// Make no new copies, and keep the existing ones
    #[arg(long, conflicts_with = "schedule")]
    off: bool,
    /// Use the password in this file, which finds the copies of an earlier backup
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Make a copy now
    #[arg(long, group = "action")]
    now: bool,
    /// Print the password of the copies
    #[arg(long, group = "action")]
    show_password: bool,
    /// Delete the backup, its password, and the copies on its machine
    #[arg(long, group = "action")]
    delete: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Restore {
    /// A volume, a workload or a project
    name: String,
    /// The machine that gets the data [default: one that can run its workloads]
    #[arg(long, value_name = "MACHINE")]
    to: Option<String>,
    /// Use the last copy until this time, such as 2027-03-01T12:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = quantity::unix_time)]
    at: Option<u64>,
    /// Overwrite the data that a running machine has
    #[arg(long)]
    replace: bool,
}

impl Backup {
    pub(super) fn task(self) -> Result<Task> {
        let has_terms = self.to.is_some()
            || self.schedule.is_some()
            || self.keep.is_some()
            || self.off
            || self.password_file.is_some();
        let action = if has_terms {
            Action::Set(Terms {
                machine: self.to,
                cron: self.schedule,
                time_zone: time_zone(),
                is_off: self.off,
                keep_s: self.keep,
                password: self.password_file.map(read_password).transpose()?,
            })
        } else if self.now {
            Action::CopyNow
        } else if self.show_password {
            Action::ShowPassword
        } else if self.delete {
            Action::Delete
        } else {
            Action::Show
        };
        Ok(Task::Backup(self.name, action))
    }
}

impl Restore {
    pub(super) fn task(self) -> Task {
        Task::Restore(commands::Restore {
            name: self.name,
            to: self.to,
            until_unix: self.at,
            may_replace: self.replace,
        })
    }
}

fn read_password(path: PathBuf) -> Result<String> {
    let text = std::fs::read_to_string(&path);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim().into())
}

/// The IANA name of this machine's time zone (localtime(5)).
fn time_zone() -> Option<String> {
    let target = std::fs::read_link("/etc/localtime").ok()?;
    let (_, name) = target.to_str()?.split_once("zoneinfo/")?;
    jiff::tz::TimeZone::get(name).is_ok().then(|| name.into())
}
