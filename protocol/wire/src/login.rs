//! Logins: enrolments in which the word of an identity provider takes the place of an invite.
//!
//! A login is a series of enrolments with the [public link](crate::open), each with one
//! [`LoginCall`] and its [`LoginReply`]. The last one ends like any enrolment.
//!
//! ```text
//! Page          ─▶ Page              only for a browser, which then gives the joiner a code
//! Proof, part 0 ─▶ Part(1) …
//! Proof, last   ─▶ Wait, EnterCode or Confirm, until the admin accepts or refuses
//! ```

use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};

use crate::id::base32;
use crate::secret::sha256;
use crate::{Name, NetworkId, NodeId};

/// The TCP port on 127.0.0.1 to which the provider sends the browser back (RFC 8252, section 7.3).
/// It is fixed, because many providers compare the whole URL.
pub const REDIRECT_PORT: u16 = 41821;
/// The redirect URI to register at the provider.
pub const REDIRECT_URI: &str = "http://127.0.0.1:41821/login";
/// Bytes of an encoded [`Proof`] in one call.
pub const PART_LENGTH_MAX: usize = 768;
/// Parts of one proof: enough for a token of 12 kB.
pub const PARTS_MAX: u8 = 16;

/// A joiner's step of a login.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum LoginCall {
    /// Asks for the provider's login page.
    #[n(0)]
    Page,
    /// Carries a part of the proof. The joiner repeats its last part until the login ends.
    #[n(1)]
    Proof(#[n(0)] Part),
}

/// A part of an encoded [`Proof`].
#[derive(Clone, PartialEq, Eq, Encode, Decode, derive_more::Debug)]
#[debug("Part({index} of {count})")]
pub struct Part {
    /// A random number that tells the logins of one joiner apart.
    #[n(0)]
    pub attempt: u64,
    /// The number of parts before it.
    #[n(1)]
    pub index: u8,
    /// The number of all parts, 1 to [`PARTS_MAX`].
    #[n(2)]
    pub count: u8,
    /// At most [`PART_LENGTH_MAX`] bytes.
    #[n(3)]
    pub bytes: ByteVec,
}

/// The evidence for a login. None is a person's token: an admin gets those only from the provider.
#[derive(Clone, PartialEq, Eq, Encode, Decode, derive_more::Debug)]
pub enum Proof {
    /// The result of a login in the browser (RFC 6749, section 4.1).
    #[n(0)]
    #[debug("Grant")]
    Grant {
        /// The authorization code.
        #[n(0)]
        code: String,
        /// The code verifier of PKCE (RFC 7636).
        #[n(1)]
        verifier: String,
    },
    /// None yet: the admin shall get a code that the person enters on another device (RFC 8628).
    #[n(1)]
    Code,
    /// A workload's JSON Web Token (RFC 7519).
    #[n(2)]
    #[debug("Token")]
    Token(#[n(0)] String),
}

/// An admin's answer to a [`LoginCall`], unless it admits the joiner.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum LoginReply {
    /// Answers [`LoginCall::Page`].
    #[n(0)]
    Page(#[n(0)] Page),
    /// Asks for the part with this index.
    #[n(1)]
    Part(#[n(0)] u8),
    /// There is no result yet.
    #[n(2)]
    Wait,
    /// The person must enter a code at the provider.
    #[n(3)]
    EnterCode {
        /// The provider's page for that.
        #[n(0)]
        url: String,
        #[n(1)]
        code: String,
    },
    /// The provider has accepted the code. The user or an admin must confirm the machine.
    #[n(4)]
    Confirm {
        #[n(0)]
        user: Name,
        /// The admin that waits for the confirmation.
        #[n(1)]
        admin: Name,
    },
    /// The login of this user is renewed. Only a member gets this reply.
    #[n(5)]
    Renewed(#[n(0)] Name),
    /// The login has failed.
    #[n(6)]
    Refused(#[n(0)] LoginRefusal),
}

/// The parts of an authorization request that an admin chooses. The joiner adds the others.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Page {
    /// The URL of the provider's authorization endpoint.
    #[n(0)]
    pub url: String,
    /// The network's client id at the provider.
    #[n(1)]
    pub client_id: String,
    /// The scopes, separated by spaces.
    #[n(2)]
    pub scope: String,
    /// Whether to add `prompt=consent`, which OpenID Connect demands for a refresh token.
    #[n(3)]
    pub asks_consent: bool,
}

impl Page {
    /// Identifies the URL, the client and the scopes. A link contains it, so that a former admin
    /// cannot send the browser to a request of its own.
    #[must_use]
    pub fn digest(&self) -> ByteArray<16> {
        let fields = crate::cbor::encode(&(&self.url, &self.client_id, &self.scope));
        sha256(&[b"hopmesh login page ", &fields]).into()
    }
}

/// A code verifier (RFC 7636, section 4.1) from random bytes.
#[must_use]
pub fn verifier(random: &[u8; 32]) -> String {
    base32(random)
}

/// The nonce that the ID token of a login in the browser must have. It ties the login to one
/// machine and one network.
#[must_use]
pub fn nonce(network: &NetworkId, node: &NodeId, verifier: &str) -> String {
    let label = b"hopmesh login nonce ";
    base32(&sha256::<32>(&[
        label,
        &network.0,
        &node.0,
        verifier.as_bytes(),
    ]))
}

/// The start of a machine's id, by which a person confirms it. It has 80 bits, so that an attacker
/// finds no key with the same one.
#[must_use]
pub fn fingerprint(node: &NodeId) -> String {
    base32(&node.0[..10])
}

/// The audience of a workload's token. With `node`, only that machine can use the token. Without,
/// the first machine that shows it can.
#[must_use]
pub fn audience(network: &NetworkId, node: Option<&NodeId>) -> String {
    match node {
        Some(node) => format!("hopmesh:{network}:{node}"),
        None => format!("hopmesh:{network}"),
    }
}

/// Why a login has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum LoginRefusal {
    /// The admin cannot serve logins, or has reached one of its limits. Another may do better.
    #[n(0)]
    #[error("no admin can serve this login now: try again later")]
    Unable,
    /// The admin gets no valid answer from the provider. Another may do better.
    #[n(1)]
    #[error("the admins cannot reach the identity provider: their logs have the reason")]
    ProviderUnreachable,
    /// The network accepts only workloads.
    #[n(2)]
    #[error("this network has no identity provider for people: ask an admin for an invite")]
    NoProvider,
    /// The provider does not offer the device flow to this client.
    #[n(3)]
    #[error("the identity provider offers no codes: log in with a browser")]
    NoCodes,
    /// The provider has rejected the grant, or the person has declined.
    #[n(4)]
    #[error("the identity provider has refused the login: try again")]
    Denied,
    /// The token is malformed, has expired, or has no valid signature.
    #[n(5)]
    #[error("the token has expired, or the issuer has not signed it")]
    InvalidToken,
    /// The token's audience or nonce is wrong.
    #[n(6)]
    #[error("the token is for another client, network or machine")]
    ForeignToken,
    /// Another machine has used the token.
    #[n(7)]
    #[error("another machine has used this token: get a new one")]
    SpentToken,
    /// The token names no machine, and admins would have to remember it for too long.
    #[n(8)]
    #[error("the token is valid for more than a day: get one with a shorter life")]
    LastingToken,
    /// No workload of the network has this issuer and these claims.
    #[n(9)]
    #[error("this network accepts no workload with the issuer and the claims of the token")]
    UnknownWorkload,
    /// The provider names no address, or has not verified it.
    #[n(10)]
    #[error("the identity provider has not verified the e-mail address of this account")]
    UnverifiedAddress,
    /// The account lacks a permitted domain, a permitted group or a required claim.
    #[n(11)]
    #[error("this account may not join the network: log in with another, or ask an admin")]
    NotPermitted,
    /// Without a refresh token, the admin would not learn that the account is disabled.
    #[n(12)]
    #[error(
        "the identity provider has issued no refresh token: allow offline access, or ask an admin"
    )]
    NoRefreshToken,
    /// The name that follows from the address belongs or belonged to another user.
    #[n(13)]
    #[error(
        "the user name for this address is taken: an admin must run `hopmesh user link` for your \
         user, and add one if you have none"
    )]
    NameTaken,
    /// An admin has suspended or removed the user, or two accounts claim the user.
    #[n(14)]
    #[error("the user of this account is suspended or removed: ask an admin")]
    Blocked,
    /// The machine is a member, and does not belong to the user of the account.
    #[n(15)]
    #[error(
        "this machine does not belong to the user of that account: log in with another, or ask \
         an admin to run `hopmesh user link USER ADDRESS`"
    )]
    OtherOwner,
    /// The user has too many devices.
    #[n(16)]
    #[error("the user has reached the limit of devices: remove one, or ask an admin")]
    LimitReached,
    /// The user has caused too many entries in the ledger.
    #[n(17)]
    #[error("the user has made too many changes in the last 30 days: ask an admin")]
    TooManyChanges,
}

impl LoginRefusal {
    /// Whether the cause lies with the admin, so that the joiner should ask another.
    #[must_use]
    pub fn is_local(self) -> bool {
        matches!(self, Self::Unable | Self::ProviderUnreachable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;
    use crate::datagram::{ENROLMENT_HEADER, TAG_LENGTH};
    use crate::enrolment::{FIRST_LENGTH, LENGTH_MAX, Request};
    use crate::mac::MAC_LENGTH;
    use crate::open::{Application, NONCE_LENGTH};
    use crate::{KeyBinding, NoisePublicKey};

    #[test]
    fn the_longest_call_can_be_relayed() {
        let network = NetworkId([1; 16]);
        let application = Application::Login {
            request: Request {
                node: NodeId([1; 32]),
                binding: KeyBinding::sign(&network, &NoisePublicKey([2; 32]), &[3; 32].into()),
                name: "x".repeat(63).parse().unwrap(),
                requires_exact_name: true,
            },
            call: LoginCall::Proof(Part {
                attempt: u64::MAX,
                index: PARTS_MAX - 1,
                count: PARTS_MAX,
                bytes: vec![0; PART_LENGTH_MAX].into(),
            }),
            is_renewal: false,
        };

        let noise = FIRST_LENGTH + NoisePublicKey::LENGTH + 2 * TAG_LENGTH;
        let overhead = ENROLMENT_HEADER + noise + NONCE_LENGTH + MAC_LENGTH;
        assert!(cbor::encode(&application).len() + overhead <= LENGTH_MAX);
    }

    #[test]
    fn the_redirect_uri_names_the_redirect_port() {
        assert!(REDIRECT_URI.contains(&format!(":{REDIRECT_PORT}/")));
    }
}
