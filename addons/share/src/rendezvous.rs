//! Keeps an owner reachable: publishes its location, reads its mailboxes, punches towards visitors, and answers pings.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use sdk::{BlockSize, unix_time};
use share_dht::{Event, Item};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::agent::Agent;
use crate::directory::sequence;
use crate::limits::{CHECK_INTERVAL, DHT_RETRY, PUNCH_PAUSES_MS, PUNCHES_MAX, SOURCE_PUNCHES_MAX};
use crate::location::{Record, may_refer};
use crate::message::{Kind, Message, RendezvousId};
use crate::network::mailbox;
use crate::poll_while;
use crate::shares::Shared;

struct Rendezvous {
    agent: Rc<Agent>,
    punching: RefCell<BTreeSet<(Origin, SocketAddr)>>,
}

/// The source of a request to punch. Each source has its own limit, so that a flood blocks no other share or
/// source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Mailbox(RendezvousId),
    Gateways(RendezvousId),
}

/// Keeps the record of a share in the DHT up to date.
pub(crate) async fn publish(agent: &Agent, shared: &Shared) -> ! {
    let share = &shared.share;
    let dht = &agent.network.dht;
    let current = || match shared.end() {
        Some(_) => Record::Stopped,
        None => Record::Located(agent.location(shared.rendezvous)),
    };
    loop {
        dht.bootstrap().await;
        let record = current();
        let item =
            Item::sign(&share.key(), &Record::salt(&share.secret), sequence(), record.seal(&share.secret));
        let put = async {
            let is_stored = dht.write(|client| client.put(item)).await;
            shared.has_tried_dht.set(true);
            sleep(if is_stored { share_dht::limits::REPUBLISH } else { DHT_RETRY }).await;
        };
        tokio::select! {
            () = put => {}
            () = poll_while(CHECK_INTERVAL, || current() == record) => {}
        }
    }
}

/// Answers pings, and reads the mailboxes of all shares that have not ended.
pub(crate) async fn run(agent: Rc<Agent>) -> ! {
    let rendezvous = Rc::new(Rendezvous { agent: agent.clone(), punching: RefCell::default() });
    let mut messages = agent.network.socket.messages();
    let mut changes = agent.shares.changes();
    let run = u64::from_be_bytes(sdk::random());
    let mut readers = BTreeMap::new();
    changes.mark_changed();
    loop {
        tokio::select! {
            (from, message, _) = messages.next() => rendezvous.answer(from, message, run),
            _ = changes.changed() => rendezvous.update(&mut readers),
        }
    }
}

impl Rendezvous {
    fn answer(self: &Rc<Self>, from: SocketAddr, request: Message, run: u64) {
        if !matches!(request.kind, Kind::Ping | Kind::Call) || !self.agent.shares.has_rendezvous(request.id) {
            return;
        }
        let socket = &self.agent.network.socket;
        let mut pong = Message { token: run, ..Message::new(Kind::Pong, request.id, request.nonce) };
        let visitor = socket.visitor(from);
        // The holder of an ended link gets the reason on the relayed path, but not the owner's address.
        if request.kind == Kind::Call
            && self.agent.shares.is_open(request.id)
            && socket.gateway(from).is_some_and(|gateway| may_refer(gateway, visitor))
            && self.punch(Origin::Gateways(request.id), visitor)
        {
            pong.address = self.agent.registrations.reflexive().unwrap_or(pong.address);
        }
        socket.send(from, &pong.encode(&[]));
    }

    /// Starts and stops the tasks that read mailboxes. Dropping a set cancels its task.
    fn update(self: &Rc<Self>, readers: &mut BTreeMap<RendezvousId, JoinSet<()>>) {
        let mut live = self.agent.shares.all();
        live.retain(|shared| shared.end().is_none() && self.agent.uses_dht(&shared.share));
        let ids: BTreeSet<_> = live.iter().map(|shared| shared.rendezvous).collect();
        readers.retain(|id, _| ids.contains(id));
        for id in ids {
            let reader = readers.entry(id).or_default();
            if reader.is_empty() {
                reader.spawn_local(self.clone().read_mailbox(id));
            }
        }
    }

    async fn read_mailbox(self: Rc<Self>, id: RendezvousId) {
        let dht = &self.agent.network.dht;
        dht.bootstrap().await;
        let mut events =
            dht.start(|client| client.watch(mailbox(&id), unix_time().as_secs(), Instant::now()));
        while let Some(event) = events.receiver.recv().await {
            if let Event::Visitor(visitor) = event {
                self.punch(Origin::Mailbox(id), visitor.into());
            }
        }
    }

    /// Opens our NAT for a visitor now, and sends it a few punches later. Returns whether the NAT is open.
    fn punch(self: &Rc<Self>, origin: Origin, visitor: SocketAddr) -> bool {
        let mut punching = self.punching.borrow_mut();
        let subscriber = |address: SocketAddr| BlockSize::SUBSCRIBER.block_of(address.ip());
        let others = || punching.iter().filter(|(other, _)| *other == origin).map(|(_, to)| subscriber(*to));
        if others().count() < PUNCHES_MAX
            && others().filter(|&to| to == subscriber(visitor)).count() < SOURCE_PUNCHES_MAX
            && punching.insert((origin, visitor))
        {
            // The address is unverified, so the punch does not reveal the ID.
            let own = self.clone();
            let punch = Message::new(Kind::Punch, [0; 8], 0).encode(&[]);
            tracing::debug!("punching towards {visitor}");
            self.agent.network.socket.send_opener(visitor, &punch);
            spawn_local(async move {
                for pause in PUNCH_PAUSES_MS {
                    sleep(Duration::from_millis(pause)).await;
                    own.agent.network.socket.send(visitor, &punch);
                }
                own.punching.borrow_mut().remove(&(origin, visitor));
            });
        }
        punching.contains(&(origin, visitor))
    }
}
