//! Files in `/etc/resolver`, each of which sends the queries for one zone to our DNS server
//! (resolver(5)). macOS notices changes of that directory by itself.
//!
//! A file names its zone in a `domain` line, so its name is free: `hopmesh.home.internal.0`. Our
//! files therefore never take the place of another network's, or of a file that a person has named
//! after the zone.
//!
//! **Must never** change or remove a file that does not start with our mark.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind::NotFound;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, bail, ensure};

use crate::durable;
use crate::host::{Journal, JournalFile, ResolverPlan, ResolverSettings};

/// The first line of our files.
const MARK: &str = "# Written by Hopmesh, which removes this file when the node stops.\n";
/// macOS ignores further servers in a file.
const SERVERS_MAX: usize = 3;
/// The port of DNS.
const PORT: u16 = 53;
/// Contains the names of our files.
const JOURNAL: JournalFile = JournalFile {
    name: "resolver-files",
    subject: "of the resolver",
    remedy: "remove the files /etc/resolver/hopmesh.*",
};

/// The files of one node.
pub(super) struct ResolverFiles {
    directory: PathBuf,
}

impl ResolverFiles {
    pub(super) fn at(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
        }
    }

    /// Writes the files of a plan, and removes those of the earlier one.
    pub(super) fn write(&self, plan: &ResolverPlan, journal: &dyn Journal) -> Result<()> {
        let wanted = files(plan);
        let earlier: BTreeSet<String> = JOURNAL.read(journal)?.unwrap_or_default();
        let both: BTreeSet<String> = earlier.iter().chain(wanted.keys()).cloned().collect();
        if both != earlier {
            JOURNAL.write(journal, &both)?;
        }
        for (name, text) in &wanted {
            self.write_one(name, text)?;
        }
        for name in earlier.iter().filter(|name| !wanted.contains_key(*name)) {
            self.remove_one(name)?;
        }
        ensure!(
            !plan.is_everything,
            "macOS sends us only the queries for single domains, and not those for all other \
             names: name the domains with `hopmesh dns`, or use the proxy of --userspace"
        );
        Ok(())
    }

    /// Removes the files in the journal. Returns whether it had any.
    pub(super) fn remove(&self, journal: &dyn Journal) -> Result<bool> {
        let Some(names) = JOURNAL.read::<BTreeSet<String>>(journal)? else {
            return Ok(false);
        };
        for name in &names {
            self.remove_one(name)?;
        }
        JOURNAL.clear(journal)?;
        Ok(true)
    }

    /// Whether all files of a plan are in place.
    pub(super) fn are_written(&self, plan: &ResolverPlan) -> bool {
        files(plan).iter().all(|(name, text)| {
            fs::read(self.directory.join(name)).is_ok_and(|it| it == text.as_bytes())
        })
    }

    fn write_one(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        let shown = path.display();
        match fs::read(&path) {
            Ok(found) if found == text.as_bytes() => return Ok(()),
            Ok(found) if !found.starts_with(MARK.as_bytes()) => {
                bail!("{shown} is not ours: move it away")
            }
            Err(error) if error.kind() != NotFound => bail!("cannot read {shown}: {error}"),
            Ok(_) | Err(_) => {}
        }
        durable::install(&path, text).map_err(|error| anyhow!("cannot write {shown}: {error}"))
    }

    fn remove_one(&self, name: &str) -> Result<()> {
        let path = self.directory.join(name);
        // macOS would also read the temporary file of a killed node.
        durable::remove_leftovers(&path);
        let removed = match fs::read(&path) {
            Ok(found) if found.starts_with(MARK.as_bytes()) => {
                fs::remove_file(&path).and_then(|()| durable::sync_directory(&self.directory))
            }
            Err(error) if error.kind() != NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        };
        removed.map_err(|error| anyhow!("cannot remove {}: {error}", path.display()))
    }
}

/// The names and texts of the files for a plan. Its first zone is that of the network.
fn files(plan: &ResolverPlan) -> BTreeMap<String, String> {
    let Some(network) = plan.zones.first() else {
        return BTreeMap::new();
    };

    let servers: String = plan
        .servers
        .iter()
        .take(SERVERS_MAX)
        .map(|server| format!("nameserver {server}\n"))
        .collect();
    let zones = plan
        .zones
        .iter()
        .map(|zone| format!("{MARK}domain {zone}\n{servers}"));
    // macOS adds the domains of such a file to the machine's search list.
    let search = plan
        .search
        .iter()
        .map(|domain| format!("{MARK}search {domain}\n"));

    zones
        .chain(search)
        .enumerate()
        .map(|(number, text)| (format!("hopmesh.{network}.{number}"), text))
        .collect()
}

/// Parses resolv.conf. `index_of` finds the interface of a link-local server.
pub(super) fn parse_settings(
    text: &str,
    index_of: impl Fn(&str) -> Option<u32>,
) -> ResolverSettings {
    let server = |word: &str| match word.split_once('%') {
        Some((ip, interface)) => {
            Some(SocketAddrV6::new(ip.parse().ok()?, PORT, 0, index_of(interface)?).into())
        }
        None => Some(SocketAddr::new(word.parse::<IpAddr>().ok()?, PORT)),
    };
    let mut settings = ResolverSettings::default();
    for mut words in text.lines().map(str::split_whitespace) {
        match words.next() {
            Some("nameserver") => settings.servers.extend(words.next().and_then(server)),
            Some("search" | "domain") => {
                settings.search = words
                    .map(|domain| domain.trim_end_matches('.').to_ascii_lowercase())
                    .collect();
            }
            Some(_) | None => {}
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::host::{PlainJournal, Zone};

    fn machine() -> (TempDir, ResolverFiles, PlainJournal) {
        let root = tempfile::tempdir().unwrap();
        let files = ResolverFiles::at(&root.path().join("resolver"));
        let journal = PlainJournal::open(&root.path().join("state")).unwrap();
        (root, files, journal)
    }

    fn plan(zones: &[&str]) -> ResolverPlan {
        ResolverPlan {
            interface: "utun4".to_owned(),
            index: 4,
            servers: vec!["10.7.0.1".parse().unwrap()],
            zones: zones.iter().map(|zone| Zone::new(zone).unwrap()).collect(),
            is_everything: false,
            yields_to_tls: false,
            search: Zone::new(&format!("short-names.{}", zones[0])),
        }
    }

    /// The sorted texts of all files, without our mark.
    fn texts(files: &ResolverFiles) -> Vec<String> {
        let entries = fs::read_dir(&files.directory).unwrap();
        let mut texts: Vec<_> = entries
            .map(|file| {
                fs::read_to_string(file.unwrap().path())
                    .unwrap()
                    .replace(MARK, "")
            })
            .collect();
        texts.sort();
        texts
    }

    #[test]
    fn the_files_follow_the_plan_and_the_next_run_removes_them() {
        let (_root, files, journal) = machine();
        files
            .write(&plan(&["home.internal", "corp.example"]), &journal)
            .unwrap();
        assert_eq!(texts(&files).len(), 3);
        let smaller = plan(&["home.internal"]);
        files.write(&smaller, &journal).unwrap();
        assert_eq!(
            texts(&files),
            [
                "domain home.internal\nnameserver 10.7.0.1\n",
                "search short-names.home.internal\n"
            ]
        );
        assert!(files.are_written(&smaller));
        assert!(
            ResolverFiles::at(&files.directory)
                .remove(&journal)
                .unwrap()
        );
        assert!(texts(&files).is_empty() && !files.are_written(&smaller));
        assert!(!files.remove(&journal).unwrap());
    }

    #[test]
    fn the_files_of_people_and_of_other_networks_are_kept() {
        let (root, files, journal) = machine();
        let other = PlainJournal::open(&root.path().join("other")).unwrap();
        let lab = plan(&["lab.internal", "corp.example"]);
        files.write(&lab, &other).unwrap();
        let home = plan(&["home.internal", "corp.example"]);
        files.write(&home, &journal).unwrap();
        let edited = files.directory.join("hopmesh.home.internal.0");
        fs::write(&edited, "precious").unwrap();
        assert!(
            files
                .write(&home, &journal)
                .unwrap_err()
                .to_string()
                .ends_with("is not ours: move it away")
        );
        files.remove(&journal).unwrap();
        assert_eq!(fs::read_to_string(edited).unwrap(), "precious");
        assert!(files.are_written(&lab));
    }

    #[test]
    fn a_plan_for_all_names_is_refused_but_its_zones_work() {
        let (_root, files, journal) = machine();
        let everything = ResolverPlan {
            is_everything: true,
            ..plan(&["home.internal"])
        };
        assert!(
            files
                .write(&everything, &journal)
                .unwrap_err()
                .to_string()
                .contains("all other names")
        );
        assert!(files.are_written(&everything));
    }

    #[test]
    fn parses_the_servers_and_the_search_list() {
        let text = "#\n# macOS Notice\nsearch Lan. corp.example\nnameserver \
            fe80::1%en0\nnameserver\nnameserver 192.168.1.1\n";
        let settings = parse_settings(text, |name| (name == "en0").then_some(4));
        assert_eq!(
            settings.servers,
            [
                "[fe80::1%4]:53".parse().unwrap(),
                "192.168.1.1:53".parse().unwrap()
            ]
        );
        assert_eq!(settings.search, ["lan", "corp.example"]);
    }
}
