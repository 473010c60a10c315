//! Keeps an owner reachable: publishes its location, reads its mailboxes, and does the I/O of the
//! `responder`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Instant;

use dht::{Event, Item};
use sdk::unix_time;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use crate::agent::Agent;
use crate::directory::sequence;
use crate::limits::{CHECK_INTERVAL, DHT_RETRY, QUEUE_MAX};
use crate::location::{Record, is_in_mesh};
use crate::message::RendezvousId;
use crate::network::mailbox;
use crate::poll_while;
use crate::responder::{Output, Owner, Responder};
use crate::shares::Shared;
use crate::traversal::{Local, Route};

/// Takes the ID of a mailbox, and an address from it.
type Announcements = mpsc::Sender<(RendezvousId, SocketAddr)>;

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
        let item = Item::sign(
            &share.key(),
            &Record::salt(&share.secret),
            sequence(),
            record.seal(&share.secret),
        );
        let put = async {
            let is_stored = dht.write(|client| client.put(item)).await;
            shared.has_tried_dht.set(true);
            sleep(if is_stored {
                dht::limits::REPUBLISH
            } else {
                DHT_RETRY
            })
            .await;
        };
        tokio::select! {
            () = put => {}
            () = poll_while(CHECK_INTERVAL, || current() == record) => {}
        }
    }
}

/// Runs the responder, and reads the mailboxes of all shares that have not ended.
pub(crate) async fn run(agent: Rc<Agent>) -> ! {
    let socket = &agent.network.socket;
    let mut responder = Responder::new(
        u64::from_be_bytes(sdk::random()),
        u64::from_be_bytes(sdk::random()),
    );
    let mut messages = socket.messages();
    let mut changes = agent.shares.changes();
    let (sender, mut announcements) = mpsc::channel(QUEUE_MAX);
    let mut readers = BTreeMap::new();
    changes.mark_changed();
    loop {
        let deadline = loop {
            match responder.poll_output(Instant::now()) {
                Output::Socket(action) => socket.perform(action),
                Output::Wait(deadline) => break deadline,
            }
        };
        tokio::select! {
            (from, message, payload) = messages.next() => {
                let Some(route) = socket.route(from) else { continue };
                responder.handle_message(route, message, &payload, &*agent, Instant::now());
            }
            Some((id, visitor)) = announcements.recv() => responder.handle_announcement(id, visitor, Instant::now()),
            _ = changes.changed() => update(&agent, &mut readers, &sender),
            () = sleep_until(deadline.unwrap_or_else(Instant::now).into()), if deadline.is_some() => {}
        }
    }
}

/// Starts and stops the tasks that read mailboxes. Dropping a set cancels its task.
fn update(
    agent: &Rc<Agent>,
    readers: &mut BTreeMap<RendezvousId, JoinSet<()>>,
    sender: &Announcements,
) {
    let mut live = agent.shares.all();
    live.retain(|shared| shared.end().is_none() && agent.uses_dht(&shared.share));
    let ids: BTreeSet<_> = live.iter().map(|shared| shared.rendezvous).collect();
    readers.retain(|id, _| ids.contains(id));
    for id in ids {
        let reader = readers.entry(id).or_default();
        if reader.is_empty() {
            reader.spawn_local(read_mailbox(agent.clone(), id, sender.clone()));
        }
    }
}

async fn read_mailbox(agent: Rc<Agent>, id: RendezvousId, sender: Announcements) {
    let dht = &agent.network.dht;
    dht.bootstrap().await;
    let mut events =
        dht.start(|client| client.watch(mailbox(&id), unix_time().as_secs(), Instant::now()));
    while let Some(event) = events.receiver.recv().await {
        if let Event::Visitor(visitor) = event {
            let _agent_has_ended = sender.send((id, visitor.into())).await;
        }
    }
}

impl Owner for Agent {
    fn knows(&self, id: RendezvousId) -> bool {
        self.shares.has_rendezvous(id)
    }

    fn is_open(&self, id: RendezvousId) -> bool {
        self.shares.is_open(id)
    }

    fn has_visitor(&self, id: RendezvousId, route: Route) -> bool {
        self.shares.has_visitor(id, self.network.socket.path(route))
    }

    fn gateways(&self, id: RendezvousId) -> Vec<SocketAddr> {
        self.registrations.gateways(id)
    }

    fn reflexive(&self) -> Option<SocketAddr> {
        self.registrations.reflexive()
    }

    fn local(&self) -> Local {
        Local {
            port: self.network.socket.local.port(),
            public: self.public_addresses(),
        }
    }

    fn is_secret(&self, ip: IpAddr) -> bool {
        is_in_mesh(ip)
    }
}
