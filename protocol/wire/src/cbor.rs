//! Deterministic CBOR: each value has exactly one valid encoding.
//!
//! Our messages are `minicbor` arrays in the order of their field numbers. The decoder encodes each
//! value again and compares the bytes. Two different byte strings therefore never have the same
//! meaning (compare signature malleability, CVE-2026-25793).
//!
//! There is one exception, [`decode_longer`]: handshake payloads are exchanged before two nodes
//! know each other's revision, so they may have additional fields.

use minicbor::{Decode, Encode};

/// Why CBOR input is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CborError {
    /// The input is not CBOR or has the wrong type.
    #[error("malformed CBOR")]
    Malformed,
    /// The input is not in canonical encoding, or bytes follow the value.
    #[error("not in canonical encoding")]
    NotCanonical,
}

/// Encodes a type as the text that `$text` returns, and decodes it with its `FromStr`. `$error`
/// describes any other text.
#[macro_export]
macro_rules! cbor_as_text {
    ($type:ty, $text:expr, $error:literal) => {
        impl<C> ::minicbor::Encode<C> for $type {
            fn encode<W: ::minicbor::encode::Write>(
                &self,
                e: &mut ::minicbor::Encoder<W>,
                _: &mut C,
            ) -> Result<(), ::minicbor::encode::Error<W::Error>> {
                e.str(&$text(self))?.ok()
            }
        }

        impl<'b, C> ::minicbor::Decode<'b, C> for $type {
            fn decode(
                d: &mut ::minicbor::Decoder<'b>,
                _: &mut C,
            ) -> Result<Self, ::minicbor::decode::Error> {
                d.str()?
                    .parse()
                    .map_err(|_| ::minicbor::decode::Error::message($error))
            }
        }
    };
}

/// Encodes a value. Writing to memory cannot fail.
#[must_use]
pub fn encode<T: Encode<()>>(value: &T) -> Vec<u8> {
    minicbor::to_vec(value).expect("writing to a Vec cannot fail")
}

/// Decodes a value that fills `bytes` completely and is encoded exactly as [`encode`] would do it.
///
/// # Errors
/// [`CborError`] for any other input.
pub fn decode<'b, T: Decode<'b, ()> + Encode<()>>(bytes: &'b [u8]) -> Result<T, CborError> {
    let value: T = minicbor::decode(bytes).map_err(|_| CborError::Malformed)?;
    if encode(&value) == bytes {
        Ok(value)
    } else {
        Err(CborError::NotCanonical)
    }
}

/// Like [`decode`], but skips additional fields that a later revision has appended to the
/// structure.
///
/// `head` is the number of bytes before the array of fields: 0 for a structure, 2 for a choice. All
/// known fields must be present and canonical.
///
/// # Errors
/// [`CborError`] for any other input.
pub fn decode_longer<'b, T: Decode<'b, ()> + Encode<()>>(
    bytes: &'b [u8],
    head: usize,
) -> Result<T, CborError> {
    let mut decoder = minicbor::Decoder::new(bytes);
    let value: T = decoder.decode().map_err(|_| CborError::Malformed)?;
    let known = encode(&value);
    let (
        Some((before, [count, fields @ ..])),
        Some((known_before, [known_count, known_fields @ ..])),
    ) = (bytes.split_at_checked(head), known.split_at_checked(head))
    else {
        return Err(CborError::Malformed);
    };
    // An array of n fields starts with the byte 0x80 + n. From 24 fields on, the header would need
    // two bytes.
    let is_canonical = before == known_before
        && (*known_count..0x98).contains(count)
        && fields.starts_with(known_fields);
    if is_canonical && decoder.position() == bytes.len() {
        Ok(value)
    } else {
        Err(CborError::NotCanonical)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_value_has_one_encoding() {
        let bytes = encode(&vec![1u64, 300]);
        assert_eq!(decode::<Vec<u64>>(&bytes), Ok(vec![1, 300]));
        assert_eq!(
            decode::<Vec<u64>>(&[&bytes[..], &[0]].concat()),
            Err(CborError::NotCanonical),
            "a trailing byte must be rejected"
        );
        assert_eq!(
            decode::<Vec<u64>>(&[0x81, 0x18, 0x01]),
            Err(CborError::NotCanonical),
            "the long form of 1 must be rejected"
        );
        assert_eq!(
            decode::<Vec<u64>>(&[0x9f, 0x01, 0xff]),
            Err(CborError::NotCanonical),
            "an indefinite length must be rejected"
        );
        assert_eq!(decode::<Vec<u64>>(&bytes[..2]), Err(CborError::Malformed));
    }
}
