//! The subset of MessagePack that the package's codec, msgpackr, writes and reads without throwing.
//!
//! Values stay in their encoded form, so a payload is forwarded byte for byte and costs no
//! allocation.

use crate::limits::{DEPTH_MAX, FIELDS_MAX, TEXT_MAX};

/// JavaScript's `undefined`.
pub(crate) const UNDEFINED: &[u8] = &[0xd4, 0, 0];

/// A value to encode.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Text(&'a str),
    Texts(&'a [String]),
    Map(&'a [(&'a str, Value<'a>)]),
    Encoded(&'a [u8]),
}

impl Value<'_> {
    pub(crate) fn write(self, output: &mut Vec<u8>) {
        // The limits on names keep all lengths within 16 bits.
        let mut head =
            |marker, length: usize| output.extend([marker, (length >> 8) as u8, length as u8]);
        match self {
            Self::Text(text) => {
                head(0xda, text.len());
                output.extend(text.as_bytes());
            }
            Self::Texts(texts) => {
                head(0xdc, texts.len());
                texts
                    .iter()
                    .for_each(|text| Value::Text(text).write(output));
            }
            Self::Map(fields) => {
                head(0xde, fields.len());
                for (name, value) in fields {
                    Value::Text(name).write(output);
                    value.write(output);
                }
            }
            Self::Encoded(bytes) => output.extend(bytes),
        }
    }
}

/// A map with valid, still encoded values.
pub(crate) struct Fields<'a>(Vec<(&'a str, &'a [u8])>);

impl<'a> Fields<'a> {
    pub(crate) fn parse(mut input: &'a [u8]) -> Option<Self> {
        let Head::Map(count @ ..=FIELDS_MAX) = head(&mut input)? else {
            return None;
        };
        let fields = (0..count).map(|_| Some((text(&mut input)?, value(&mut input, DEPTH_MAX)?)));
        let fields = fields.collect::<Option<_>>()?;
        input.is_empty().then_some(Self(fields))
    }

    pub(crate) fn encoded(&self, name: &str) -> Option<&'a [u8]> {
        self.0
            .iter()
            .find(|field| field.0 == name)
            .map(|field| field.1)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&'a str> {
        text(&mut self.encoded(name)?)
    }

    pub(crate) fn texts(&self, name: &str, count_max: usize) -> Option<Vec<String>> {
        let mut input = self.encoded(name)?;
        let Head::Array(count) = head(&mut input)? else {
            return None;
        };
        (count <= count_max).then(|| {
            (0..count)
                .map(|_| text(&mut input).map(String::from))
                .collect()
        })?
    }
}

/// Whether the input is exactly one value that a client can decode.
pub(crate) fn is_valid(mut input: &[u8]) -> bool {
    value(&mut input, DEPTH_MAX).is_some() && input.is_empty()
}

enum Head<'a> {
    Text(&'a [u8]),
    Primitive,
    Object,
    Array(usize),
    Map(usize),
}

fn text<'a>(input: &mut &'a [u8]) -> Option<&'a str> {
    let Head::Text(bytes) = head(input)? else {
        return None;
    };
    str::from_utf8(bytes)
        .ok()
        .filter(|text| text.len() <= TEXT_MAX)
}

fn value<'a>(input: &mut &'a [u8], depth: usize) -> Option<&'a [u8]> {
    let start = *input;
    let depth = depth.checked_sub(1)?;
    match head(input)? {
        Head::Array(count) => (0..count).try_for_each(|_| value(input, depth).map(drop))?,
        Head::Map(count) => {
            for _ in 0..count {
                // msgpackr throws if a key is an object.
                let (Head::Text(_) | Head::Primitive) = head(input)? else {
                    return None;
                };
                value(input, depth)?;
            }
        }
        Head::Text(_) | Head::Primitive | Head::Object => {}
    }
    start.get(..start.len() - input.len())
}

/// Reads a scalar, or the header of a collection.
fn head<'a>(input: &mut &'a [u8]) -> Option<Head<'a>> {
    let marker = usize::from(*input.split_off_first()?);
    let mut take = |count: usize| input.split_off(..count);
    let number = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    };
    match marker {
        0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0.. => Some(Head::Primitive),
        0x80..=0x8f => Some(Head::Map(marker - 0x80)),
        0x90..=0x9f => Some(Head::Array(marker - 0x90)),
        0xa0..=0xbf => take(marker - 0xa0).map(Head::Text),
        0xc4..=0xc6 => take(1 << (marker - 0xc4))
            .map(number)
            .and_then(take)
            .map(|_| Head::Object),
        0xca..=0xd3 => take(1 << (marker & 3)).map(|_| Head::Primitive),
        0xd9..=0xdb => take(1 << (marker - 0xd9))
            .map(number)
            .and_then(take)
            .map(Head::Text),
        0xdc | 0xdd => take(2 << (marker & 1)).map(number).map(Head::Array),
        0xde | 0xdf => take(2 << (marker & 1)).map(number).map(Head::Map),
        // Of the extensions, only `undefined` and dates are safe. Others throw or change the
        // decoder's state.
        0xd4 => matches!(take(2)?, [0, 0] | [0xff, 0xff]).then_some(Head::Object),
        0xd6 | 0xd7 => matches!(take(1 + (4 << (marker & 1)))?, [0xff, ..]).then_some(Head::Object),
        0xc7 => matches!(take(14)?, [12, 0xff, ..]).then_some(Head::Object),
        _ => None,
    }
}
