//! Counters of DNS queries and responses.

use std::sync::atomic::{AtomicU64, Ordering};

use hickory_proto::op::ResponseCode;

use super::message::ResponseSummary;

/// The counters since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counted {
    /// Messages of any kind from sources that may send queries.
    pub questions: u64,
    /// Responses with records.
    pub found: u64,
    /// Responses for names that exist but have no records of the requested type.
    pub without_data: u64,
    /// Responses for names that do not exist (NXDOMAIN).
    pub not_found: u64,
    /// Refused queries, for names outside our domain (REFUSED).
    pub refused: u64,
    /// Responses to malformed or unsupported queries (FORMERR, NOTIMP, BADVERS), and SERVFAIL.
    pub faulty: u64,
    /// Responses that were truncated.
    pub truncated: u64,
    /// Responses that the socket did not accept.
    pub send_errors: u64,
    /// Datagrams and connections from sources that may not send queries.
    pub unauthorized: u64,
    /// Connections above the limit.
    pub connections_refused: u64,
    /// Queries that were forwarded to the host's resolvers or the exit.
    pub forwarded: u64,
    /// Forwarded queries that an upstream answered.
    pub forward_answered: u64,
    /// Forwarded queries that no upstream answered in time (SERVFAIL).
    pub forward_failed: u64,
    /// Queries that were not forwarded because too many were in progress (SERVFAIL).
    pub forward_refused: u64,
    /// Messages from upstreams that did not match the query.
    pub upstream_invalid: u64,
}

/// The counters. One thread writes them, any thread may read them.
#[derive(Debug, Default)]
pub(super) struct Counters {
    questions: AtomicU64,
    found: AtomicU64,
    without_data: AtomicU64,
    not_found: AtomicU64,
    refused: AtomicU64,
    faulty: AtomicU64,
    truncated: AtomicU64,
    send_errors: AtomicU64,
    unauthorized: AtomicU64,
    connections_refused: AtomicU64,
    forwarded: AtomicU64,
    forward_answered: AtomicU64,
    forward_failed: AtomicU64,
    forward_refused: AtomicU64,
    upstream_invalid: AtomicU64,
}

impl Counters {
    pub(super) fn question(&self) {
        count(&self.questions);
    }

    pub(super) fn answered(&self, outcome: ResponseSummary) {
        let ResponseSummary { code, is_without_data, is_truncated } = outcome;
        let known = [
            (ResponseCode::NoError, if is_without_data { &self.without_data } else { &self.found }),
            (ResponseCode::NXDomain, &self.not_found),
            (ResponseCode::Refused, &self.refused),
        ];
        count(
            known.into_iter().find(|(known, _)| *known == code).map_or(&self.faulty, |(_, counter)| counter),
        );
        if is_truncated {
            count(&self.truncated);
        }
    }

    pub(super) fn send_errors(&self) {
        count(&self.send_errors);
    }

    pub(super) fn stranger(&self) {
        count(&self.unauthorized);
    }

    pub(super) fn connection_refused(&self) {
        count(&self.connections_refused);
    }

    pub(super) fn forwarded(&self) {
        count(&self.forwarded);
    }

    pub(super) fn forward_answered(&self) {
        count(&self.forward_answered);
    }

    pub(super) fn forward_failed(&self) {
        count(&self.forward_failed);
    }

    pub(super) fn forward_refused(&self) {
        count(&self.forward_refused);
    }

    pub(super) fn upstream_invalid(&self) {
        count(&self.upstream_invalid);
    }

    pub(super) fn counted(&self) -> Counted {
        let of = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counted {
            questions: of(&self.questions),
            found: of(&self.found),
            without_data: of(&self.without_data),
            not_found: of(&self.not_found),
            refused: of(&self.refused),
            faulty: of(&self.faulty),
            truncated: of(&self.truncated),
            send_errors: of(&self.send_errors),
            unauthorized: of(&self.unauthorized),
            connections_refused: of(&self.connections_refused),
            forwarded: of(&self.forwarded),
            forward_answered: of(&self.forward_answered),
            forward_failed: of(&self.forward_failed),
            forward_refused: of(&self.forward_refused),
            upstream_invalid: of(&self.upstream_invalid),
        }
    }
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
