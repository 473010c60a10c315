//! Converts the protobuf bodies of clients in Go to JSON. The schema has no cycles, which bounds
//! the recursion.

use anyhow::{Context, Result, bail};
use data_encoding::BASE64;
use prost::encoding::decode_varint;
use serde_json::{Value, json};

use crate::json::Json;
use crate::schema;

pub(crate) const MAGIC: &[u8] = b"k8s\0";
/// Go encodes these fields even if they are 0 or false, and omits them from JSON then.
const OMITTED_IF_ZERO: &str = "failureThreshold hostIPC hostNetwork hostPID hostPort \
    initialDelaySeconds minReadySeconds nodePort number paused periodSeconds \
    publishNotReadyAddresses readOnly stdin stdinOnce successThreshold timeoutSeconds tty";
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
    let fields = schema::numbered_fields(name);
    for (number, raw) in split(bytes)? {
        let Some(field) = fields.iter().find(|field| field.number == Some(number)) else {
            // Go also encodes the fields that are not set.
            if matches!(raw, Raw::Number(0) | Raw::Bytes([])) {
                continue;
            }
            bail!(
                "Hopmesh does not support protobuf field {number} of {name}: use `kubectl apply`"
            );
        };
        if field.name == schema::INLINE {
            json_patch::merge(&mut object, &value(raw, field.shape)?);
            continue;
        } else if raw == Raw::Number(0) && OMITTED_IF_ZERO.split(' ').any(|name| name == field.name)
        {
            continue;
        }
        let slot = &mut object[field.name];
        match (field.shape, raw) {
            ("map" | "amounts" | "bytes", Raw::Bytes(entry)) => {
                let (key, content) = pair(entry)?;
                slot[text(key)?] = match field.shape {
                    "map" => text(content)?.into(),
                    "amounts" => value(Raw::Bytes(content), "quantity")?,
                    _ => BASE64.encode(content).into(),
                };
            }
            ("map" | "amounts" | "bytes", Raw::Number(_)) => bail!(MALFORMED),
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
        ("any" | "ignored", _) => Ok(Value::Null),
        ("integer" | "=0", Raw::Number(number)) => Ok(number.cast_signed().into()),
        ("boolean" | "=false" | "=true", Raw::Number(number)) => Ok((number != 0).into()),
        ("quantity", Raw::Bytes(bytes)) => Ok(text(pair(bytes)?.0)?.into()),
        ("scalar" | "=1", Raw::Bytes(bytes)) => match split(bytes)?[..] {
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
    split(bytes)?
        .into_iter()
        .try_fold(Default::default(), |(first, second), field| match field {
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
