//! Sends one query to one upstream and receives the response.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

use crate::dns::counters::Counters;
use crate::dns::limits::{INVALID_ANSWERS_MAX, UPSTREAM_ANSWER_LENGTH_MAX};
use crate::dns::message::Transport;
use platform::entropy;

/// Length of the header, in bytes.
const HEADER_LENGTH: usize = 12;
/// Length of the id at the start of the header, in bytes.
const ID_LENGTH: usize = 2;
/// Length of the type and class at the end of a question, in bytes.
const KIND_LENGTH: usize = 4;

/// A valid query. It has exactly one question, directly after the header.
pub(super) struct Question<'a> {
    pub(super) bytes: &'a [u8],
    /// End of the question section, in bytes from the start of the message.
    pub(super) end: usize,
}

/// Sends the query and returns the first response that matches it, with the original id. Has no timeout of its own.
pub(super) async fn exchange(
    upstream: SocketAddr,
    transport: Transport,
    question: &Question<'_>,
    counters: &Counters,
) -> io::Result<Vec<u8>> {
    // A random id and, from the kernel, a random source port make the response hard to forge (RFC 5452 section 9.2).
    let mut asked = question.bytes.to_vec();
    entropy::fill(&mut asked[..ID_LENGTH]);
    let mut answer = match transport {
        Transport::Udp => by_udp(upstream, &asked, question.end, counters).await?,
        Transport::Tcp => by_tcp(upstream, &asked, question.end, counters).await?,
    };
    answer[..ID_LENGTH].copy_from_slice(&question.bytes[..ID_LENGTH]);
    Ok(answer)
}

/// Whether a response is an error that another upstream may not return.
pub(super) fn is_upstream_failure(answer: &[u8]) -> bool {
    const SERVFAIL: u8 = 2;
    const NOTIMP: u8 = 4;
    const REFUSED: u8 = 5;
    matches!(answer[3] & 15, SERVFAIL | NOTIMP | REFUSED)
}

async fn by_udp(upstream: SocketAddr, asked: &[u8], end: usize, counters: &Counters) -> io::Result<Vec<u8>> {
    let any = match upstream {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    // From now on, the kernel drops datagrams from other sources.
    socket.connect(upstream).await?;
    socket.send(asked).await?;
    let mut answer = vec![0; UPSTREAM_ANSWER_LENGTH_MAX];
    for _ in 0..INVALID_ANSWERS_MAX {
        let length = socket.recv(&mut answer).await?;
        if fits(asked, end, &answer[..length]) {
            answer.truncate(length);
            return Ok(answer);
        }
        counters.upstream_invalid();
    }
    Err(invalid_response())
}

async fn by_tcp(upstream: SocketAddr, asked: &[u8], end: usize, counters: &Counters) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(upstream).await?;
    let length = u16::try_from(asked.len()).expect("a question is at most QUESTION_LENGTH_MAX long");
    stream.write_all(&[&length.to_be_bytes(), asked].concat()).await?;
    let mut answer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut answer).await?;
    if fits(asked, end, &answer) {
        return Ok(answer);
    }
    counters.upstream_invalid();
    Err(invalid_response())
}

fn invalid_response() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its answers are to other questions")
}

/// Whether a response matches the query in id, name, type and class. Upstreams may change the case of the name.
fn fits(asked: &[u8], end: usize, answer: &[u8]) -> bool {
    const RESPONSE: u8 = 0x80;
    const OPCODE: u8 = 0x78;
    let Some(answer) = answer.get(..end) else { return false };
    let kind = end - KIND_LENGTH;
    answer[..ID_LENGTH] == asked[..ID_LENGTH]
        && answer[2] & (RESPONSE | OPCODE) == RESPONSE
        && answer[4..6] == [0, 1]
        && answer[HEADER_LENGTH..kind].eq_ignore_ascii_case(&asked[HEADER_LENGTH..kind])
        && answer[kind..] == asked[kind..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_must_match_the_id_and_question_of_the_query() {
        let asked = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x01a\x03org\0\0\x41\0\x01".to_vec();
        let end = asked.len();
        let mut good = asked.clone();
        good[2] |= 0x80;
        good.extend(b"more");
        assert!(fits(&asked, end, &good));
        let mut other_case = good.clone();
        other_case[13] = b'A';
        assert!(fits(&asked, end, &other_case));
        // Id, response bit, opcode, number of questions, name, type (a letter that differs only in case), class.
        for (at, byte) in [(0, 0x13), (1, 0), (2, 1), (2, 0x91), (5, 2), (13, b'b'), (20, 0x61), (22, 3)] {
            let mut bad = good.clone();
            bad[at] = byte;
            assert!(!fits(&asked, end, &bad), "{at}");
        }
        assert!(!fits(&asked, end, &good[..end - 1]) && !fits(&asked, end, b""));
    }
}
