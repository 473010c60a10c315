//! Decides who answers a query, and follows it through other members, aliases and upstreams.

use std::net::IpAddr;
use std::sync::Arc;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use overlay::Zone;
use tokio::sync::oneshot;

use super::Server;
use crate::dns::LookupRequest;
use crate::dns::authority::{Answer, Authority, is_supported};
use crate::dns::forward::{Upstreams, is_upstream_failure, may_leave};
use crate::dns::limits::{LOOKUP_TIMEOUT, NEGATIVE_TTL_S, SHORT_NAME_TIMEOUT, STEPS_MAX};
use crate::dns::message::{Request, Transport};
use crate::sync::lock;

/// The next step towards a response.
pub(super) enum Step {
    /// Respond with these records.
    Answer(Answer),
    /// Respond with this code, which resolvers do not cache.
    Fail(ResponseCode),
    /// Ask other members about a service that the zone does not know.
    Members(wire::Name),
    /// Continue with this full name, unless the local network has the short name.
    ShortName(Name),
    /// Ask other servers.
    Forward(Forward),
}

/// How a query is forwarded.
pub(super) struct Forward {
    upstreams: Upstreams,
    /// Whether a failure becomes NXDOMAIN, so that the program continues with its next search domain.
    is_part_of_search: bool,
}

impl Server {
    /// Decides the first step for a query.
    pub(super) fn step(&self, source: IpAddr, request: &Request, authority: &Authority) -> Step {
        let question = &request.question;
        if !is_supported(question) {
            return Step::Answer(Answer::empty(ResponseCode::Refused));
        }
        if let Some(service) = authority.unknown(&question.name) {
            return Step::Members(service);
        }
        if let Some(full) = authority.full_name(&question.name).filter(|full| authority.may_exist(full)) {
            return Step::ShortName(full);
        }
        let answer = authority.answer(question);
        if answer.code == ResponseCode::Refused {
            self.step_outside(source, request)
        } else {
            Step::Answer(answer)
        }
    }

    /// Decides the step for a name outside our domain.
    fn step_outside(&self, source: IpAddr, request: &Request) -> Step {
        let question = &request.question;
        let forwarding = &self.forwarder.forwarding;
        // The host's own queries always go to the servers that it used before: its site may have names of one label, or
        // below `internal`.
        let is_host = forwarding.is_served_host(source);
        if !forwarding.is_permitted(source) || (is_host && self.forwarder.is_forwarding_loop(request)) {
            return Step::Fail(ResponseCode::Refused);
        }
        if !is_host && !may_leave(question) {
            return Step::Fail(ResponseCode::NXDomain);
        }
        let mut upstreams = self.forwarder.upstreams(source);
        let is_part_of_search = is_host && self.precedes_our_short_name(&question.name);
        if is_part_of_search {
            upstreams.timeout = SHORT_NAME_TIMEOUT;
        }
        Step::Forward(Forward { upstreams, is_part_of_search })
    }

    /// Takes the steps that depend on others, then writes the response into `into`: SERVFAIL if they do not reply in time
    /// or too many queries are waiting. Returns whether there is a response.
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
                Step::Members(service) => match self.look_up(service).await {
                    Some(zone) => self.step(source, current, &Authority::new(self.domain.clone(), zone)),
                    None => break,
                },
                Step::ShortName(_) if self.is_local_name(source, &current.question.name).await => {
                    Step::Fail(ResponseCode::NXDomain)
                }
                Step::ShortName(target) => {
                    let data = RData::CNAME(CNAME(target.clone()));
                    aliases.push(Record::from_rdata(current.question.name.clone(), NEGATIVE_TTL_S, data));
                    let question = Query::query(target, request.question.query_type);
                    let Some(next) = Request::new(&question, request.transport) else { break };
                    self.step_after_alias(source, redirected.insert(next), &self.authority())
                }
                Step::Forward(forward) => match self.forward(source, current, &forward.upstreams).await {
                    Some(response) if !(forward.is_part_of_search && is_upstream_failure(&response)) => {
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

    fn step_after_alias(&self, source: IpAddr, request: &Request, authority: &Authority) -> Step {
        if request.question.query_type == RecordType::CNAME {
            return Step::Answer(Answer::empty(ResponseCode::NoError));
        }
        self.step(source, request, authority)
    }

    /// Asks other members about a service that the zone does not know.
    async fn look_up(&self, name: wire::Name) -> Option<Arc<Zone>> {
        let _permit = self.waiting.acquire(())?;
        let (reply, answer) = oneshot::channel();
        self.lookups.try_send(LookupRequest { name, reply }).ok()?;
        tokio::time::timeout(LOOKUP_TIMEOUT, answer).await.ok()?.ok()?.ok()
    }

    /// Sends a query of our own on behalf of `source`, and parses the response.
    pub(super) async fn ask(
        &self,
        source: IpAddr,
        question: &Query,
        upstreams: &Upstreams,
    ) -> Option<Message> {
        for transport in [Transport::Udp, Transport::Tcp] {
            let response = self.forward(source, &Request::new(question, transport)?, upstreams).await?;
            let message = Message::from_vec(&response).ok()?;
            if !message.metadata.truncation {
                return Some(message);
            }
        }
        None
    }

    /// Forwards a query within the quota of its source, and counts it.
    async fn forward(&self, source: IpAddr, request: &Request, upstreams: &Upstreams) -> Option<Vec<u8>> {
        let Some(_permit) = self.forwards.acquire(source) else {
            lock(&self.counters).forward_refused += 1;
            return None;
        };
        lock(&self.counters).forwarded += 1;
        let response = self.forwarder.forward(request, upstreams, &self.counters).await;
        let mut counters = lock(&self.counters);
        counters.forward_answered += u64::from(response.is_some());
        counters.forward_failed += u64::from(response.is_none());
        response
    }
}
