//! Invites: one line of text that admits machines to a network.

mod terms;

pub use terms::{InviteProof, MEMORY_S, SignedTerms, Terms, USES_MAX};

use crate::endpoint::ENDPOINTS_MAX;
use crate::line::{Format, LineError};
use crate::{Candidate, Endpoint, InviteId, Name, NetworkId, NodeId, cbor, secret};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use std::fmt;
use std::str::FromStr;

/// The start of an invite, after its endpoints. The digit is the version of the format.
const PREFIX: &str = "hopmesh1";
const FORMAT: Format = Format {
    family: "hopmesh",
    version: '1',
};
/// The endpoints come first, as a line of their own in the same word, because older nodes skip text
/// before an invite.
const ENDPOINTS_FORMAT: Format = Format {
    family: "hopmeshvia",
    version: '1',
};
/// Maximum number of addresses in an invite.
pub const ADDRESSES_MAX: usize = 8;

/// The role that an invite grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum InviteRole {
    #[n(0)]
    Member,
    /// A member that may invite machines, assign addresses and revoke nodes.
    #[n(1)]
    Admin,
    /// A public member of an open network. The invite is its link, and admits any number of
    /// machines.
    #[n(2)]
    Public,
}

/// An invite as the joiner receives it. Anyone who reads the line can use it, as often as its
/// [`Terms`] allow.
#[derive(Clone, PartialEq, Eq, Encode, Decode, derive_more::Debug)]
#[debug("Invite({id:?} to {network_name})")]
pub struct Invite {
    #[n(0)]
    pub network: NetworkId,
    #[n(1)]
    pub network_name: Name,
    /// The admin that created the invite.
    #[n(2)]
    pub issuer: NodeId,
    /// The id of the invite, which is sent in the clear.
    #[n(3)]
    pub id: InviteId,
    /// The secret shared by the holder of the invite and its issuer.
    #[n(4)]
    pub secret: ByteArray<16>,
    /// Expiry time, seconds since 1970.
    #[n(5)]
    pub expires_s: u64,
    /// The role that the invite grants.
    #[n(6)]
    pub role: InviteRole,
    /// Where to reach the issuer, or other members that answer or relay enrolments.
    #[n(7)]
    pub addresses: Vec<Candidate>,
    /// In the link for logins: the [digest](crate::login::Page::digest) of the provider's page.
    #[n(8)]
    pub login_page: Option<ByteArray<16>>,
    /// In a link: the [start](Invite::id_start) of each former admin's id. Their credentials still
    /// look valid to a joiner.
    #[n(9)]
    pub former_admins: Option<Vec<u32>>,
    /// DNS names and URLs of the members in `addresses`, at most [`ENDPOINTS_MAX`].
    #[cbor(skip)]
    pub endpoints: Vec<Endpoint>,
}

/// Why a text is not a valid invite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InviteError {
    /// The text does not contain an invite.
    #[error(
        "this is not an invite: an invite is one line that begins with `{PREFIX}` or \
         `hopmeshvia1`, printed by `hopmesh invite`"
    )]
    NotAnInvite,
    /// The invite is truncated, mistyped or altered.
    #[error(
        "this invite is damaged: copy the whole line again, from the first `hopmesh` to its end"
    )]
    Damaged,
    /// The invite has another format version.
    #[error(
        "this invite was created by another version of Hopmesh: use the same version on both \
         machines"
    )]
    Version,
}

impl Invite {
    /// Whether this is the link for [logins](crate::login). It is no secret, and admits nobody by
    /// itself.
    #[must_use]
    pub fn is_for_logins(&self) -> bool {
        self.id == crate::open::LINK_ID && self.role == InviteRole::Member
    }

    /// The first four bytes of an id. That is enough, because a former admin cannot change its id.
    #[must_use]
    pub fn id_start(node: &NodeId) -> u32 {
        let [a, b, c, d, ..] = node.0;
        u32::from_be_bytes([a, b, c, d])
    }

    /// Whether it names a node as a former admin.
    #[must_use]
    pub fn distrusts(&self, node: &NodeId) -> bool {
        let mut former_admins = self.former_admins.iter().flatten();
        former_admins.any(|it| *it == Self::id_start(node))
    }

    /// The key for the MACs of the enrolment.
    #[must_use]
    pub fn mac_key(&self) -> [u8; 32] {
        mac_key(&self.secret)
    }

    /// The pre-shared key of the enrolment's Noise handshake.
    #[must_use]
    pub fn psk(&self) -> [u8; 32] {
        psk(&self.secret)
    }
}

/// Derives the key for the MACs of an enrolment from the invite's secret.
#[must_use]
pub fn mac_key(secret: &[u8; 16]) -> [u8; 32] {
    secret::derive(secret, b"hopmesh invite mac")
}

/// Derives the pre-shared key of an enrolment from the invite's secret.
#[must_use]
pub fn psk(secret: &[u8; 16]) -> [u8; 32] {
    secret::derive(secret, b"hopmesh invite psk")
}

/// Derives the pre-shared key of an enrolment with a member that knows only the invite's MAC key.
#[must_use]
pub fn member_psk(mac_key: &[u8; 32]) -> [u8; 32] {
    secret::derive(mac_key, b"hopmesh invite member psk")
}

/// Prints the invite, including its secret. It must never be logged.
impl fmt::Display for Invite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.endpoints.is_empty() {
            f.write_str(&ENDPOINTS_FORMAT.write(&cbor::encode(&self.endpoints)))?;
        }
        f.write_str(&FORMAT.write(&cbor::encode(self)))
    }
}

impl FromStr for Invite {
    type Err = InviteError;

    fn from_str(text: &str) -> Result<Self, InviteError> {
        let content = FORMAT.read(text).map_err(|error| match error {
            LineError::Other => InviteError::NotAnInvite,
            LineError::Damaged => InviteError::Damaged,
            LineError::Version => InviteError::Version,
        })?;
        let mut invite: Self = cbor::decode(&content).map_err(|_| InviteError::Damaged)?;
        invite.endpoints = match ENDPOINTS_FORMAT.read_before(&FORMAT, text) {
            Ok(content) => known_endpoints(&content)?,
            Err(LineError::Other | LineError::Version) => vec![],
            Err(LineError::Damaged) => return Err(InviteError::Damaged),
        };
        let is_valid =
            invite.addresses.len() <= ADDRESSES_MAX && invite.endpoints.len() <= ENDPOINTS_MAX;
        if is_valid {
            Ok(invite)
        } else {
            Err(InviteError::Damaged)
        }
    }
}

/// Skips the forms of endpoints that a later revision has added.
fn known_endpoints(content: &[u8]) -> Result<Vec<Endpoint>, InviteError> {
    let texts: Vec<&str> = cbor::decode(content).map_err(|_| InviteError::Damaged)?;
    Ok(texts
        .into_iter()
        .filter_map(|text| text.parse().ok())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invite() -> Invite {
        Invite {
            network: NetworkId([1; 16]),
            network_name: "home".parse().unwrap(),
            issuer: NodeId([2; 32]),
            id: InviteId([3; 16]),
            secret: [4; 16].into(),
            expires_s: 1_800_000_000,
            role: InviteRole::Member,
            addresses: vec![Candidate::new("192.0.2.1:41820".parse().unwrap()).unwrap()],
            login_page: None,
            former_admins: None,
            endpoints: vec![],
        }
    }

    #[test]
    fn an_invite_is_one_word_that_parses_in_either_case() {
        let line = invite().to_string();
        assert!(
            line.chars().all(|c| c.is_ascii_alphanumeric()),
            "a double click must select all of {line}"
        );
        assert_eq!(line.parse(), Ok(invite()));
        assert_eq!(format!("  {}\n", line.to_uppercase()).parse(), Ok(invite()));
    }

    #[test]
    fn endpoints_precede_an_invite_that_older_nodes_can_read() {
        let endpoints =
            ["wss://mesh.example", "home.example:41820"].map(|text| text.parse().unwrap());
        let with_endpoints = Invite {
            endpoints: endpoints.to_vec(),
            ..invite()
        };
        let line = with_endpoints.to_string();
        assert!(
            line.chars().all(|c| c.is_ascii_alphanumeric())
                && line.ends_with(&invite().to_string())
        );
        assert_eq!(
            FORMAT.read(&line).unwrap().to_vec(),
            cbor::encode(&invite())
        );
        let (first, second) = line.split_at(40);
        let pasted = format!("hopmesh join {}\n> {second}\nZoe", first.to_uppercase());
        assert_eq!(pasted.parse(), Ok(with_endpoints));
        assert_eq!(
            format!("{}{second}", &first[..39]).parse::<Invite>(),
            Err(InviteError::Damaged)
        );
    }

    #[test]
    fn an_endpoint_of_an_unknown_form_is_skipped() {
        let texts = vec!["quic://mesh.example", "home.example:41820"];
        let line = format!(
            "{}{}",
            *ENDPOINTS_FORMAT.write(&cbor::encode(&texts)),
            invite()
        );
        assert_eq!(
            line.parse(),
            Ok(Invite {
                endpoints: vec![texts[1].parse().unwrap()],
                ..invite()
            })
        );
    }

    #[test]
    fn an_invite_survives_quoting_and_line_wrapping() {
        let line = invite().to_string();
        let wrapped = |begin: &str| {
            let parts: Vec<&str> = (0..line.len())
                .step_by(72)
                .map(|at| &line[at..line.len().min(at + 72)])
                .collect();
            parts
                .iter()
                .map(|part| format!("{begin}{part}\r\n"))
                .collect::<String>()
        };
        for pasted in [
            format!("\"{line}\""),
            format!("`{line}`"),
            format!("\u{201c}{line}\u{201d}\u{a0}"),
            format!("\u{200b}{line}"),
            format!("hopmesh join {line}"),
            format!("sudo hopmesh join '{line}'\n\nSee you\nZoe"),
            wrapped(""),
            wrapped("> "),
            format!("{}\n-- \nSent from a phone", wrapped("    ")),
        ] {
            assert_eq!(pasted.parse(), Ok(invite()), "{pasted:?}");
        }
    }

    #[test]
    fn detects_every_truncation_and_every_changed_character() {
        let line = invite().to_string();
        for length in 0..line.len() {
            assert!(line[..length].parse::<Invite>().is_err(), "{length}");
        }
        for at in PREFIX.len()..line.len() {
            for c in ["a", "b", "7", "0", "-"] {
                let mut changed = line.clone();
                changed.replace_range(at..=at, c);
                assert!(
                    changed == line || changed.parse::<Invite>() == Err(InviteError::Damaged),
                    "{at} {c}"
                );
            }
        }
    }

    #[test]
    fn rejects_text_that_is_not_an_invite() {
        assert_eq!("".parse::<Invite>(), Err(InviteError::NotAnInvite));
        assert_eq!(
            "ssh-ed25519 AAAA".parse::<Invite>(),
            Err(InviteError::NotAnInvite)
        );
        assert_eq!("hopmesh2abc".parse::<Invite>(), Err(InviteError::Version));
        assert_eq!("hopmesh".parse::<Invite>(), Err(InviteError::NotAnInvite));
        assert_eq!(
            "hopmesh join".parse::<Invite>(),
            Err(InviteError::NotAnInvite)
        );
        assert_eq!(
            format!("hopmesh1{}", "a".repeat(5000)).parse::<Invite>(),
            Err(InviteError::Damaged)
        );
    }
}
