//! Enrolment over streams, for a joiner that gets no answer over UDP.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use node::limits::STREAM_PORT;
use node::{Joiner, Remote};
use platform::clock;
use wire::{Candidate, Endpoint, Invite, StreamUrl};

use crate::stream::{Proxy, StreamEvent, Streams};

/// The streams to the URLs and addresses of an invite.
pub(super) struct Tcp {
    /// When to dial. `None` if TCP is disabled or was already tried.
    dial_at: Option<Instant>,
    has_dialled: bool,
    has_proxy: bool,
    streams: Streams,
    urls: Vec<StreamUrl>,
    dialled_addresses: BTreeSet<SocketAddr>,
    /// The dialled URLs by the numbers of their streams.
    dialled_urls: BTreeMap<u32, StreamUrl>,
    /// The stream through which the latest answer has arrived.
    answered: Option<u32>,
}

impl Tcp {
    pub(super) fn new(invite: &Invite, proxy: Option<Proxy>, dial_at: Option<Instant>) -> Self {
        let url = |endpoint: &Endpoint| match endpoint {
            Endpoint::Url(url) => Some(url.clone()),
            Endpoint::Name(_) => None,
        };
        let has_proxy = proxy.is_some();
        let mut streams = Streams::new(None);
        streams.set_proxy(proxy);
        Self {
            dial_at,
            has_dialled: false,
            has_proxy,
            streams,
            urls: invite.endpoints.iter().filter_map(url).collect(),
            dialled_addresses: BTreeSet::new(),
            dialled_urls: BTreeMap::new(),
            answered: None,
        }
    }

    /// When [`Self::dial_if_due`] has work to do.
    pub(super) fn dial_at(&self) -> Option<Instant> {
        self.dial_at
    }

    /// Dials everything once, the URLs first. The number of streams is limited, so an address may
    /// have to wait for a later call.
    pub(super) fn dial_if_due(
        &mut self,
        candidates: &[Candidate],
        mut on_url: impl FnMut(&StreamUrl),
        now: Instant,
    ) {
        if self.dial_at.take_if(|at| now >= *at).is_some() {
            self.has_dialled = true;
            for url in &self.urls {
                on_url(url);
                let number = self.streams.dial(url.clone());
                self.dialled_urls
                    .extend(number.map(|number| (number, url.clone())));
            }
        }
        if !self.has_dialled {
            return;
        }
        for address in candidates.iter().flat_map(stream_addresses) {
            if !self.dialled_addresses.contains(&address) && self.streams.dial(address).is_some() {
                self.dialled_addresses.insert(address);
            }
        }
    }

    pub(super) fn send(&self, remote: Remote, bytes: Vec<u8>) {
        if let Remote::Stream(number) = remote {
            // If the queue is full or the stream has closed, the joiner retries.
            let _lost = self.streams.sender().try_send(number, bytes);
        }
    }

    /// Waits for the next event. Cancel-safe.
    pub(super) async fn next_event(&mut self) -> StreamEvent {
        self.streams.next_event().await
    }

    pub(super) fn handle_event(event: StreamEvent, joiner: &mut Joiner) {
        match event {
            StreamEvent::Opened { number, .. } => {
                joiner.handle_stream(Remote::Stream(number), clock::now())
            }
            StreamEvent::Datagram { number, bytes } => {
                joiner.handle_datagram(&bytes, Remote::Stream(number), clock::now())
            }
            StreamEvent::Closed { .. } => {}
        }
    }

    /// Notes the remote that has answered the joiner, if any.
    pub(super) fn note_answer(&mut self, remote: Option<Remote>) {
        if let Some(Remote::Stream(number)) = remote {
            self.answered = Some(number);
        }
    }

    pub(super) fn has_answered(&self) -> bool {
        self.answered.is_some()
    }

    /// The URLs of the invite, starting with the one that has answered: the new member knows the
    /// keys of its owner.
    pub(super) fn into_urls(mut self) -> Vec<StreamUrl> {
        let answered = self
            .answered
            .and_then(|number| self.dialled_urls.remove(&number));
        self.urls.sort_by_key(|url| Some(url) != answered.as_ref());
        self.urls
    }

    /// The result of the attempts so far. It helps to explain a join without an answer.
    pub(super) fn findings(&self) -> super::silence::Streams {
        if !self.has_dialled || self.has_answered() {
            return super::silence::Streams::default();
        }
        super::silence::Streams {
            failure: self.streams.dial_error().map(|error| error.to_string()),
            lacks_url: !self.urls.iter().any(|url| url.server().port == STREAM_PORT),
            lacks_proxy: !self.has_proxy,
        }
    }
}

/// The addresses at which a candidate may accept TCP connections.
fn stream_addresses(candidate: &Candidate) -> [SocketAddr; 2] {
    let address = candidate.socket_address();
    [STREAM_PORT, address.port()].map(|port| SocketAddr::new(address.ip(), port))
}
