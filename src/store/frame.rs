//! The frame around the content of a state file. It detects any damage.
//!
//! ```text
//! "HOPMESH1" · length of name (1) · name · length of content (4, big-endian) · SHA-256 of all before and of the content · content
//! ```
//!
//! The name prevents a file from being read in place of another. The length and the digest detect
//! truncated and corrupted files.
//!
//! A file that grows is a series of frames. The first one is written atomically, so only a later one
//! can be torn.

use ring::digest::{Context, SHA256};
use zeroize::Zeroizing;

use super::append::grows;
use super::{CONTENT_SIZE_MAX, StateFile};

const MAGIC: &[u8; 8] = b"HOPMESH1";
/// Prefix of the files of all versions. The digit of the version follows.
const MAGIC_PREFIX: &[u8; 7] = b"HOPMESH";
/// Size of the prefix that identifies the version, in bytes.
pub(super) const BEGINNING_SIZE: usize = MAGIC.len();
const DIGEST_SIZE: usize = 32;
const LENGTH_SIZE: usize = 4;
/// Maximum size of a frame, and of a whole file, in bytes.
pub(super) const FRAME_SIZE_MAX: usize = CONTENT_SIZE_MAX + 128;

/// The kind of damage that was found in a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The frame is truncated.
    #[error("it is truncated")]
    Truncated,
    /// Bytes follow the end of the frame.
    #[error("there are extra bytes after its end")]
    Trailing,
    /// The frame does not start with the magic number.
    #[error("it is not a Hopmesh file, or its beginning is damaged")]
    Magic,
    /// The frame has the magic number of a later version. There is no earlier version than this
    /// one.
    #[error("it is a file of a later version of Hopmesh, or its beginning is damaged")]
    Later,
    /// The frame contains the name of another file.
    #[error("it contains another state file, or its beginning is damaged")]
    Name,
    /// The checksum does not match.
    #[error("its checksum does not match its content")]
    Digest,
}

/// The bytes of a file with this content.
pub(super) fn seal(file: StateFile, content: &[u8]) -> Zeroizing<Vec<u8>> {
    Zeroizing::new([&head(file, content)[..], content].concat())
}

/// The part of the frame that precedes the content.
pub(super) fn head(file: StateFile, content: &[u8]) -> Vec<u8> {
    let mut head = front(file.name().as_bytes(), content.len());
    let digest = digest(&head, content);
    head.extend_from_slice(&digest);
    head
}

/// A file whose frames are intact, except perhaps an appended one at its end.
pub(super) struct Opened {
    /// The content of the intact frames.
    pub(super) content: Zeroizing<Vec<u8>>,
    /// The damage of the last frame, whose append may have been interrupted.
    pub(super) tail: Option<Damage>,
}

impl Opened {
    pub(super) fn is_torn(&self) -> bool {
        self.tail.is_some()
    }
}

/// Verifies a single frame of `file` and returns its content.
pub(super) fn open(file: StateFile, frame: &[u8]) -> Result<Zeroizing<Vec<u8>>, Damage> {
    match split(file.name().as_bytes(), frame)? {
        (content, []) => Ok(Zeroizing::new(content.to_vec())),
        _ => Err(Damage::Trailing),
    }
}

/// Verifies the frames of the file `name`. Their content stays in the same allocation.
pub(super) fn open_file(name: &str, mut bytes: Zeroizing<Vec<u8>>) -> Result<Opened, Damage> {
    let mut read = 0;
    let mut kept = 0;
    let tail = loop {
        let (length, left) = match split(name.as_bytes(), &bytes[read..]) {
            Ok((content, rest)) => (content.len(), rest.len()),
            // The frames before the damage could pass for a whole ledger, without its later revocations.
            Err(damage) if read == 0 || has_frame(name, &bytes[read..]) => return Err(damage),
            Err(damage) => break Some(damage),
        };
        if left > 0 && !grows(name) {
            return Err(Damage::Trailing);
        }

        read = bytes.len() - left;
        bytes.copy_within(read - length..read, kept);
        kept += length;
        if left == 0 {
            break None;
        }
    };

    bytes.truncate(kept);
    Ok(Opened {
        content: bytes,
        tail,
    })
}

/// Whether an intact frame begins anywhere in these bytes. Only the first few candidates are
/// verified, because peers choose parts of the content.
fn has_frame(name: &str, bytes: &[u8]) -> bool {
    const CANDIDATES_MAX: usize = 8;
    let rests = (0..bytes.len()).map(|at| &bytes[at..]);
    let mut candidates = rests
        .filter(|rest| rest.starts_with(MAGIC))
        .take(CANDIDATES_MAX);
    candidates.any(|rest| split(name.as_bytes(), rest).is_ok())
}

/// Verifies the frame at the start of `frame`. Returns its content, and the bytes after it.
fn split<'a>(name: &[u8], frame: &'a [u8]) -> Result<(&'a [u8], &'a [u8]), Damage> {
    let length = u8::try_from(name.len()).map_err(|_| Damage::Name)?;
    let wrong_magic = if is_later(frame) {
        Damage::Later
    } else {
        Damage::Magic
    };
    let rest = strip(frame, MAGIC, wrong_magic)?;
    let rest = strip(rest, &[length], Damage::Name)?;
    let rest = strip(rest, name, Damage::Name)?;

    let (length, rest) = rest
        .split_first_chunk::<LENGTH_SIZE>()
        .ok_or(Damage::Truncated)?;
    let (written, rest) = rest
        .split_first_chunk::<DIGEST_SIZE>()
        .ok_or(Damage::Truncated)?;

    let length = u32::from_be_bytes(*length) as usize;
    let (content, rest) = rest.split_at_checked(length).ok_or(Damage::Truncated)?;
    if digest(&front(name, length), content) != *written {
        return Err(Damage::Digest);
    }
    Ok((content, rest))
}

fn front(name: &[u8], content_length: usize) -> Vec<u8> {
    let length = u32::try_from(content_length).expect("CONTENT_SIZE_MAX fits 32 bits");
    let name_length = u8::try_from(name.len())
        .expect("a name has at most 32 bytes, and a longer one was refused");
    [MAGIC, [name_length].as_slice(), name, &length.to_be_bytes()].concat()
}

fn digest(front: &[u8], content: &[u8]) -> [u8; DIGEST_SIZE] {
    let mut context = Context::new(&SHA256);
    context.update(front);
    context.update(content);
    context
        .finish()
        .as_ref()
        .try_into()
        .expect("SHA-256 gives 32 bytes")
}

/// Whether a frame starts with the magic number of a later version. No version has a digit that
/// differs from ours in a single bit, so that a flipped bit counts as damage.
pub(super) fn is_later(frame: &[u8]) -> bool {
    let digit = frame.strip_prefix(MAGIC_PREFIX).and_then(<[u8]>::first);
    digit.is_some_and(|digit| b"24678".contains(digit))
}

/// Removes the prefix `expected` from `bytes`. If `bytes` ends within `expected`, the error is
/// [`Damage::Truncated`], otherwise `otherwise`.
fn strip<'a>(bytes: &'a [u8], expected: &[u8], otherwise: Damage) -> Result<&'a [u8], Damage> {
    match bytes.strip_prefix(expected) {
        Some(rest) => Ok(rest),
        None if expected.starts_with(bytes) => Err(Damage::Truncated),
        None => Err(otherwise),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: StateFile = StateFile::essential("identity");

    fn framed(content: &[u8]) -> Vec<u8> {
        [head(FILE, content).as_slice(), content].concat()
    }

    #[test]
    fn a_frame_round_trips() {
        for content in [b"".as_slice(), b"x", &[0; 1000]] {
            assert_eq!(open(FILE, &framed(content)).unwrap().as_slice(), content);
        }
    }

    #[test]
    fn a_cut_anywhere_is_truncation() {
        let frame = framed(b"some content of a file");
        for length in 0..frame.len() {
            assert_eq!(
                open(FILE, &frame[..length]),
                Err(Damage::Truncated),
                "cut to {length} bytes"
            );
        }
    }

    #[test]
    fn any_flipped_bit_is_noticed() {
        let frame = framed(b"some content of a file");
        for i in 0..frame.len() {
            for bit in 0..8 {
                let mut flipped = frame.clone();
                flipped[i] ^= 1 << bit;
                assert!(open(FILE, &flipped).is_err(), "bit {bit} of byte {i}");
            }
        }
    }

    #[test]
    fn a_file_of_a_later_version_is_reported_as_such() {
        let later = |digit| [&b"HOPMESH"[..], &[digit], b"whatever comes then"].concat();
        assert_eq!(open(FILE, &later(b'2')), Err(Damage::Later));
        assert_eq!(open(FILE, &later(b'8')), Err(Damage::Later));
        assert_eq!(open(FILE, &later(b'3')), Err(Damage::Magic));
        assert_eq!(open(FILE, &later(b'0')), Err(Damage::Magic));
        assert_eq!(open(FILE, &later(b'x')), Err(Damage::Magic));
    }

    #[test]
    fn trailing_bytes_are_detected() {
        let mut frame = framed(b"content");
        frame.push(0);
        assert_eq!(open(FILE, &frame), Err(Damage::Trailing));
    }

    #[test]
    fn a_frame_of_another_file_is_rejected() {
        let frame = framed(b"content");
        for other in ["peers", "identitz", "identity-2", "identit"] {
            let other = StateFile::rebuildable(Box::leak(other.to_owned().into_boxed_str()));
            assert_eq!(open(other, &frame), Err(Damage::Name), "{other:?}");
        }
    }
}
