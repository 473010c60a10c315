//! DNS messages: from the bytes of a query to the bytes of its response (RFC 1035, RFC 6891).
//!
//! All queries are parsed here. The header is checked before anything is allocated according to its
//! counts, and a message must have exactly one question (RFC 9619). Messages that are not queries
//! get no response, so that two servers never answer each other.

use hickory_proto::ProtoError;
use hickory_proto::op::{
    Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable, BinEncoder};

use super::authority::Answer;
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
    pub(super) has_records: bool,
    pub(super) is_truncated: bool,
}

/// A valid query. It has exactly one question, directly after the header.
pub(super) struct Request {
    pub(super) bytes: Vec<u8>,
    pub(super) transport: Transport,
    metadata: Metadata,
    pub(super) question: Query,
    /// End of the question section, in bytes from the start of the message.
    pub(super) question_end: usize,
    edns: Option<Edns>,
}

/// An error in a query, and the header fields needed to report it.
pub(super) struct Fault {
    metadata: Metadata,
    code: ResponseCode,
}

/// Length of the header, in bytes.
pub(super) const HEADER_LENGTH: usize = 12;
/// Length of an OPT record without options, in bytes.
const OPT_LENGTH: u16 = 11;

/// Parses a query. Returns `None` for messages that must not get a response.
pub(super) fn parse(bytes: &[u8], transport: Transport) -> Option<Result<Request, Fault>> {
    let mut decoder = BinDecoder::new(bytes);
    let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
    if metadata.message_type == MessageType::Response {
        // Answering a response could start an endless exchange between two servers.
        return None;
    }

    let fault = |code| Some(Err(Fault { metadata, code }));
    if metadata.op_code != OpCode::Query {
        return fault(ResponseCode::NotImp);
    }

    // Check the counts first, so that a header cannot make us allocate for records that it only
    // claims.
    if (counts.queries, counts.answers, counts.authorities) != (1, 0, 0) {
        return fault(ResponseCode::FormErr);
    }

    let Some(question) = parse_question(&mut decoder) else {
        return fault(ResponseCode::FormErr);
    };
    let question_end = decoder.index();

    // Of the additional records, only EDNS matters.
    let additionals = Message::read_records(
        &mut decoder,
        usize::from(counts.additionals),
        true,
        OpCode::Query,
    );
    let Ok((_, edns, _)) = additionals else {
        return fault(ResponseCode::FormErr);
    };

    Some(Ok(Request {
        bytes: bytes.to_vec(),
        transport,
        metadata,
        question,
        question_end,
        edns,
    }))
}

/// Parses the question. Rejects compression pointers: the name is the first in the message, so a
/// pointer has no valid target.
fn parse_question(decoder: &mut BinDecoder<'_>) -> Option<Query> {
    let question = Query::read(decoder).ok()?;
    let length: usize = question.name.iter().map(|label| 1 + label.len()).sum();
    (decoder.index() == HEADER_LENGTH + length + 1 + 4).then_some(question)
}

impl Fault {
    /// Writes the error response into `into`.
    pub(super) fn respond(&self, into: &mut Vec<u8>) -> Result<ResponseSummary, ProtoError> {
        let metadata = Metadata::response_from_request(&self.metadata);
        encode(
            metadata,
            None,
            &Answer::empty(self.code),
            UDP_ANSWER_LENGTH_MIN,
            into,
        )
    }
}

impl Request {
    /// A recursive query of our own. Returns `None` if it cannot be encoded.
    pub(super) fn new(question: &Query, transport: Transport) -> Option<Self> {
        // The id is set when the query is sent. Recursion is desired, and there is one question.
        const HEADER: [u8; HEADER_LENGTH] = [0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        parse(
            &[&HEADER[..], &question.to_bytes().ok()?].concat(),
            transport,
        )?
        .ok()
    }

    /// Writes a response with `answer` into `into`.
    pub(super) fn respond(
        &self,
        answer: Answer,
        into: &mut Vec<u8>,
    ) -> Result<ResponseSummary, ProtoError> {
        let limit = match (self.transport, &self.edns) {
            (Transport::Tcp, _) => u16::MAX,
            (Transport::Udp, None) => UDP_ANSWER_LENGTH_MIN,
            (Transport::Udp, Some(edns)) => edns
                .max_payload()
                .clamp(UDP_ANSWER_LENGTH_MIN, UDP_ANSWER_LENGTH_MAX),
        };
        let is_edns_known = self.edns.as_ref().is_none_or(|edns| edns.version() == 0);
        let answer = if is_edns_known {
            answer
        } else {
            Answer::empty(ResponseCode::BADVERS)
        };
        let mut metadata = Metadata::response_from_request(&self.metadata);
        metadata.authoritative =
            matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
        encode(metadata, Some(self), &answer, limit, into)
    }

    /// Writes a response without records into `into`. Without an SOA record, resolvers do not cache
    /// it (RFC 2308 section 5).
    pub(super) fn respond_empty(
        &self,
        code: ResponseCode,
        into: &mut Vec<u8>,
    ) -> Result<ResponseSummary, ProtoError> {
        let metadata = Metadata::response_from_request(&self.metadata);
        encode(
            metadata,
            Some(self),
            &Answer::empty(code),
            UDP_ANSWER_LENGTH_MIN,
            into,
        )
    }
}

/// Writes a message of at most `limit` bytes. If the answer or authority section does not fit, it
/// is cut and the TC bit is set. Additional records that do not fit are left out without setting
/// it.
fn encode(
    mut metadata: Metadata,
    request: Option<&Request>,
    answer: &Answer,
    limit: u16,
    into: &mut Vec<u8>,
) -> Result<ResponseSummary, ProtoError> {
    let has_edns = request.is_some_and(|request| request.edns.is_some());
    into.clear();
    let mut encoder = BinEncoder::new(into);
    encoder.set_max_size(if has_edns { limit - OPT_LENGTH } else { limit });
    let header = encoder.place::<Header>()?;

    let mut counts = HeaderCounts::default();
    if let Some(request) = request {
        request.question.emit(&mut encoder)?;
        counts.queries = 1;
    }

    let mut is_whole;
    (counts.answers, is_whole) = emit(&mut encoder, &answer.answers)?;
    if is_whole {
        (counts.authorities, is_whole) = emit(&mut encoder, &answer.authorities)?;
    }
    if is_whole {
        (counts.additionals, _) = emit(&mut encoder, &answer.additionals)?;
    }

    if has_edns {
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_ANSWER_LENGTH_MAX)
            .set_rcode_high(answer.code.high());
        encoder.set_max_size(limit);
        Record::from(&edns).emit(&mut encoder)?;
        counts.additionals += 1;
    }

    metadata.response_code = answer.code;
    metadata.truncation = !is_whole;
    header.replace(&mut encoder, Header { metadata, counts })?;
    // If a record did not fit, the buffer still contains its beginning.
    let end = encoder.offset();
    into.truncate(end);

    Ok(ResponseSummary {
        code: answer.code,
        has_records: !answer.answers.is_empty(),
        is_truncated: !is_whole,
    })
}

/// Writes records while they fit. Returns their number, and whether all were written.
fn emit(encoder: &mut BinEncoder<'_>, records: &[Record]) -> Result<(u16, bool), ProtoError> {
    let (count, is_whole) = match encoder.emit_all(records.iter()) {
        Ok(count) => (count, true),
        Err(ProtoError::NotAllRecordsWritten { count, .. }) => (count, false),
        Err(error) => return Err(error),
    };
    Ok((
        u16::try_from(count).expect("a message of 64 KiB has fewer records"),
        is_whole,
    ))
}

#[cfg(test)]
mod tests;
