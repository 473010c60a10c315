//! Converts the protobuf bodies of `kubectl create` to JSON. The schema has no cycles, which bounds the recursion.

use anyhow::{Context, Result, bail};
use data_encoding::BASE64;
use prost::encoding::decode_varint;
use serde_json::{Value, json};

use crate::json::Json;
use crate::schema;

pub(crate) const MAGIC: &[u8] = b"k8s\0";
const MALFORMED: &str = "the protobuf body is malformed";

/// The value of a field. Kubernetes uses no other wire types.
#[derive(Clone, Copy, PartialEq)]
enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Decodes a `runtime.Unknown`: the API version and kind, and the object.
pub(crate) fn decode(envelope: &[u8]) -> Result<Value> {
    let (header, body) = pair(envelope)?;
    let (version, kind) = pair(header)?;
    let mut object = message(body, text(kind)?)?;
    object.set("apiVersion", text(version)?);
    object.set("kind", text(kind)?);
    Ok(object)
}

fn message(bytes: &[u8], name: &str) -> Result<Value> {
    let mut object = json!({});
    for (number, raw) in split(bytes)? {
        let Some(field) = schema::fields(name).iter().find(|field| field.number == Some(number)) else {
            // Go also encodes the fields that are not set.
            if matches!(raw, Raw::Number(0) | Raw::Bytes([])) {
                continue;
            }
            bail!("Hopmesh does not support protobuf field {number} of {name}: use `kubectl apply`");
        };
        let slot = &mut object[field.name];
        match (field.shape, raw) {
            ("map" | "bytes", Raw::Bytes(entry)) => {
                let (key, value) = pair(entry)?;
                slot[text(key)?] =
                    if field.shape == "map" { text(value)?.into() } else { BASE64.encode(value).into() };
            }
            _ if let Some(shape) = field.shape.strip_prefix("[]") => match slot.as_array_mut() {
                Some(items) => items.push(value(raw, shape)?),
                None => *slot = json!([value(raw, shape)?]),
            },
            _ => *slot = value(raw, field.shape)?,
        }
    }
    Ok(object.compact())
}

fn value(raw: Raw<'_>, shape: &str) -> Result<Value> {
    match (shape, raw) {
        // The status, which only the server sets.
        ("any", _) => Ok(Value::Null),
        ("integer", Raw::Number(number)) => Ok(number.cast_signed().into()),
        ("scalar", Raw::Bytes(bytes)) => match split(bytes)?[..] {
            [(1, Raw::Number(0)), (2, number), ..] => value(number, "integer"),
            [(1, Raw::Number(1)), .., (3, name)] => value(name, "string"),
            _ => bail!(MALFORMED),
        },
        (_, Raw::Bytes(bytes)) if schema::fields(shape).is_empty() => Ok(text(bytes)?.into()),
        (_, Raw::Bytes(bytes)) => message(bytes, shape),
        (_, Raw::Number(_)) => bail!(MALFORMED),
    }
}

/// The fields 1 and 2 of a message.
fn pair(bytes: &[u8]) -> Result<(&[u8], &[u8])> {
    split(bytes)?.into_iter().try_fold(Default::default(), |(first, second), field| match field {
        (1, Raw::Bytes(first)) => Ok((first, second)),
        (2, Raw::Bytes(second)) => Ok((first, second)),
        (_, Raw::Bytes([])) => Ok((first, second)),
        _ => bail!(MALFORMED),
    })
}

fn split(mut bytes: &[u8]) -> Result<Vec<(u64, Raw<'_>)>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let tag = decode_varint(&mut bytes).context(MALFORMED)?;
        let number = decode_varint(&mut bytes).context(MALFORMED)?;
        let raw = match (tag & 7, usize::try_from(number)) {
            (0, _) => Raw::Number(number),
            (2, Ok(length)) => Raw::Bytes(bytes.split_off(..length).context(MALFORMED)?),
            _ => bail!(MALFORMED),
        };
        fields.push((tag >> 3, raw));
    }
    Ok(fields)
}

fn text(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).context(MALFORMED)
}
