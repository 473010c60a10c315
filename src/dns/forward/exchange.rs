//! Sends one query to one upstream and receives the response.

use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::dns::counters::Counters;
use crate::dns::limits::{INVALID_ANSWERS_MAX, UPSTREAM_ANSWER_LENGTH_MAX};
use crate::dns::message::{HEADER_LENGTH, Request, Transport};
use crate::net::Network;
use platform::entropy;
use platform::sync::lock;

/// Length of the id at the start of the header, in bytes.
const ID_LENGTH: usize = 2;
/// Length of the type and class at the end of a question, in bytes.
const KIND_LENGTH: usize = 4;

/// Sends the query and returns the first response that matches it, with the original id. Has no
/// timeout of its own.
pub(super) async fn exchange(
    network: &Network,
    upstream: SocketAddr,
    request: &Request,
    counters: &Mutex<Counters>,
) -> io::Result<Vec<u8>> {
    // A random id and, from the kernel, a random source port make the response hard to forge (RFC
    // 5452 section 9.2).
    let mut query = request.bytes.clone();
    entropy::fill(&mut query[..ID_LENGTH]);
    let accept = |answer: &[u8]| {
        let is_valid = fits(&query, request.question_end, answer);
        lock(counters).upstream_invalid += u64::from(!is_valid);
        is_valid
    };
    let answer = match request.transport {
        Transport::Udp => by_udp(network, upstream, &query, accept).await?,
        Transport::Tcp => {
            Some(by_tcp(network, upstream, &query).await?).filter(|answer| accept(answer))
        }
    };
    let mut answer =
        answer.ok_or_else(|| io::Error::other("its answers are to other questions"))?;
    answer[..ID_LENGTH].copy_from_slice(&request.bytes[..ID_LENGTH]);
    Ok(answer)
}

/// Whether a response is an error that another upstream may not return.
pub(in crate::dns) fn is_upstream_failure(answer: &[u8]) -> bool {
    const SERVFAIL: u8 = 2;
    const NOTIMP: u8 = 4;
    const REFUSED: u8 = 5;
    matches!(answer[3] & 15, SERVFAIL | NOTIMP | REFUSED)
}

async fn by_udp(
    network: &Network,
    upstream: SocketAddr,
    query: &[u8],
    accept: impl Fn(&[u8]) -> bool,
) -> io::Result<Option<Vec<u8>>> {
    let socket = network.connect_udp(upstream).await?;
    socket.send(query).await?;
    let mut answer = vec![0; UPSTREAM_ANSWER_LENGTH_MAX];
    for _ in 0..INVALID_ANSWERS_MAX {
        let length = socket.recv(&mut answer).await?;
        if accept(&answer[..length]) {
            answer.truncate(length);
            return Ok(Some(answer));
        }
    }
    Ok(None)
}

async fn by_tcp(network: &Network, upstream: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = network.connect(upstream).await?;
    let length =
        u16::try_from(query.len()).expect("a question is at most QUESTION_LENGTH_MAX long");
    stream
        .write_all(&[&length.to_be_bytes(), query].concat())
        .await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

/// Whether a response matches the query in id, name, type and class. Upstreams may change the case
/// of the name.
pub(in crate::dns) fn fits(query: &[u8], end: usize, answer: &[u8]) -> bool {
    const RESPONSE: u8 = 0x80;
    const OPCODE: u8 = 0x78;
    let Some(answer) = answer.get(..end) else {
        return false;
    };
    let kind = end - KIND_LENGTH;
    answer[..ID_LENGTH] == query[..ID_LENGTH]
        && answer[2] & (RESPONSE | OPCODE) == RESPONSE
        && answer[4..6] == [0, 1]
        && answer[HEADER_LENGTH..kind].eq_ignore_ascii_case(&query[HEADER_LENGTH..kind])
        && answer[kind..] == query[kind..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_must_match_the_id_and_question_of_the_query() {
        let query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x01a\x03org\0\0\x41\0\x01".to_vec();
        let end = query.len();
        let mut good = query.clone();
        good[2] |= 0x80;
        good.extend(b"more");
        assert!(fits(&query, end, &good));
        let mut other_case = good.clone();
        other_case[13] = b'A';
        assert!(fits(&query, end, &other_case));
        // Id, response bit, opcode, number of questions, name, type (a letter that differs only in
        // case), class.
        for (at, byte) in [
            (0, 0x13),
            (1, 0),
            (2, 1),
            (2, 0x91),
            (5, 2),
            (13, b'b'),
            (20, 0x61),
            (22, 3),
        ] {
            let mut bad = good.clone();
            bad[at] = byte;
            assert!(!fits(&query, end, &bad), "{at}");
        }
        assert!(!fits(&query, end, &good[..end - 1]) && !fits(&query, end, b""));
    }
}
