//! DNS messages: from the bytes of a query to the bytes of its response (RFC 1035, RFC 6891).
//!
//! All queries are parsed here. The header is checked before anything is allocated according to its counts, and a
//! message must have exactly one question (RFC 9619). Messages that are not queries get no response, so that two
//! servers never answer each other.

use hickory_proto::ProtoError;
use hickory_proto::op::{
    Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};

use super::authority::{Answer, Authority};
use super::limits::{UDP_ANSWER_LENGTH_MAX, UDP_ANSWER_LENGTH_MIN};

/// The transport of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// Properties of a response, for the counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResponseSummary {
    pub(super) code: ResponseCode,
    /// Whether the name exists but has no records of the requested type.
    pub(super) is_without_data: bool,
    pub(super) is_truncated: bool,
}

/// A valid query.
struct Request {
    metadata: Metadata,
    question: Query,
    /// End of the question section, in bytes from the start of the message.
    end: usize,
    edns: Option<Edns>,
}

/// An error in a query, and the header fields needed to report it.
struct Fault {
    metadata: Metadata,
    code: ResponseCode,
}

/// Length of the header, in bytes.
const HEADER_LENGTH: usize = 12;
/// Length of an OPT record without options, in bytes.
const OPT_LENGTH: u16 = 11;

/// Writes the response to `request` into `answer`. Returns `None` if the request gets no response.
pub(super) fn respond(
    request: &[u8],
    transport: Transport,
    authority: &Authority,
    answer: &mut Vec<u8>,
) -> Option<ResponseSummary> {
    let outcome = match parse(request)? {
        Ok(request) => respond_to(&request, transport, authority, answer),
        Err(Fault { metadata, code }) => {
            let metadata = response(&metadata, code);
            encode(metadata, None, &Answer::empty(code), None, UDP_ANSWER_LENGTH_MIN, answer)
        }
    };
    // Responses are truncated to fit, so an error here is a bug of ours.
    outcome.inspect_err(|error| tracing::warn!(%error, "a DNS answer cannot be encoded")).ok()
}

/// Writes a SERVFAIL response into `answer`. Returns `None` if the request gets no response.
pub(super) fn respond_servfail(request: &[u8], answer: &mut Vec<u8>) -> Option<ResponseSummary> {
    respond_empty(request, ResponseCode::ServFail, answer)
}

/// Writes an NXDOMAIN response into `answer`, without an SOA record, so that resolvers do not cache it (RFC 2308
/// section 5). Returns `None` if the request gets no response.
pub(super) fn respond_nxdomain(request: &[u8], answer: &mut Vec<u8>) -> Option<ResponseSummary> {
    respond_empty(request, ResponseCode::NXDomain, answer)
}

fn respond_empty(request: &[u8], code: ResponseCode, answer: &mut Vec<u8>) -> Option<ResponseSummary> {
    let request = parse(request)?.ok()?;
    let metadata = response(&request.metadata, code);
    let empty = Answer::empty(code);
    let edns = request.edns.as_ref().map(|_| own_edns(code));
    encode(metadata, Some(&request.question), &empty, edns.as_ref(), UDP_ANSWER_LENGTH_MIN, answer).ok()
}

/// The question of a request, and the end of the question section in bytes from the start of the message.
pub(super) fn parse_question_of(request: &[u8]) -> Option<(Query, usize)> {
    let request = parse(request)?.ok()?;
    Some((request.question, request.end))
}

/// The service that the response to `request` depends on, if the zone does not know it.
pub(super) fn unknown(request: &[u8], authority: &Authority) -> Option<wire::Name> {
    if authority.knows_all() {
        return None;
    }
    authority.unknown(parse(request)?.ok()?.question.name())
}

fn respond_to(
    request: &Request,
    transport: Transport,
    authority: &Authority,
    into: &mut Vec<u8>,
) -> Result<ResponseSummary, ProtoError> {
    let limit = match (transport, &request.edns) {
        (Transport::Tcp, _) => u16::MAX,
        (Transport::Udp, None) => UDP_ANSWER_LENGTH_MIN,
        (Transport::Udp, Some(edns)) => {
            edns.max_payload().clamp(UDP_ANSWER_LENGTH_MIN, UDP_ANSWER_LENGTH_MAX)
        }
    };
    let is_edns_known = request.edns.as_ref().is_none_or(|edns| edns.version() == 0);
    let answer = if is_edns_known {
        authority.answer(&request.question)
    } else {
        Answer::empty(ResponseCode::BADVERS)
    };
    let mut metadata = response(&request.metadata, answer.code);
    metadata.authoritative = matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
    let edns = request.edns.as_ref().map(|_| own_edns(answer.code));
    encode(metadata, Some(&request.question), &answer, edns.as_ref(), limit, into)
}

/// Parses a query. Returns `None` for messages that must not get a response.
fn parse(bytes: &[u8]) -> Option<Result<Request, Fault>> {
    let mut decoder = BinDecoder::new(bytes);
    let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
    if metadata.message_type == MessageType::Response {
        return None;
    }
    let fault = |code| Some(Err(Fault { metadata, code }));
    if metadata.op_code != OpCode::Query {
        return fault(ResponseCode::NotImp);
    }
    if (counts.queries, counts.answers, counts.authorities) != (1, 0, 0) {
        return fault(ResponseCode::FormErr);
    }
    let Some(question) = parse_question(&mut decoder) else { return fault(ResponseCode::FormErr) };
    let end = decoder.index();
    match Message::read_records(&mut decoder, usize::from(counts.additionals), true, OpCode::Query) {
        Ok((_, edns, _)) => Some(Ok(Request { metadata, question, end, edns })),
        Err(_) => fault(ResponseCode::FormErr),
    }
}

/// Parses the question. Rejects compression pointers: the name is the first in the message, so a pointer has no valid
/// target.
fn parse_question(decoder: &mut BinDecoder<'_>) -> Option<Query> {
    let question = Query::read(decoder).ok()?;
    let length: usize = question.name.iter().map(|label| 1 + label.len()).sum();
    (decoder.index() == HEADER_LENGTH + length + 1 + 4).then_some(question)
}

fn response(request: &Metadata, code: ResponseCode) -> Metadata {
    let mut metadata = Metadata::response_from_request(request);
    metadata.response_code = code;
    metadata
}

fn own_edns(code: ResponseCode) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_ANSWER_LENGTH_MAX).set_rcode_high(code.high());
    edns
}

/// Writes a message of at most `limit` bytes. If the answer or authority section does not fit, it is cut and the TC bit
/// is set. Additional records that do not fit are left out without setting it.
fn encode(
    mut metadata: Metadata,
    question: Option<&Query>,
    answer: &Answer,
    edns: Option<&Edns>,
    limit: u16,
    into: &mut Vec<u8>,
) -> Result<ResponseSummary, ProtoError> {
    into.clear();
    let mut encoder = BinEncoder::new(into);
    encoder.set_max_size(limit - edns.map_or(0, |_| OPT_LENGTH));
    let header = encoder.place::<Header>()?;
    let mut counts = HeaderCounts::default();
    if let Some(question) = question {
        question.emit(&mut encoder)?;
        counts.queries = 1;
    }
    let mut is_whole = true;
    for (section, count) in
        [(&answer.answers, &mut counts.answers), (&answer.authorities, &mut counts.authorities)]
    {
        if is_whole {
            (*count, is_whole) = emit(&mut encoder, section)?;
        }
    }
    if is_whole {
        (counts.additionals, _) = emit(&mut encoder, &answer.additionals)?;
    }
    if let Some(edns) = edns {
        encoder.set_max_size(limit);
        Record::from(edns).emit(&mut encoder)?;
        counts.additionals += 1;
    }
    metadata.truncation = !is_whole;
    header.replace(&mut encoder, Header { metadata, counts })?;
    // If a record did not fit, the buffer still contains its beginning.
    let end = encoder.offset();
    into.truncate(end);
    let is_without_data = metadata.response_code == ResponseCode::NoError && answer.answers.is_empty();
    Ok(ResponseSummary { code: metadata.response_code, is_without_data, is_truncated: !is_whole })
}

/// Writes records while they fit. Returns their number, and whether all were written.
fn emit(encoder: &mut BinEncoder<'_>, records: &[Record]) -> Result<(u16, bool), ProtoError> {
    let (count, is_whole) = match encoder.emit_all(records.iter()) {
        Ok(count) => (count, true),
        Err(ProtoError::NotAllRecordsWritten { count, .. }) => (count, false),
        Err(error) => return Err(error),
    };
    Ok((u16::try_from(count).expect("a message of 64 KiB has fewer records"), is_whole))
}

#[cfg(test)]
mod tests;
