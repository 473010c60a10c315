//! The part of SPDY/3.1 that `kubectl port-forward` uses. Its library has no flow control, and only
//! the client opens streams.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use miniz_oxide::inflate::stream::{InflateState, inflate};
use miniz_oxide::{DataFormat, MZFlush};

use crate::limits::{BODY_MAX, STREAM_HEADERS_MAX};

pub(crate) const HEAD_LENGTH: usize = 8;
const MALFORMED: &str = "a SPDY frame is malformed";
/// The control bit and the version.
const CONTROL: u32 = 0x8003_0000;
const SYN_STREAM: u32 = CONTROL | 1;
const SYN_REPLY: u32 = CONTROL | 2;
const RST_STREAM: u32 = CONTROL | 3;
const PING: u32 = CONTROL | 6;
const FIN: u8 = 1;
/// The header of a zlib stream, and the checksum of its dictionary.
const ZLIB_HEAD_LENGTH: usize = 6;

/// The dictionary of header compression (section 2.6.10.1 of the specification) is these words,
/// each after its length, and then [`DICTIONARY_END`].
const DICTIONARY_WORDS: &str = "options,head,post,put,delete,trace,accept,accept-charset,accept-encoding,accept-language,accept-ranges,age,allow,authorization,cache-control,connection,content-base,content-encoding,content-language,content-length,content-location,content-md5,content-range,content-type,date,etag,expect,expires,from,host,if-match,if-modified-since,if-none-match,if-range,if-unmodified-since,last-modified,location,max-forwards,pragma,proxy-authenticate,proxy-authorization,range,referer,retry-after,server,te,trailer,transfer-encoding,upgrade,user-agent,vary,via,warning,www-authenticate,method,get,status,200 \
    OK,version,HTTP/1.1,url,public,set-cookie,keep-alive,origin";
const DICTIONARY_END: &str = "100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505203 \
    Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 \
    Unauthorized403 Forbidden404 Not Found500 Internal Server Error501 Not Implemented503 Service \
    UnavailableJan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, \
    Sat, Sun, \
    GMTchunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.";

/// A frame from the client.
pub(crate) enum Inbound<'a> {
    Open {
        stream: u32,
        headers: BTreeMap<String, String>,
    },
    Data {
        stream: u32,
        bytes: &'a [u8],
        is_last: bool,
    },
    Reset {
        stream: u32,
    },
    Ping(u32),
    Other,
}

/// The state of header compression, which spans all frames of a connection.
pub(crate) struct Codec {
    inflater: Box<InflateState>,
    has_read: bool,
    has_written: bool,
}

impl Codec {
    pub(crate) fn new() -> Self {
        let word = |word: &str| [&(word.len() as u32).to_be_bytes(), word.as_bytes()].concat();
        let dictionary: Vec<_> = DICTIONARY_WORDS
            .split(',')
            .flat_map(word)
            .chain(DICTIONARY_END.bytes())
            .collect();
        let mut inflater = InflateState::new_boxed(DataFormat::Raw);
        // The library has no preset dictionaries. Earlier output has the same effect.
        inflate(
            &mut inflater,
            &stored_block(&dictionary),
            &mut vec![0; dictionary.len()],
            MZFlush::None,
        );
        Self {
            inflater,
            has_read: false,
            has_written: false,
        }
    }

    pub(crate) fn parse<'a>(
        &mut self,
        head: [u8; HEAD_LENGTH],
        body: &'a [u8],
    ) -> Result<Inbound<'a>> {
        let first = || number(&mut &body[..]);
        Ok(match number(&mut &head[..])? {
            SYN_STREAM => Inbound::Open {
                stream: first()?,
                headers: self.headers(body.get(10..).context(MALFORMED)?)?,
            },
            RST_STREAM => Inbound::Reset { stream: first()? },
            PING => Inbound::Ping(first()?),
            stream @ ..0x8000_0000 => Inbound::Data {
                stream,
                bytes: body,
                is_last: head[4] & FIN != 0,
            },
            _ => Inbound::Other,
        })
    }

    /// The frame that accepts a stream. It has no headers.
    pub(crate) fn write_reply(&mut self, stream: u32) -> Vec<u8> {
        let zlib_head: &[u8] = if std::mem::replace(&mut self.has_written, true) {
            &[]
        } else {
            &[0x78, 0x01]
        };
        frame(
            SYN_REPLY,
            0,
            &[
                &stream.to_be_bytes(),
                zlib_head,
                &stored_block(&[0; 4]),
                &stored_block(&[]),
            ]
            .concat(),
        )
    }

    fn headers(&mut self, compressed: &[u8]) -> Result<BTreeMap<String, String>> {
        let start = if std::mem::replace(&mut self.has_read, true) {
            0
        } else {
            ZLIB_HEAD_LENGTH
        };
        let compressed = compressed.get(start..).context(MALFORMED)?;
        let mut buffer = [0; STREAM_HEADERS_MAX];
        let result = inflate(&mut self.inflater, compressed, &mut buffer, MZFlush::None);
        let is_whole =
            result.bytes_consumed == compressed.len() && result.bytes_written < buffer.len();
        ensure!(result.status.is_ok() && is_whole, MALFORMED);
        let mut rest = &buffer[..result.bytes_written];
        (0..number(&mut rest)?)
            .map(|_| Ok((text(&mut rest)?, text(&mut rest)?)))
            .collect()
    }
}

/// The bytes of the frame after its head.
pub(crate) fn body_length([.., high, middle, low]: [u8; HEAD_LENGTH]) -> Result<usize> {
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    ensure!(length <= BODY_MAX, MALFORMED);
    Ok(length)
}

pub(crate) fn write_data(stream: u32, bytes: &[u8]) -> Vec<u8> {
    frame(stream, 0, bytes)
}

pub(crate) fn write_end(stream: u32) -> Vec<u8> {
    frame(stream, FIN, &[])
}

pub(crate) fn write_ping(id: u32) -> Vec<u8> {
    frame(PING, 0, &id.to_be_bytes())
}

fn frame(start: u32, flags: u8, body: &[u8]) -> Vec<u8> {
    [
        &start.to_be_bytes()[..],
        &[flags],
        &(body.len() as u32).to_be_bytes()[1..],
        body,
    ]
    .concat()
}

/// A block of DEFLATE without compression.
fn stored_block(bytes: &[u8]) -> Vec<u8> {
    let length = bytes.len() as u16;
    [
        &[0][..],
        &length.to_le_bytes(),
        &(!length).to_le_bytes(),
        bytes,
    ]
    .concat()
}

fn number(bytes: &mut &[u8]) -> Result<u32> {
    let (number, rest) = bytes.split_first_chunk().context(MALFORMED)?;
    *bytes = rest;
    Ok(u32::from_be_bytes(*number))
}

fn text(bytes: &mut &[u8]) -> Result<String> {
    let length = number(bytes)? as usize;
    Ok(String::from_utf8_lossy(bytes.split_off(..length).context(MALFORMED)?).into_owned())
}
