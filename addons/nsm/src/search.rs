//! The order in which a request tries endpoints, and when it gives up. No I/O.
//!
//! A search has rounds. Each round reads the directory and tries its candidates. Further rounds
//! follow for a short time, because an endpoint may have just started.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Instant;

use tonic::{Code, Status};

use crate::directory::{Directory, Offer};
use crate::limits::{CALL_TIMEOUT, REGISTRATION_TIMEOUT};
use crate::message::excerpt;
use crate::request::Request;
use crate::selection;

pub(crate) struct Search {
    started: Instant,
    /// The rest of this round.
    candidates: VecDeque<Candidate>,
    /// The endpoints whose refusal is final.
    refused: Vec<Rc<Offer>>,
    last_error: Status,
}

pub(crate) struct Candidate {
    pub(crate) offer: Rc<Offer>,
    pub(crate) is_ethernet: bool,
}

/// Lets equal candidates take turns across requests.
pub(crate) struct RoundRobin {
    /// A random start spreads the first vwires of many machines.
    start: usize,
    /// The position for each set of candidates, by a hash of the set.
    positions: BTreeMap<u16, usize>,
}

impl Search {
    pub(crate) fn new(request: &Request, directory: &Directory, now: Instant) -> Self {
        let service = request.service();
        let labels =
            selection::label_options(&directory.service(service), &request.connection.labels);
        let last_error = Status::not_found(format!(
            "no endpoint offers the service {service:?} for this client: see `hopmesh wire list`, \
             or add one with `hopmesh wire offer{}`",
            excerpt(&labels)
        ));
        Self {
            started: now,
            candidates: VecDeque::new(),
            refused: vec![],
            last_error,
        }
    }

    /// Endpoints on reachable machines come first, and among them the endpoint that the request
    /// names.
    pub(crate) fn start_round(
        &mut self,
        request: &Request,
        directory: &Directory,
        turns: &mut RoundRobin,
        is_unreachable: impl Fn(&str) -> bool,
    ) {
        let wanted = &request.connection;
        let service = request.service();
        let definition = directory.service(service);
        let offers = directory.offers.get(service).cloned().unwrap_or_default();
        let mut offers =
            selection::candidates(&definition, &wanted.labels, offers, |offer| &offer.endpoint);
        let position = turns.advance(&offers);
        let rank = |offer: &Rc<Offer>| {
            (
                is_unreachable(&offer.node),
                offer.endpoint.name != wanted.network_service_endpoint_name,
            )
        };
        selection::order(&mut offers, position, rank);
        offers.retain(|offer| {
            self.refused
                .iter()
                .all(|refused| identity(refused) != identity(offer))
        });
        let candidate = |offer: Rc<Offer>| Candidate {
            is_ethernet: directory.is_ethernet(service, &offer.node),
            offer,
        };
        self.candidates = offers.into_iter().map(candidate).collect();
    }

    /// The next candidate of this round, unless the client has stopped waiting.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Candidate> {
        self.candidates
            .pop_front()
            .filter(|_| now <= self.started + CALL_TIMEOUT)
    }

    /// An endpoint that is missing or unreachable may be starting, so later rounds try it again.
    pub(crate) fn record_failure(&mut self, offer: Rc<Offer>, error: Status) {
        if !matches!(error.code(), Code::NotFound | Code::Unavailable) {
            self.refused.push(offer);
        }
        self.last_error = error;
    }

    /// The error for the client, once it is too late for another round.
    pub(crate) fn failure(&self, now: Instant) -> Option<Status> {
        (now >= self.started + REGISTRATION_TIMEOUT).then(|| self.last_error.clone())
    }
}

impl RoundRobin {
    pub(crate) fn new(seed: u16) -> Self {
        Self {
            start: seed.into(),
            positions: BTreeMap::new(),
        }
    }

    fn advance(&mut self, offers: &[Rc<Offer>]) -> usize {
        let mut hasher = DefaultHasher::new();
        offers
            .iter()
            .for_each(|offer| identity(offer).hash(&mut hasher));
        let position = self
            .positions
            .entry(hasher.finish() as u16)
            .or_insert(self.start);
        *position = position.wrapping_add(1);
        *position
    }
}

fn identity(offer: &Offer) -> (&str, &str) {
    (&offer.node, &offer.endpoint.name)
}
