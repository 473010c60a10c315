//! Decides who answers a query, and follows it through other members, aliases and upstreams.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use node::Zone;
use platform::sync::lock;
use tokio::sync::oneshot;

use super::Server;
use super::outside::Forward;
use crate::dns::LookupRequest;
use crate::dns::SplitDomains;
use crate::dns::authority::{Answer, Authority, Search, is_supported};
use crate::dns::forward::is_upstream_failure;
use crate::dns::limits::{ALIAS_TTL_S, LOOKUP_TIMEOUT, STEPS_MAX};
use crate::dns::message::{Request, Transport};
use crate::dns::rules::Found;

/// The next step towards a response.
pub(super) enum Step {
    /// Respond with these records.
    Answer(Answer),
    /// Respond with this code, which resolvers do not cache.
    Fail(ResponseCode),
    /// Ask other members about a service that the zone does not know.
    Members(wire::Name),
    /// Continue with this full name, which a user has chosen, unless the local network has the short name.
    ShortName(Name),
    /// Continue with the target of an alias.
    Alias(Name),
    /// Ask other servers.
    Forward(Forward),
}

impl From<Found> for Step {
    fn from(found: Found) -> Self {
        match found {
            Found::Records(answers) => Self::Answer(Answer {
                answers,
                ..Answer::empty(ResponseCode::NoError)
            }),
            Found::Alias(target) => Self::Alias(target),
        }
    }
}

impl Server {
    /// Decides the first step for a client's query.
    pub(super) fn first_step(
        &self,
        source: IpAddr,
        request: &Request,
        authority: &Authority,
    ) -> Step {
        let is_replica = self.forwarder.forwarding.is_replica(source);
        let search = if is_replica {
            Search::First
        } else {
            Search::AfterFailure
        };
        if self.searches_zone(source) && authority.may_capture(&request.question.name, search) {
            return Step::Fail(ResponseCode::NXDomain);
        }
        self.step(source, request, authority)
    }

    /// Whether a client may have the zone itself as a search domain: a guest, or this machine if
    /// its owner has added it.
    fn searches_zone(&self, source: IpAddr) -> bool {
        let forwarding = &self.forwarder.forwarding;
        let is_zone = |domain: &String| *domain == self.zone_name;
        forwarding.is_listed(source)
            || (forwarding.is_host(source) && self.forwarder.settings().search.iter().any(is_zone))
    }

    /// Decides who answers for a name.
    pub(super) fn step(&self, source: IpAddr, request: &Request, authority: &Authority) -> Step {
        let question = &request.question;
        if !is_supported(question) {
            return Step::Answer(Answer::empty(ResponseCode::Refused));
        }

        // The records that a program has set for a replica take precedence over the zone.
        if let Some(names) = self.forwarder.forwarding.dns_view(source)
            && let Some(found) = names.find(question, self.domain.apex())
        {
            return found.into();
        }

        if let Some(service) = authority.unknown(&question.name) {
            return Step::Members(service);
        }
        if let Some(full) = authority
            .full_name(&question.name)
            .filter(|full| self.may_exist(full, authority))
        {
            return match authority.unknown(&full) {
                Some(service) => Step::Members(service),
                None if authority.yields_to_local_name(&full) => Step::ShortName(full),
                None => Step::Alias(full),
            };
        }

        let mut answer = authority.answer(question);
        if answer.code == ResponseCode::Refused {
            // The authority refuses the names that are not ours.
            return self.step_outside(source, request);
        }

        // The admins' records only fill the names that the zone leaves free. A name exists even if
        // it only has records of other types, or records below it (RFC 8020).
        if answer.code == ResponseCode::NXDomain {
            let rules = self.forwarder.forwarding.rules();
            match rules.find(question) {
                Some(Found::Records(records)) if records.is_empty() => {
                    answer.code = ResponseCode::NoError
                }
                Some(found) => return found.into(),
                None if rules.has_records_below(&question.name) => {
                    answer.code = ResponseCode::NoError
                }
                None => {}
            }
        }
        Step::Answer(answer)
    }

    /// Whether a name of our zone exists, as far as we can tell without asking other members.
    pub(super) fn may_exist(&self, name: &Name, authority: &Authority) -> bool {
        authority.may_exist(name) || self.forwarder.forwarding.rules().has_records_below(name)
    }

    /// Takes the steps that depend on others, then writes the response into `into`: SERVFAIL if
    /// they do not reply in time or too many queries are waiting. Returns whether there is a
    /// response.
    pub(super) async fn respond_later(
        &self,
        source: IpAddr,
        (request, mut step): (Request, Step),
        into: &mut Vec<u8>,
    ) -> bool {
        let mut aliases: Vec<Record> = vec![];
        // The query for the target of the last alias.
        let mut redirected: Option<Request> = None;

        for _ in 0..STEPS_MAX {
            let current = redirected.as_ref().unwrap_or(&request);
            step = match step {
                Step::Answer(mut answer) => {
                    answer.answers.splice(..0, aliases);
                    return self.count(request.respond(answer, into));
                }
                Step::Fail(code) => return self.count(request.respond_empty(code, into)),
                Step::Members(service) => {
                    let Some(zone) = self.look_up(service).await else {
                        break;
                    };
                    let authority = self.authority().for_zone(zone);
                    match redirected {
                        Some(_) => self.step(source, current, &authority),
                        None => self.first_step(source, current, &authority),
                    }
                }
                Step::ShortName(_) if self.is_local_name(source, &current.question.name).await => {
                    Step::Fail(ResponseCode::NXDomain)
                }
                Step::ShortName(target) | Step::Alias(target) => {
                    let data = RData::CNAME(CNAME(target.clone()));
                    aliases.push(Record::from_rdata(
                        current.question.name.clone(),
                        ALIAS_TTL_S,
                        data,
                    ));

                    let question = Query::query(target, request.question.query_type);
                    let Some(next) = Request::new(&question, request.transport) else {
                        break;
                    };
                    self.step_after_alias(source, redirected.insert(next))
                }
                Step::Forward(forward) if redirected.is_some() => {
                    let Some(message) = self.ask(source, &current.question, &forward).await else {
                        break;
                    };
                    let Message {
                        metadata,
                        answers,
                        authorities,
                        ..
                    } = message;
                    Step::Answer(Answer {
                        code: metadata.response_code,
                        answers,
                        authorities,
                        additionals: vec![],
                    })
                }
                Step::Forward(forward) => match self.forward(source, current, &forward).await {
                    Some(response)
                        if !(forward.is_part_of_search && is_upstream_failure(&response)) =>
                    {
                        *into = response;
                        return true;
                    }
                    _ if forward.is_part_of_search => Step::Fail(ResponseCode::NXDomain),
                    _ => break,
                },
            };
        }

        self.count(request.respond_empty(ResponseCode::ServFail, into))
    }

    /// The C library does not follow an alias itself, so we resolve its target for this machine,
    /// whatever the name.
    fn step_after_alias(&self, source: IpAddr, request: &Request) -> Step {
        let only_alias = || Step::Answer(Answer::empty(ResponseCode::NoError));
        if request.question.query_type == RecordType::CNAME {
            return only_alias();
        }
        match self.step(source, request, &self.authority()) {
            Step::Fail(ResponseCode::Refused) if self.forwarder.forwarding.is_host(source) => {
                Step::Forward(Forward::to(self.forwarder.upstreams(source)))
            }
            Step::Fail(ResponseCode::Refused) => only_alias(),
            step @ (Step::Answer(_)
            | Step::Fail(_)
            | Step::Members(_)
            | Step::ShortName(_)
            | Step::Alias(_)
            | Step::Forward(_)) => step,
        }
    }

    /// Asks other members about a service that the zone does not know.
    async fn look_up(&self, name: wire::Name) -> Option<Arc<Zone>> {
        let _permit = self.waiting.acquire(())?;
        let (reply, answer) = oneshot::channel();
        self.lookups.try_send(LookupRequest { name, reply }).ok()?;
        tokio::time::timeout(LOOKUP_TIMEOUT, answer)
            .await
            .ok()?
            .ok()?
            .ok()
    }

    /// Sends a query of our own on behalf of `source`, and parses the response.
    pub(super) async fn ask(
        &self,
        source: IpAddr,
        question: &Query,
        forward: &Forward,
    ) -> Option<Message> {
        for transport in [Transport::Udp, Transport::Tcp] {
            let response = self
                .forward(source, &Request::new(question, transport)?, forward)
                .await?;
            let message = Message::from_vec(&response).ok()?;
            if !message.metadata.truncation {
                return Some(message);
            }
        }
        None
    }

    /// Forwards a query within the quota of its source, and counts it.
    async fn forward(
        &self,
        source: IpAddr,
        request: &Request,
        forward: &Forward,
    ) -> Option<Vec<u8>> {
        let Some(_permit) = self.forwards.acquire(source) else {
            lock(&self.counters).forward_refused += 1;
            return None;
        };
        lock(&self.counters).forwarded += 1;
        let mut response = self
            .forwarder
            .forward(request, &forward.upstreams, &self.counters)
            .await;
        if let (None, Some(fallback)) = (&response, &forward.fallback) {
            response = self
                .forwarder
                .forward(request, fallback, &self.counters)
                .await;
        }
        if let Some(split) = self.forwarder.forwarding.split()
            && let Some(unrouted) = response.take()
        {
            response = self.route(&split, request, unrouted).await;
        }

        let mut counters = lock(&self.counters);
        counters.forward_answered += u64::from(response.is_some());
        counters.forward_failed += u64::from(response.is_none());
        response
    }

    /// Returns the response once a split tunnel has routes for its addresses.
    async fn route(
        &self,
        split: &SplitDomains,
        request: &Request,
        mut response: Vec<u8>,
    ) -> Option<Vec<u8>> {
        if let Some(servers) = split.servers_to_confirm(&request.question.name, &response) {
            let exit = self.forwarder.with_timeout(servers);
            response = self
                .forwarder
                .forward(request, &exit, &self.counters)
                .await?;
        }
        split.route(&response).await.then_some(response)
    }
}
