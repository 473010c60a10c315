//! The link: everything that a visitor needs, signed by the key of the share.

use std::fmt;
use std::str::FromStr;

use data_encoding::{BASE32_NOPAD, HEXLOWER};
use ed25519_dalek::{Signature, Signer, VerifyingKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::limits::LINK_DIGITS_MAX;
use crate::location::Location;
use crate::message::{RendezvousId, take};
use crate::shares::Share;

/// The beginning of a link's text, and of the signed bytes. The digit is the version.
const PREFIX: &str = "hopshare1";

/// A link with a valid signature. It may have expired.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Link {
    /// The Ed25519 key of the share.
    pub(crate) key: [u8; 32],
    /// The secret that admits the link's holder.
    pub(crate) secret: [u8; 16],
    pub(crate) rendezvous: RendezvousId,
    pub(crate) expires_unix: Option<u64>,
    pub(crate) protocol: Protocol,
    /// The owner's location at the time the link was created.
    pub(crate) location: Location,
    /// The signed encoding.
    pub(crate) bytes: Vec<u8>,
}

/// The transport protocol of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Protocol {
    Tcp = 0,
    Udp = 1,
}

impl From<Protocol> for wire::service::Protocol {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Tcp => Self::Tcp,
            Protocol::Udp => Self::Udp,
        }
    }
}

/// Why a text is not a usable link.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("this is not a link: a link starts with {PREFIX}, and `hopmesh share` prints it")]
    Missing,
    #[error(
        "this is an invite to a whole network, not a link to one service: use it with \
         `hopmesh join`"
    )]
    Invite,
    #[error("this is a link for browsers: open it in one")]
    Browser,
    #[error("this link is from a newer version of Hopmesh: update this machine")]
    Version,
    #[error(
        "this link is incomplete or was altered: copy all of it again, or ask its owner for a new \
         one"
    )]
    Altered,
    #[error("this link expired {} ago by this machine's clock: ask its owner for a new one", rounded_duration(*.0))]
    Expired(u64),
}

impl Link {
    pub(crate) fn sign(share: &Share, location: &Location) -> Self {
        let key = share.key();
        let expires = share
            .expires_unix
            .map_or(0, |time| u32::try_from(time).unwrap_or(u32::MAX));
        let mut bytes = key.verifying_key().to_bytes().to_vec();
        bytes.extend(share.secret);
        bytes.extend(share.rendezvous.id());
        bytes.extend(expires.to_be_bytes());
        bytes.push(share.protocol as u8);
        bytes.extend(location.encode());
        bytes.extend(key.sign(&[PREFIX.as_bytes(), &bytes].concat()).to_bytes());
        Self::decode(&bytes).expect("a link that was just signed is valid")
    }

    pub(crate) fn check_expiry(&self) -> Result<(), LinkError> {
        let age = self
            .expires_unix
            .and_then(|time| sdk::unix_time().as_secs().checked_sub(time));
        age.map_or(Ok(()), |age| Err(LinkError::Expired(age)))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (signed, signature) = bytes.split_last_chunk::<64>()?;
        let rest = &mut &*signed;
        let link = Self {
            key: take(rest)?,
            secret: take(rest)?,
            rendezvous: take(rest)?,
            expires_unix: Some(u32::from_be_bytes(take(rest)?).into()).filter(|&time| time != 0),
            protocol: *[Protocol::Tcp, Protocol::Udp].get(usize::from(take::<1>(rest)?[0]))?,
            location: Location::decode(rest)?,
            bytes: bytes.to_vec(),
        };
        is_signed(&link.key, &[PREFIX.as_bytes(), signed].concat(), signature).then_some(link)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{PREFIX}{}",
            BASE32_NOPAD.encode(&self.bytes).to_ascii_lowercase()
        )
    }
}

/// Finds a link in pasted text. The link may be in upper or lower case, broken into lines, quoted,
/// or between other words.
impl FromStr for Link {
    type Err = LinkError;

    fn from_str(text: &str) -> Result<Self, LinkError> {
        let text = text.to_ascii_lowercase();
        let Some((_, rest)) = text.split_once(PREFIX) else {
            let has_version =
                |name| (1..=9).any(|version| text.contains(&format!("{name}{version}")));
            return Err(match (has_version("hopmesh"), has_version("hopshare")) {
                (true, _) => LinkError::Invite,
                (false, true) => LinkError::Version,
                (false, false) if text.contains("https://") => LinkError::Browser,
                (false, false) => LinkError::Missing,
            });
        };
        let mut digits = String::new();
        let words = rest.split(|character: char| !character.is_ascii_alphanumeric());
        let link = words.filter(|word| !word.is_empty()).find_map(|word| {
            digits += &word.to_ascii_uppercase();
            let digits =
                Some(digits.as_bytes()).filter(|digits| digits.len() <= LINK_DIGITS_MAX)?;
            Self::decode(&BASE32_NOPAD.decode(digits).ok()?)
        });
        link.ok_or(LinkError::Altered)
    }
}

/// The public ID of the share with this secret.
pub(crate) fn share_id(secret: &[u8; 16]) -> String {
    HEXLOWER.encode(&derive::<6>(secret, b"id"))
}

/// The first `N` bytes of HMAC-SHA256, at most 32.
pub(crate) fn derive<const N: usize>(secret: &[u8], label: &[u8]) -> [u8; N] {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), label);
    std::array::from_fn(|index| tag.as_ref()[index])
}

/// Verifies an Ed25519 signature.
pub(crate) fn is_signed(key: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
    let verify = || {
        VerifyingKey::from_bytes(key)?.verify_strict(message, &Signature::from_slice(signature)?)
    };
    verify().is_ok()
}

/// A duration, rounded to one unit.
pub(crate) fn rounded_duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", (seconds + 30) / 60),
        7200..172_800 => format!("{} h", (seconds + 1800) / 3600),
        _ => format!("{} d", seconds.saturating_add(43_200) / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link() -> Link {
        let share = Share {
            protocol: Protocol::Udp,
            expires_unix: Some(1000),
            ..crate::tests::share()
        };
        let addresses = vec![
            "192.0.2.1:1".parse().unwrap(),
            "[2001:db8::1]:2".parse().unwrap(),
        ];
        let location = Location {
            port: 7,
            gateways: addresses,
            ..Location::default()
        };
        let link = Link::sign(&share, &location);
        assert_eq!((&link.location, link.protocol), (&location, Protocol::Udp));
        link
    }

    #[test]
    fn a_link_survives_pasting() {
        let text = link().to_string();
        let (start, end) = text.split_at(70);
        for pasted in [
            text.to_uppercase(),
            format!("Run `hopmesh open {start}\r\n> {end}` and enjoy."),
        ] {
            assert!(pasted.parse() == Ok(link()), "{pasted}");
        }
    }

    #[test]
    fn every_change_and_every_truncation_is_detected() {
        let bytes = link().bytes;
        for index in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[index] ^= 1;
            assert!(Link::decode(&altered).is_none() && Link::decode(&bytes[..index]).is_none());
        }
    }

    #[test]
    fn unusable_links_get_specific_errors() {
        let errors = ["hopmesh1abc", "hopshare2abc", "https://a.example/", "web"]
            .map(|text| text.parse::<Link>().err());
        assert_eq!(
            errors,
            [
                LinkError::Invite,
                LinkError::Version,
                LinkError::Browser,
                LinkError::Missing
            ]
            .map(Some)
        );
        assert!(matches!(link().check_expiry(), Err(LinkError::Expired(_))));
    }
}
