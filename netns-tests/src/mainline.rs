//! A Mainline DHT inside the lab, in place of the one on the internet: twenty nodes of two
//! independent implementations, each with a public address in a separate network.
//!
//! libtorrent nodes can bootstrap only from other libtorrent nodes, because the crate behind
//! `hopmesh dht-node` answers only four-byte transaction IDs, and libtorrent uses two bytes.
//! Queries in the other direction are answered, so a client that bootstraps from one of our nodes
//! reaches both.
//!
//! [`Internet::public_dht`] has the two programs that most nodes on the internet run instead.

use std::path::Path;
use std::time::Duration;

use crate::{DOWNLOADS, Internet, LinkConditions, Machine, Process, Underlay, with_mount};

/// Number of nodes of each kind: twenty in total, the size of the closest set of a lookup, so that
/// most nodes store each value.
const OURS: usize = 12;
const LIBTORRENTS: usize = 8;
/// Number of Transmission's nodes in [`Internet::public_dht`].
const TRANSMISSIONS: usize = 6;
/// Unpacks Transmission from the folder `$1` into the folder `$0`, and runs it on port `$2`.
const TRANSMISSION: &str = r#"cd "$0"
dpkg-deb --extract "$1"/transmission-daemon_*.deb .
exec usr/bin/transmission-daemon --foreground --config-dir config --dht --no-lpd --no-portmap --peerport "$2""#;
/// Number of bootstrap nodes of each kind.
const ENTRIES: usize = 3;
/// The port of the Mainline DHT.
const PORT: u16 = 6881;
/// Timeout until twenty programs have started on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// The implementation of a DHT node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Implementation {
    /// `hopmesh dht-node`.
    Ours,
    /// libtorrent, with Debian's Python (package python3-libtorrent).
    Libtorrent,
}

/// A DHT. Dropping it stops all nodes.
pub struct Mainline {
    ours: Vec<(Machine, Process)>,
    libtorrents: Vec<(Machine, Process)>,
}

/// A DHT that machines find with their default settings. Dropping it stops all nodes.
pub struct PublicDht {
    transmissions: Vec<(Machine, Process)>,
    libtorrents: Vec<(Machine, Process)>,
}

impl Internet {
    /// Starts a DHT of libtorrent and Transmission. The latter answers sooner, but stores no items
    /// and reports no addresses.
    ///
    /// # Panics
    /// If a node does not start, or if libtorrent does not get to know Transmission.
    #[must_use]
    pub fn public_dht(&self) -> PublicDht {
        let transmissions: Vec<_> = (0..TRANSMISSIONS)
            .map(|number| {
                let machine = self.public(&format!("tr{number}"));
                let (folder, port) = (machine.folder().display().to_string(), PORT.to_string());
                let process =
                    machine.start(&["sh", "-ec", TRANSMISSION, &folder, DOWNLOADS, &port]);
                (machine, process)
            })
            .collect();
        let others = Vec::from_iter(transmissions.iter().map(|(machine, _)| listen(machine)));
        let libtorrents = self.libtorrents(&others, Some(&LinkConditions::delay_ms(30)));
        PublicDht {
            transmissions,
            libtorrents,
        }
    }

    /// Starts libtorrent's nodes, and waits until each knows half of the others and of these nodes.
    fn libtorrents(
        &self,
        others: &[String],
        conditions: Option<&LinkConditions>,
    ) -> Vec<(Machine, Process)> {
        let machines: Vec<Machine> = (0..LIBTORRENTS)
            .map(|number| self.public_on(&format!("lt{number}"), Underlay::V4, conditions))
            .collect();
        let all: Vec<String> = machines.iter().map(listen).chain(others.to_vec()).collect();
        let started = machines.into_iter().enumerate().map(|(own, machine)| {
            let process = libtorrent(&machine, own, &all);
            (machine, process)
        });
        let libtorrents: Vec<(Machine, Process)> = started.collect();
        for (_, process) in &libtorrents {
            said(process, |text| {
                text.lines().filter_map(known).next_back() >= Some((all.len() - 1) / 2)
            });
        }
        libtorrents
    }

    /// Starts a DHT of twenty nodes on this internet, and returns when it is complete.
    ///
    /// # Panics
    /// If a node does not start, or if the libtorrent nodes do not find each other.
    #[must_use]
    pub fn mainline(&self) -> Mainline {
        let libtorrents = self.libtorrents(&[], None);
        let mut ours: Vec<(Machine, Process)> = Vec::new();
        for number in 0..OURS {
            let machine = self.public(&format!("dht{number}"));
            let process = dht_node(&machine, &[entries(&ours), entries(&libtorrents)].concat());
            ours.push((machine, process));
        }
        for (_, process) in &ours {
            said(process, |text| text.contains("listen"));
        }
        Mainline { ours, libtorrents }
    }
}

impl PublicDht {
    /// Gives a machine's commands the addresses of the default bootstrap hosts. The first is dead,
    /// and no name server answers for the fourth.
    ///
    /// # Panics
    /// If the machine's folder is not writable.
    pub fn announce_to(&self, machine: &Machine) {
        let [transmission, libtorrent] = [&self.transmissions, &self.libtorrents]
            .map(|nodes| nodes[0].0.underlay4().expect("public machines have IPv4"));
        let hosts = format!(
            "{transmission} dht.libtorrent.org dht.transmissionbt.com\n\
             {libtorrent} router.bt.ouinet.work\n"
        );
        let file = machine.folder().join("hosts");
        std::fs::write(&file, hosts).expect("the test's folder must be writable");
        let mount = format!("mount --bind '{}' /etc/hosts", file.display());
        machine.wrap_commands(&with_mount(&mount));
    }
}

impl Mainline {
    /// Bootstrap nodes of one implementation, for the configuration key `dht.bootstrap`.
    #[must_use]
    pub fn entries(&self, of: Implementation) -> Vec<String> {
        entries(match of {
            Implementation::Ours => &self.ours,
            Implementation::Libtorrent => &self.libtorrents,
        })
    }

    /// Number of nodes.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.ours.len() + self.libtorrents.len()
    }
}

fn entries(nodes: &[(Machine, Process)]) -> Vec<String> {
    nodes
        .iter()
        .take(ENTRIES)
        .map(|(machine, _)| listen(machine))
        .collect()
}

fn listen(machine: &Machine) -> String {
    format!(
        "{}:{PORT}",
        machine.underlay4().expect("public machines have IPv4")
    )
}

fn dht_node(machine: &Machine, entries: &[String]) -> Process {
    let listen = listen(machine);
    let mut words = vec!["dht-node", "--listen", &listen];
    words.extend(entries.iter().flat_map(|entry| ["--bootstrap", entry]));
    machine.launch(&[], &words, None)
}

fn libtorrent(machine: &Machine, own: usize, all: &[String]) -> Process {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("dht_node.py");
    let script = script.to_str().expect("the path must be UTF-8");
    // Use Debian's Python, which has the package. PATH may contain another one.
    let mut words = vec!["/usr/bin/python3", script, &all[own]];
    let others = all.iter().enumerate().filter(|(number, _)| *number != own);
    words.extend(others.map(|(_, listen)| listen.as_str()));
    machine.start(&words)
}

/// The number of known nodes in a line that a libtorrent node prints.
fn known(line: &str) -> Option<usize> {
    line.strip_prefix("knows ")?.parse().ok()
}

fn said(process: &Process, enough: impl Fn(&str) -> bool) {
    let found = process.wait_stdout(PATIENCE, |text| enough(text).then_some(()));
    assert!(
        found.is_some(),
        "{} did not start: {}{}",
        process.what(),
        process.stdout(),
        process.stderr()
    );
}
