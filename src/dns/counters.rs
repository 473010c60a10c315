//! Counters of DNS queries and responses.

use hickory_proto::op::ResponseCode;

use super::message::ResponseSummary;

/// The counters since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    /// Messages of any kind from sources that may send queries.
    pub queries: u64,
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

impl Counters {
    pub(super) fn count_response(&mut self, response: ResponseSummary) {
        match (response.code, response.has_records) {
            (ResponseCode::NoError, true) => self.found += 1,
            (ResponseCode::NoError, false) => self.without_data += 1,
            (ResponseCode::NXDomain, _) => self.not_found += 1,
            (ResponseCode::Refused, _) => self.refused += 1,
            _ => self.faulty += 1,
        }
        self.truncated += u64::from(response.is_truncated);
    }
}
