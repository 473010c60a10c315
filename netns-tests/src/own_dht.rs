//! A small DHT inside the lab: `hopmesh dht-node` on public machines.

use std::net::SocketAddrV4;

use crate::{DEADLINE, Internet, Machine, Process};

/// The port of `dht-node`.
const PORT: u16 = 6881;

/// Three DHT nodes that know each other.
pub struct OwnDht {
    nodes: Vec<(Machine, Process)>,
    entry: SocketAddrV4,
}

impl OwnDht {
    /// Starts the nodes on separate machines.
    ///
    /// # Panics
    /// If one does not start.
    #[must_use]
    pub fn new(internet: &Internet) -> Self {
        let mut nodes: Vec<(Machine, Process)> = vec![];
        let mut entry: Option<SocketAddrV4> = None;
        for name in ["dht1", "dht2", "dht3"] {
            let machine = internet.public(name);
            let listen =
                SocketAddrV4::new(machine.underlay4().expect("all of them have IPv4"), PORT);
            let listens = listen.to_string();
            let mut words = vec!["dht-node", "--listen", &listens];
            let first = entry.map(|entry| entry.to_string());
            if let Some(first) = &first {
                words.extend(["--bootstrap", first]);
            }
            let process = machine.launch(&[], &words, None);
            let said = process.wait_stdout(DEADLINE, |text| text.contains("listen").then_some(()));
            said.expect("the DHT node must print its address");
            entry.get_or_insert(listen);
            nodes.push((machine, process));
        }
        Self {
            nodes,
            entry: entry.expect("at least one DHT node was started"),
        }
    }

    /// A configuration that uses this DHT, and no other way of discovery.
    #[must_use]
    pub fn toml(&self) -> String {
        format!(
            "[lan]\nenabled = false\n[dht]\nbootstrap = [\"{}\"]\n[port_mapping]\nenabled = \
             false\n",
            self.entry
        )
    }

    /// A line for /etc/hosts, with which the default settings lead to this DHT.
    #[must_use]
    pub fn hosts_line(&self) -> String {
        format!("{} router.bt.ouinet.work\n", self.entry.ip())
    }

    /// Removes the node that the configuration uses for bootstrapping.
    pub fn lose_entry(&mut self) {
        self.nodes.remove(0);
    }
}
