//! A DHT in memory. It stores values and announcements, and loses nothing.

use super::Lab;
use dht::session::{Event as DhtEvent, Request as DhtRequest, State as DhtState};
use overlay::Carriers;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use wire::Candidate;

/// The state of a bootstrapped DHT.
pub(crate) fn entered() -> DhtState {
    let contacts = [
        "11.0.0.1:6881",
        "12.0.0.1:6881",
        "13.0.0.1:6881",
        "14.0.0.1:6881",
    ];
    DhtState {
        is_entered: true,
        nodes: 4,
        contacts: contacts.map(|c| c.parse().unwrap()).to_vec(),
    }
}

/// Passes a DHT event to the Node or the Joiner of a machine.
pub(crate) fn tell(lab: &mut Lab, at: usize, event: DhtEvent) {
    if lab[at].is_up() {
        lab.command(at, |node, now| node.handle_dht(event, now));
    } else {
        lab.world
            .with_joiner(at, |joiner, now| joiner.handle_dht(event, now));
    }
}

/// Connects all machines to the DHT, with no other carrier.
pub(crate) fn enter_dht(lab: &mut Lab) {
    for at in 0..lab.machines().len() {
        let carriers = Carriers {
            lan: false,
            dht: true,
        };
        lab.command(at, |node, now| {
            node.peering_mut().handle_carriers(carriers, now)
        });
        tell(lab, at, DhtEvent::State(entered()));
    }
}

/// The stored values and the lookups.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) values: BTreeMap<[u8; 32], Vec<u8>>,
    pub(crate) gets: Vec<[u8; 32]>,
    /// Whether somebody overwrites every call at once.
    pub(crate) is_jammed: bool,
    announced: Vec<([u8; 20], SocketAddr)>,
    /// The value that each listener of a slot has seen last.
    listening: BTreeMap<(SocketAddr, [u8; 32]), Vec<u8>>,
    /// The address of each writer, by its tag.
    writers: BTreeMap<u64, IpAddr>,
}

impl Store {
    /// Carries out the pending DHT requests.
    fn serve(&mut self, lab: &mut Lab) {
        for at in 0..lab.machines().len() {
            let requests = std::mem::take(&mut lab[at].outputs.dht);
            for event in self.serve_client(requests, lab[at].addresses[0]) {
                tell(lab, at, event);
            }
        }
    }

    /// The results of a client's requests, and the new values in its slots.
    fn serve_client(&mut self, requests: Vec<DhtRequest>, client: SocketAddr) -> Vec<DhtEvent> {
        let results = requests.into_iter().map(|it| self.carry_out(it, client));
        let mut events: Vec<_> = results.flatten().collect();
        for (&(listener, seed), seen) in &mut self.listening {
            let value = self.values.get(&seed).filter(|_| listener == client);
            if let Some(bytes) = value.filter(|value| *value != seen).cloned() {
                seen.clone_from(&bytes);
                events.push(DhtEvent::Value { seed, bytes });
            }
        }
        events
    }

    /// The number of slots that are polled, counted for each client.
    pub(crate) fn listeners(&self) -> usize {
        self.listening.len()
    }

    fn carry_out(&mut self, request: DhtRequest, by: SocketAddr) -> Vec<DhtEvent> {
        match request {
            DhtRequest::Put { seed, value, .. } => {
                self.values.insert(seed, value);
                vec![DhtEvent::Put { seed, nodes: 8 }]
            }
            DhtRequest::Get { seed } => {
                self.gets.push(seed);
                let value = self.values.get(&seed).map(|bytes| DhtEvent::Value {
                    seed,
                    bytes: bytes.clone(),
                });
                value.into_iter().chain([DhtEvent::Got { seed }]).collect()
            }
            DhtRequest::Announce { info_hash, port } => {
                self.announced
                    .push((info_hash, SocketAddr::new(by.ip(), port)));
                vec![]
            }
            DhtRequest::Lookup { info_hash } => {
                let there = self.announced.iter().filter(|(hash, _)| *hash == info_hash);
                vec![DhtEvent::Peers(
                    there
                        .filter_map(|(_, address)| Candidate::new(*address))
                        .collect(),
                )]
            }
            DhtRequest::Listen { seed, interval } => {
                match interval {
                    Some(_) => _ = self.listening.entry((by, seed)).or_default(),
                    None => _ = self.listening.remove(&(by, seed)),
                }
                vec![]
            }
            DhtRequest::Write { .. } if self.is_jammed => vec![],
            DhtRequest::Write {
                seed, value, tag, ..
            } => {
                self.writers.insert(tag, by.ip());
                self.listening.insert((by, seed), value.clone());
                self.values.insert(seed, value);
                vec![]
            }
            DhtRequest::Confirm { tag, .. } => match self.writers.get(&tag) {
                Some(&IpAddr::V4(ip)) => vec![DhtEvent::Confirmed { tag, ip }],
                Some(IpAddr::V6(_)) | None => vec![],
            },
            DhtRequest::Ping | DhtRequest::Refresh => vec![],
        }
    }

    /// Lets time pass, a second at a time.
    pub(crate) fn run(&mut self, lab: &mut Lab, seconds: u32) {
        for _ in 0..seconds {
            self.serve(lab);
            lab.run(Duration::from_secs(1));
        }
    }
}
