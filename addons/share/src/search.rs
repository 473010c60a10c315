//! Connects a [`Finder`] to the socket, the DHT and the clock.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use dht::Event;
use futures_util::future::LocalBoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::sleep_until;

use crate::finder::{DhtTask, Finder, Output, Path, Purpose};
use crate::link::Link;
use crate::location::{Record, public_ips};
use crate::network::{Network, ipv4, mailbox};
use crate::shares::Refusal;
use crate::traversal::Local;

/// The search for the owner of one link.
pub(crate) struct Search {
    pub(crate) network: Rc<Network>,
    pub(crate) link: Link,
    finder: RefCell<Finder>,
    path: watch::Sender<Option<Path>>,
    has_input: Notify,
}

impl Search {
    pub(crate) fn new(network: Rc<Network>, link: Link, purpose: Purpose) -> Self {
        let seed = u64::from_be_bytes(sdk::random());
        let finder = Finder::new(
            link.rendezvous,
            link.location.clone(),
            purpose,
            seed,
            Instant::now(),
        );
        Self {
            network,
            link,
            finder: finder.into(),
            path: watch::Sender::new(None),
            has_input: Notify::new(),
        }
    }

    /// Searches and checks paths. Returns if the DHT has the owner's statement that the share has
    /// ended.
    pub(crate) async fn run(&self) -> Refusal {
        let socket = &self.network.socket;
        let mut messages = socket.messages();
        let mut lookup: Option<LocalBoxFuture<'_, ()>> = None;
        let mut announcement: Option<LocalBoxFuture<'_, ()>> = None;
        loop {
            let output = self.finder.borrow_mut().poll_output(Instant::now());
            match output {
                Output::Socket(action) => socket.perform(action),
                Output::Dht(DhtTask::LookUp) => lookup = Some(Box::pin(self.look_up())),
                Output::Dht(DhtTask::Announce) => announcement = Some(Box::pin(self.announce())),
                Output::Dht(DhtTask::Cancel) => {
                    lookup = None;
                    announcement = None;
                }
                Output::Stopped => return Refusal::Stopped,
                Output::Wait(deadline) => {
                    self.publish_path();
                    tokio::select! {
                        (from, message, payload) = messages.next() => {
                            let Some(route) = socket.route(from) else { continue };
                            self.finder.borrow_mut().handle_message(route, message, &payload, Instant::now());
                        }
                        Some(()) = async { lookup.as_mut()?.await; Some(()) } => lookup = None,
                        Some(()) = async { announcement.as_mut()?.await; Some(()) } => announcement = None,
                        () = self.has_input.notified() => {}
                        () = sleep_until(deadline.into()) => {}
                    }
                }
            }
        }
    }

    /// Waits for a path other than `known`.
    pub(crate) async fn next_path(&self, known: Option<Path>) -> Path {
        let mut paths = self.path.subscribe();
        let found = paths
            .wait_for(|path| path.is_some() && *path != known)
            .await;
        let path = found.ok().and_then(|path| *path);
        path.expect("the search holds the sender, and the condition requires a path")
    }

    /// Passes an input to the finder.
    pub(crate) fn report(&self, input: impl FnOnce(&mut Finder, Instant)) {
        input(&mut self.finder.borrow_mut(), Instant::now());
        self.publish_path();
        self.has_input.notify_one();
    }

    fn publish_path(&self) {
        let mut finder = self.finder.borrow_mut();
        let path = finder.path();
        if *self.path.borrow() != path {
            tracing::debug!(?path, "the path has changed");
            self.path.send_replace(path);
            // The machine may have moved to another network.
            let port = self.network.socket.local.port();
            let public = public_ips()
                .into_iter()
                .map(|ip| (ip, port).into())
                .collect();
            finder.handle_local(Local { port, public });
        }
    }

    async fn look_up(&self) {
        let Link { key, secret, .. } = &self.link;
        self.add_hints();
        let mut events = self
            .network
            .dht
            .start(|client| client.get(key, &Record::salt(secret)));
        while let Some(Event::Item(item)) = events.receiver.recv().await {
            if let Some(record) = Record::open(secret, item.value) {
                self.report(|finder, now| finder.handle_record(record, item.sequence, now));
            }
        }
        self.report(Finder::handle_lookup_end);
    }

    async fn announce(&self) {
        let dht = &self.network.dht;
        self.add_hints();
        let mailbox = mailbox(&self.link.rendezvous);
        let announce = dht.write(|client| client.announce(mailbox, sdk::unix_time().as_secs()));
        tokio::join!(announce, dht.bootstrap());
        let reflexive = dht.with(|client| client.reflexive());
        self.report(|finder, now| finder.handle_announced(reflexive, now));
    }

    fn add_hints(&self) {
        let nodes = ipv4(self.finder.borrow().dht_nodes().iter().copied());
        self.network.dht.with(|client| client.add_hints(&nodes));
    }
}
