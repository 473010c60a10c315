//! The descriptions of permanent wires and offers. `hopmesh wire` writes them, and the manager
//! reports those that are down.
//!
//! Each has a unit of systemd, whose file contains the description in a line that systemd ignores.

use std::fs;
use std::path::{Path, PathBuf};

use sdk::Options;
use serde::{Deserialize, Serialize};

/// The directory of the units.
pub const UNITS: &str = "/etc/systemd/system";
/// The start of the line with the description.
pub const KEY: &str = "X-Hopmesh=";
/// The start of each unit's name. The scripts of the package know it too.
const PREFIX: &str = "hopmesh-wire@";

/// A permanent wire or offer. Its agent runs as root.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Permanent {
    /// The ID of its wire, or the name of its endpoint.
    pub id: String,
    /// The name of its network.
    pub network: String,
    /// The name of its service.
    pub service: String,
    /// Absent for an offer. The package's `postinst` reads it too.
    pub interface: Option<String>,
    /// The arguments of the command that has created it.
    pub arguments: Vec<String>,
}

impl Permanent {
    /// The permanent wires and offers of the network, by their ID.
    #[must_use]
    pub fn all(options: &Options) -> Vec<Self> {
        if options.state_dir.is_some() {
            return vec![];
        }
        let mut all =
            Vec::from_iter(Self::of_machine().filter(|one| one.network == options.network));
        all.sort_by(|one, other| one.id.cmp(&other.id));
        all
    }

    /// The permanent wires and offers of all networks.
    pub fn of_machine() -> impl Iterator<Item = Self> {
        let files = fs::read_dir(UNITS).into_iter().flatten().flatten();
        let ours = files.filter(|file| file.file_name().to_string_lossy().starts_with(PREFIX));
        ours.filter_map(|file| Self::parse(&fs::read_to_string(file.path()).ok()?))
    }

    /// Reads the description in the file of a unit.
    #[must_use]
    pub fn parse(unit_file: &str) -> Option<Self> {
        serde_json::from_str(unit_file.lines().find_map(|line| line.strip_prefix(KEY))?).ok()
    }

    /// The name of its unit.
    #[must_use]
    pub fn unit(&self) -> String {
        format!("{PREFIX}{}-{}.service", self.network, self.id)
    }

    /// The file of its unit.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        Path::new(UNITS).join(self.unit())
    }

    /// The arguments that describe the wire or offer. Those of version 0.3 imply `--host`.
    #[must_use]
    pub fn command(&self) -> Vec<&str> {
        let arguments = self.arguments.iter().map(String::as_str);
        arguments
            .filter(|argument| !["--permanent", "--json", "--wide", "--host"].contains(argument))
            .collect()
    }
}
