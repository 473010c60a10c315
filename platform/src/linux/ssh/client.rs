//! Makes ssh ask the node before a login, with two files of our own for each network.
//!
//! SSH libraries also read the system's configuration, but understand only a part of it. Some fail
//! at any `Match`, and others ignore its conditions. So the file that they find has only an
//! `Include` in single quotes, which OpenSSH removes and they do not.
//!
//! Must never: replace or remove a file without our mark.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::durable;
use crate::host::Zone;
use crate::linux::resolver;
use crate::linux::systemd::{Systemd, check_binary};
use crate::paths::Paths;
use crate::process::effective_uid;
use crate::ssh::client_configuration;

const FOLDER: &str = "/etc/ssh/ssh_config.d";
/// The first line of both files. `xtask/packaging/deb/prerm` also looks for it.
const MARK: &str =
    "# Written by Hopmesh, while the access policy grants this machine an SSH login.";

/// The configuration that one network needs. It comes from a node, which root does not trust, so it
/// contains only names.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::linux) struct ClientPlan {
    network: Zone,
    /// The parent domain of the network's names. `None`: it needs no configuration.
    suffix: Option<Zone>,
}

/// Configures ssh for a network whose names are below `suffix`. `None` removes the configuration.
/// Does nothing unless the service is installed.
///
/// # Errors
/// If the files cannot be changed.
pub async fn configure_client(network: &str, suffix: Option<Zone>) -> Result<()> {
    let network = Zone::new(network).context("the network's name is invalid")?;
    let plan = ClientPlan { network, suffix };
    if !Systemd::at(Path::new("/")).has_unit() || plan.changes()?.is_empty() {
        return Ok(());
    }
    if effective_uid() == 0 {
        return plan.apply();
    }
    resolver::ask_for_ssh(plan).await
}

/// The files of all networks.
pub(in crate::linux) fn client_files() -> Vec<PathBuf> {
    let entries = fs::read_dir(FOLDER).into_iter().flatten().flatten();
    let is_ours = |path: &PathBuf| fs::read_to_string(path).is_ok_and(|it| it.starts_with(MARK));
    entries.map(|entry| entry.path()).filter(is_ours).collect()
}

impl ClientPlan {
    /// Writes or removes the files. Needs root.
    pub(in crate::linux) fn apply(&self) -> Result<()> {
        if self.suffix.is_some() {
            // Every user's ssh runs this program.
            check_binary(&command()?)?;
            // Only root creates such a directory, which limits the number of files.
            let paths = Paths::new(Some(&self.network.to_string()), None);
            ensure!(paths.state_dir.exists(), "there is no such network");
        }

        for (path, text) in self.changes()? {
            let changed = match text {
                Some(text) => durable::install(&path, &text),
                None => fs::remove_file(&path),
            };
            changed.with_context(|| format!("cannot change {}", path.display()))?;
        }
        Ok(())
    }

    /// The files that differ from the plan, each with its new text.
    fn changes(&self) -> Result<Vec<(PathBuf, Option<String>)>> {
        let path = |extension| format!("{FOLDER}/hopmesh-{}.{extension}", self.network);
        let (rules_file, main_file) = (path("rules"), path("conf"));

        let (rules, include) = match &self.suffix {
            Some(suffix) => (
                Some(client_configuration(&command()?, suffix)?),
                Some(format!("Include '{rules_file}'\n")),
            ),
            None => (None, None),
        };
        let file = |path: String, text: Option<String>| {
            (path.into(), text.map(|text| format!("{MARK}\n{text}")))
        };

        let mut files = vec![file(rules_file, rules), file(main_file, include)];
        files.retain(|(path, wanted)| match fs::read_to_string(path) {
            Ok(text) => text.starts_with(MARK) && Some(&text) != wanted.as_ref(),
            Err(error) => error.kind() == ErrorKind::NotFound && wanted.is_some(),
        });
        Ok(files)
    }
}

/// `hopmesh`, which is beside the daemon.
fn command() -> Result<PathBuf> {
    Ok(env::current_exe()?.with_file_name("hopmesh"))
}
