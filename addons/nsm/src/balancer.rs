//! Spreads the vwires of this machine's clients over the endpoints of a service.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::{Code, Result, Status};

use crate::directory::{Directory, Offer};
use crate::limits::{CALL_TIMEOUT, REGISTRATION_TIMEOUT, RETRY};
use crate::link::Links;
use crate::message::excerpt;
use crate::request::Request;
use crate::selection;

pub(crate) struct Balancer {
    directory: watch::Receiver<Directory>,
    links: Rc<Links>,
    /// The position of the round robin for each set of candidates, by a hash of the set.
    positions: RefCell<BTreeMap<u16, usize>>,
}

impl Balancer {
    pub(crate) fn new(directory: watch::Receiver<Directory>, links: Rc<Links>) -> Self {
        Self { directory, links, positions: RefCell::default() }
    }

    /// Calls `connect` for each candidate until it succeeds. Waits briefly for more candidates, because an endpoint may
    /// have just started.
    pub(crate) async fn try_endpoints<T>(
        &self,
        request: &Request,
        connect: impl AsyncFn(&Offer) -> Result<T>,
    ) -> Result<T> {
        let service = request.service();
        let started = Instant::now();
        let mut changes = self.directory.clone();
        let labels = selection::label_options(
            &changes.borrow_and_update().service(service),
            &request.connection.labels,
        );
        let mut last_error = Status::not_found(format!(
            "no endpoint offers the service {service:?} for this client: see `hopmesh wire list`, or add one with `hopmesh wire offer{}`",
            excerpt(&labels)
        ));
        let mut refused = vec![];
        while started.elapsed() < REGISTRATION_TIMEOUT {
            for offer in self.candidates(request) {
                let name = (offer.node.clone(), offer.endpoint.name.clone());
                if refused.contains(&name) || started.elapsed() > CALL_TIMEOUT {
                    continue;
                }
                last_error = match connect(&offer).await {
                    Ok(connected) => return Ok(connected),
                    Err(error) => error,
                };
                if !matches!(last_error.code(), Code::NotFound | Code::Unavailable) {
                    refused.push(name);
                }
            }
            let _changed_or_due = timeout(RETRY, changes.changed()).await;
        }
        Err(last_error)
    }

    /// Endpoints on reachable machines come first, and among them the endpoint that the request names.
    fn candidates(&self, request: &Request) -> Vec<Rc<Offer>> {
        let directory = self.directory.borrow();
        let wanted = &request.connection;
        let service = directory.service(request.service());
        let offers = directory.offers.get(request.service()).cloned().unwrap_or_default();
        let mut offers = selection::candidates(&service, &wanted.labels, offers, |offer| &offer.endpoint);
        let position = self.advance(&offers);
        selection::order(&mut offers, position, |offer| {
            (self.links.has_failed(&offer.node), offer.endpoint.name != wanted.network_service_endpoint_name)
        });
        offers
    }

    /// The next position of the round robin for these candidates.
    fn advance(&self, offers: &[Rc<Offer>]) -> usize {
        let mut hasher = DefaultHasher::new();
        offers.iter().for_each(|offer| (&offer.node, &offer.endpoint.name).hash(&mut hasher));
        let mut positions = self.positions.borrow_mut();
        // A random start spreads the first vwires of many machines.
        let position =
            positions.entry(hasher.finish() as u16).or_insert_with(|| sdk::random::<1>()[0].into());
        *position = position.wrapping_add(1);
        *position
    }
}
