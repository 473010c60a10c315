//! Datagrams: the first byte of a UDP payload determines its type.
//!
//! The values leave room for STUN (0–3), WireGuard (1–4, then three zeros) and DTLS (20–63) on the
//! same port. Integers are little-endian. The fast path parses `Data`; all other types go to the
//! Node.

mod address_record;
mod shaped;
mod vwire;

pub use address_record::{
    ADDRESS_RECORD_LENGTH, ASK_LENGTH, AddressRecordMessage, AddressRecordStage,
    write_address_record,
};
pub use shaped::{
    REPORT_ARRIVALS_MAX, REPORT_COUNTERS_MAX, Report, SHAPED_CLEAR_LENGTH, SHAPED_HEADER_LENGTH,
    ShapedContent, ShapedHeader,
};
pub use vwire::{VwireAddress, VwireForm, VwireHeader, VwirePrefix};

use crate::mac::{COOKIE_NONCE_LENGTH, Cookie, MAC_LENGTH, MacKeys, SEALED_COOKIE_LENGTH};
use crate::open::{FIRST_BODY_LENGTH, FIRST_DATAGRAM_LENGTH};
use crate::{InviteId, mac};

/// The first byte of each datagram type.
mod kind {
    pub(super) const INITIATION: u8 = 0xa1;
    pub(super) const RESPONSE: u8 = 0xa2;
    pub(super) const COOKIE_REPLY: u8 = 0xa3;
    pub(super) const DATA: u8 = 0xa4;
    pub(super) const CONTROL: u8 = 0xa5;
    pub(super) const ENROLMENT: u8 = 0xa6;
    pub(super) const LABELLED: u8 = 0xa7;
    pub(super) const ADDRESS_RECORD: u8 = 0xa8;
    pub(super) const CHECKSUM_OFFLOADED: u8 = 0xa9;
    pub(super) const FIRST_HALF: u8 = 0xaa;
    pub(super) const SECOND_HALF: u8 = 0xab;
    /// The first WireGuard message type, its initiation. Types 2 and 3 are its response and cookie
    /// reply. Three zero bytes follow the type.
    pub(super) const WIREGUARD_FIRST: u8 = 1;
    /// The last WireGuard message type, its data.
    pub(super) const WIREGUARD_LAST: u8 = 4;
}

/// Protocol version: the second byte of handshake, enrolment and address record datagrams.
pub const VERSION: u8 = 1;

/// Length of the header before a sealed packet in bytes: type, three zeros, receiver index,
/// counter.
pub const HEADER_LENGTH: usize = 16;
/// Length of the authentication tag after a sealed packet, in bytes.
pub const TAG_LENGTH: usize = 16;
/// Number of bytes that sealing adds to a packet.
pub const OVERHEAD: usize = HEADER_LENGTH + TAG_LENGTH;

/// Length of every initiation: the minimum MTU of IPv6 (1280) minus the IP and UDP headers. The
/// padding limits the reply to half of it, which prevents amplification attacks, and hides the
/// length of names.
pub const INITIATION_LENGTH: usize = 1232;
/// Maximum length of a reply to an unverified address: half the length of the request.
pub const UNPROVED_REPLY_LENGTH_MAX: usize = INITIATION_LENGTH / 2;
/// Maximum length of a slow-path datagram. Longer ones are rejected.
pub const SLOW_LENGTH_MAX: usize = 1232;
/// Maximum length of an inner packet, or of half a packet, that fits in one datagram on every IPv6
/// path, even through hops, and on almost every IPv4 path.
pub const WHOLE_LENGTH_MIN: usize = 1232 - OVERHEAD - LABEL_LENGTH;

const INITIATION_HEADER: usize = 10;
const RESPONSE_HEADER: usize = 12;
const COOKIE_REPLY_COVERED: usize = 8 + COOKIE_NONCE_LENGTH + SEALED_COOKIE_LENGTH;
const COOKIE_REPLY_LENGTH: usize = COOKIE_REPLY_COVERED + MAC_LENGTH;
/// Length of the header before the body of an enrolment message.
pub(crate) const ENROLMENT_HEADER: usize = 4 + InviteId::LENGTH + 4 + 2;
/// Maximum length of the Noise message in an initiation.
pub const INITIATION_NOISE_LENGTH_MAX: usize =
    INITIATION_LENGTH - INITIATION_HEADER - 2 * MAC_LENGTH;
/// Length of the first enrolment message. It is padded to more than twice the length of its answer.
pub const ENROLMENT_FIRST_LENGTH: usize = 512;

/// A parsed UDP payload. Nothing in it is authenticated yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Datagram<'a> {
    /// First message of a session handshake.
    Initiation(Initiation<'a>),
    /// Second message of a session handshake.
    Response(Response<'a>),
    /// Asks the receiver to prove that it can receive at its address.
    CookieReply(CookieReply),
    /// A sealed inner packet.
    Data(Sealed),
    /// A sealed inner packet without a valid TCP or UDP checksum.
    ChecksumOffloaded(Sealed),
    /// One half of a sealed inner packet.
    Fragment(Sealed, Fragment),
    /// A sealed packet or frame of a virtual wire, or half of one.
    Vwire(VwireHeader),
    /// A sealed [`ShapedHeader`], and a packet or a [`Report`].
    Shaped(Sealed),
    /// A sealed control message.
    Control(Sealed),
    /// A message of an enrolment.
    Enrolment(Enrolment<'a>),
    /// Another datagram on its way through a circuit.
    Labelled(Labelled),
    /// A sealed address record.
    AddressRecord(AddressRecordMessage<'a>),
    /// A WireGuard message for a guest's tunnel.
    WireGuard,
}

/// Identifies half of an inner packet that is sent in two datagrams. The second half uses the
/// counter after that of the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fragment {
    /// The first bytes of the packet.
    First,
    /// The rest of the packet.
    Second,
}

/// Length of the header before a relayed datagram.
pub const LABEL_LENGTH: usize = 16;

/// A datagram for a hop or for the end of a circuit. It consists of a header and the relayed
/// datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Labelled {
    /// The receiver's label for the circuit.
    pub label: u64,
    /// The last 8 bytes of a sealed datagram's tag, which identify duplicates; `None` for other
    /// datagrams.
    pub copy_mark: Option<u64>,
}

impl Labelled {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let inner = bytes.get(LABEL_LENGTH..)?;
        if bytes[1..8] != [0; 7] {
            return None;
        }

        let copy_mark = match *inner.first()? {
            kind::DATA
            | kind::CHECKSUM_OFFLOADED
            | kind::FIRST_HALF
            | kind::SECOND_HALF
            | kind::CONTROL
                if inner.len() >= OVERHEAD =>
            {
                Some(u64::from_le_bytes(*inner.last_chunk()?))
            }
            kind::INITIATION | kind::RESPONSE | kind::COOKIE_REPLY => None,
            // Enrolments are relayed in control messages, and circuits cannot be nested.
            _ => return None,
        };

        Some(Self {
            label: u64::from_le_bytes(bytes[8..16].try_into().ok()?),
            copy_mark,
        })
    }
}

/// Whether `bytes` starts with a path MTU probe, which a hop must forward unfragmented. `length` is
/// the length of the first labelled datagram in `bytes`. Only probes are control messages of more
/// than [`SLOW_LENGTH_MAX`] bytes.
#[must_use]
pub fn is_measure(bytes: &[u8], length: usize) -> bool {
    length > LABEL_LENGTH + SLOW_LENGTH_MAX && bytes.get(LABEL_LENGTH) == Some(&kind::CONTROL)
}

/// Writes the header before a relayed datagram.
pub fn write_label(header: &mut [u8; LABEL_LENGTH], label: u64) {
    *header = [0; LABEL_LENGTH];
    header[0] = kind::LABELLED;
    header[8..].copy_from_slice(&label.to_le_bytes());
}

/// First message of a session handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Initiation<'a> {
    /// The initiator's index for the session. The response repeats it.
    pub sender: u32,
    /// The Noise message.
    pub noise: &'a [u8],
    /// The MACs and the bytes that they cover.
    pub macs: HandshakeMacs<'a>,
}

/// Second message of a session handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Response<'a> {
    /// The responder's index for the session.
    pub sender: u32,
    /// The initiator's index, from the initiation.
    pub receiver: u32,
    /// The Noise message.
    pub noise: &'a [u8],
    /// The MACs and the bytes that they cover.
    pub macs: HandshakeMacs<'a>,
}

/// The two MACs at the end of a handshake message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandshakeMacs<'a> {
    /// The epoch mark of the secret that the MACs are derived from
    /// ([`crate::NetworkSecret::mark`]).
    pub mark: u8,
    /// The bytes covered by `mac1`. `mac2` covers these bytes and `mac1`.
    pub covered: &'a [u8],
    /// The first MAC.
    pub mac1: [u8; MAC_LENGTH],
    /// The second MAC; zeros if the sender has no cookie.
    pub mac2: [u8; MAC_LENGTH],
}

impl HandshakeMacs<'_> {
    /// Whether `mac1` is valid. Only a sender that knows the network secret and our Noise key can
    /// compute it.
    #[must_use]
    pub fn passes(&self, keys: &MacKeys) -> bool {
        mac::equal(&keys.mac1(self.covered), &self.mac1)
    }

    /// Whether `mac2` is valid. Only a sender that has received this cookie can compute it.
    #[must_use]
    pub fn shows(&self, cookie: &Cookie) -> bool {
        mac::equal(&mac::mac(cookie, &[self.covered, &self.mac1]), &self.mac2)
    }
}

/// Asks the sender of a handshake message to repeat it with `mac2`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CookieReply {
    /// The epoch mark of the secret that the keys are derived from
    /// ([`crate::NetworkSecret::mark`]).
    pub mark: u8,
    /// The sender index of the handshake message.
    pub receiver: u32,
    /// A random nonce.
    pub nonce: [u8; COOKIE_NONCE_LENGTH],
    pub sealed: [u8; SEALED_COOKIE_LENGTH],
    /// A MAC under a key derived from the network secret. Replies from non-members are dropped
    /// without further processing.
    pub mac: [u8; MAC_LENGTH],
}

impl CookieReply {
    /// Creates a cookie reply and computes its MAC.
    #[must_use]
    pub fn new(
        receiver: u32,
        nonce: [u8; COOKIE_NONCE_LENGTH],
        sealed: [u8; SEALED_COOKIE_LENGTH],
        keys: &MacKeys,
    ) -> Self {
        let mut reply = Self {
            mark: keys.mark(),
            receiver,
            nonce,
            sealed,
            mac: [0; MAC_LENGTH],
        };
        reply.mac = keys.reply_mac(&reply.covered());
        reply
    }

    /// Whether the MAC is valid, which proves that a member created the reply.
    #[must_use]
    pub fn passes(&self, keys: &MacKeys) -> bool {
        mac::equal(&keys.reply_mac(&self.covered()), &self.mac)
    }

    fn covered(&self) -> [u8; COOKIE_REPLY_COVERED] {
        let mut bytes = [0; COOKIE_REPLY_COVERED];
        bytes[..4].copy_from_slice(&[kind::COOKIE_REPLY, VERSION, 0, self.mark]);
        bytes[4..8].copy_from_slice(&self.receiver.to_le_bytes());
        bytes[8..8 + COOKIE_NONCE_LENGTH].copy_from_slice(&self.nonce);
        bytes[8 + COOKIE_NONCE_LENGTH..].copy_from_slice(&self.sealed);
        bytes
    }
}

/// The header of a sealed datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sealed {
    /// The receiver's index for the session.
    pub receiver: u32,
    /// The datagram's counter in its session.
    pub counter: u64,
}

/// A message of an enrolment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enrolment<'a> {
    /// The stage of the enrolment, 1 to 4.
    pub stage: u8,
    /// The invite that the joiner uses.
    pub invite: InviteId,
    /// A number that the joiner chooses for each attempt.
    pub conversation: u32,
    /// The Noise message or the sealed answer.
    pub body: &'a [u8],
    /// The bytes covered by `mac`.
    pub covered: &'a [u8],
    /// A MAC under a key derived from the invite's secret.
    pub mac: [u8; MAC_LENGTH],
}

impl Enrolment<'_> {
    /// Whether the MAC is valid, which proves that the sender knows the invite's secret.
    #[must_use]
    pub fn passes(&self, key: &[u8; 32]) -> bool {
        mac::equal(&mac::mac(key, &[self.covered]), &self.mac)
    }
}

impl<'a> Datagram<'a> {
    /// Parses a UDP payload. Returns `None` if it is not a valid datagram. Accepts arbitrary input.
    #[inline(always)]
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (&first, rest) = bytes.split_first()?;
        match first {
            kind::DATA if rest.first() == Some(&shaped::MARKER) => {
                Sealed::parse_shaped(bytes).map(Self::Shaped)
            }
            kind::DATA | kind::CHECKSUM_OFFLOADED | kind::FIRST_HALF | kind::SECOND_HALF
                if rest.first() != Some(&0) =>
            {
                VwireHeader::parse(bytes).map(Self::Vwire)
            }
            kind::DATA => Sealed::parse(bytes).map(Self::Data),
            kind::CHECKSUM_OFFLOADED => Sealed::parse(bytes).map(Self::ChecksumOffloaded),
            kind::FIRST_HALF => {
                Sealed::parse(bytes).map(|sealed| Self::Fragment(sealed, Fragment::First))
            }
            kind::SECOND_HALF => {
                Sealed::parse(bytes).map(|sealed| Self::Fragment(sealed, Fragment::Second))
            }
            kind::CONTROL => Sealed::parse(bytes).map(Self::Control),
            kind::LABELLED => Labelled::parse(bytes).map(Self::Labelled),
            kind::WIREGUARD_FIRST..=kind::WIREGUARD_LAST => {
                (bytes.len() >= OVERHEAD && rest.starts_with(&[0; 3])).then_some(Self::WireGuard)
            }
            _ if rest.first() != Some(&VERSION) || bytes.len() > SLOW_LENGTH_MAX => None,
            kind::INITIATION => parse_initiation(bytes),
            kind::RESPONSE => parse_response(bytes),
            kind::COOKIE_REPLY => parse_cookie_reply(bytes),
            kind::ENROLMENT => parse_enrolment(bytes),
            kind::ADDRESS_RECORD => address_record::parse(bytes),
            _ => None,
        }
    }
}

impl Sealed {
    /// Parses the header of a sealed datagram. Returns `None` if it is too short or a reserved byte
    /// is not zero.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < OVERHEAD || bytes[1..4] != [0; 3] {
            return None;
        }
        Some(Self {
            receiver: u32_at(bytes, 4)?,
            counter: u64::from_le_bytes(bytes[8..16].try_into().ok()?),
        })
    }

    /// The header of a sealed packet. The cipher authenticates all of it as additional data.
    #[must_use]
    pub fn data_header(&self) -> [u8; HEADER_LENGTH] {
        self.header(kind::DATA)
    }

    /// The header of a sealed packet without a valid TCP or UDP checksum.
    #[must_use]
    pub fn checksum_offloaded_header(&self) -> [u8; HEADER_LENGTH] {
        self.header(kind::CHECKSUM_OFFLOADED)
    }

    /// The header of half a sealed packet.
    #[must_use]
    pub fn fragment_header(&self, half: Fragment) -> [u8; HEADER_LENGTH] {
        self.header(match half {
            Fragment::First => kind::FIRST_HALF,
            Fragment::Second => kind::SECOND_HALF,
        })
    }

    /// The header of a sealed control message.
    #[must_use]
    pub fn control_header(&self) -> [u8; HEADER_LENGTH] {
        self.header(kind::CONTROL)
    }

    fn header(&self, kind: u8) -> [u8; HEADER_LENGTH] {
        let mut header = [0; HEADER_LENGTH];
        header[0] = kind;
        header[4..8].copy_from_slice(&self.receiver.to_le_bytes());
        header[8..].copy_from_slice(&self.counter.to_le_bytes());
        header
    }
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn split_macs(bytes: &[u8]) -> Option<(&[u8], HandshakeMacs<'_>)> {
    let covered = &bytes[..bytes.len().checked_sub(2 * MAC_LENGTH)?];
    let (mac1, mac2) = bytes[covered.len()..].split_at(MAC_LENGTH);
    let mark = *covered.get(3)?;
    Some((
        covered,
        HandshakeMacs {
            mark,
            covered,
            mac1: mac1.try_into().ok()?,
            mac2: mac2.try_into().ok()?,
        },
    ))
}

fn parse_initiation(bytes: &[u8]) -> Option<Datagram<'_>> {
    if bytes.len() != INITIATION_LENGTH || bytes[2] != 0 {
        return None;
    }
    let (covered, macs) = split_macs(bytes)?;
    let length = usize::from(u16::from_le_bytes([covered[8], covered[9]]));
    let (noise, padding) = covered[INITIATION_HEADER..].split_at_checked(length)?;
    let zeros = padding.iter().all(|&byte| byte == 0);
    zeros.then_some(Datagram::Initiation(Initiation {
        sender: u32_at(bytes, 4)?,
        noise,
        macs,
    }))
}

fn parse_response(bytes: &[u8]) -> Option<Datagram<'_>> {
    let (covered, macs) = split_macs(bytes)?;
    if covered.len() < RESPONSE_HEADER || covered[2] != 0 {
        return None;
    }
    let sender = u32_at(bytes, 4)?;
    let receiver = u32_at(bytes, 8)?;
    Some(Datagram::Response(Response {
        sender,
        receiver,
        noise: &covered[RESPONSE_HEADER..],
        macs,
    }))
}

fn parse_cookie_reply(bytes: &[u8]) -> Option<Datagram<'_>> {
    if bytes.len() != COOKIE_REPLY_LENGTH || bytes[2] != 0 {
        return None;
    }
    let (nonce, rest) = bytes[8..].split_at(COOKIE_NONCE_LENGTH);
    let (sealed, mac) = rest.split_at(SEALED_COOKIE_LENGTH);
    Some(Datagram::CookieReply(CookieReply {
        mark: bytes[3],
        receiver: u32_at(bytes, 4)?,
        nonce: nonce.try_into().ok()?,
        sealed: sealed.try_into().ok()?,
        mac: mac.try_into().ok()?,
    }))
}

fn parse_enrolment(bytes: &[u8]) -> Option<Datagram<'_>> {
    let covered = &bytes[..bytes.len().checked_sub(MAC_LENGTH)?];
    let stage = bytes[2];
    if covered.len() < ENROLMENT_HEADER || bytes[3] != 0 || !(1..=4).contains(&stage) {
        return None;
    }
    let length = usize::from(u16::from_le_bytes([covered[24], covered[25]]));
    let (body, padding) = covered[ENROLMENT_HEADER..].split_at_checked(length)?;
    let zeros = padding.iter().all(|&byte| byte == 0);
    let padded = if stage == 1 {
        bytes.len() == first_length(body)
    } else {
        padding.is_empty()
    };
    (zeros && padded).then_some(Datagram::Enrolment(Enrolment {
        stage,
        invite: covered[4..20].try_into().ok()?,
        conversation: u32_at(covered, 20)?,
        body,
        covered,
        mac: bytes[covered.len()..].try_into().ok()?,
    }))
}

/// The length of the first datagram of an enrolment with this body.
fn first_length(body: &[u8]) -> usize {
    if body.len() == FIRST_BODY_LENGTH {
        FIRST_DATAGRAM_LENGTH
    } else {
        ENROLMENT_FIRST_LENGTH
    }
}

/// Writes an initiation with padding and MACs. `cookie` is the latest cookie from the receiver, if
/// any.
///
/// # Panics
/// If `noise` is longer than [`INITIATION_NOISE_LENGTH_MAX`].
/// [`crate::credential::CHAIN_LENGTH_MAX`] prevents this.
#[must_use]
pub fn write_initiation(
    sender: u32,
    noise: &[u8],
    keys: &MacKeys,
    cookie: Option<&Cookie>,
) -> Vec<u8> {
    assert!(
        noise.len() <= INITIATION_NOISE_LENGTH_MAX,
        "a chain's length is bounded"
    );
    let mut bytes = Vec::with_capacity(INITIATION_LENGTH);
    bytes.extend([kind::INITIATION, VERSION, 0, keys.mark()]);
    bytes.extend(sender.to_le_bytes());
    bytes.extend((noise.len() as u16).to_le_bytes());
    bytes.extend(noise);
    bytes.resize(INITIATION_LENGTH - 2 * MAC_LENGTH, 0);
    append_macs(bytes, keys, cookie)
}

/// Writes a response with its MACs.
#[must_use]
pub fn write_response(sender: u32, receiver: u32, noise: &[u8], keys: &MacKeys) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(RESPONSE_HEADER + noise.len() + 2 * MAC_LENGTH);
    bytes.extend([kind::RESPONSE, VERSION, 0, keys.mark()]);
    bytes.extend(sender.to_le_bytes());
    bytes.extend(receiver.to_le_bytes());
    bytes.extend(noise);
    append_macs(bytes, keys, None)
}

fn append_macs(mut bytes: Vec<u8>, keys: &MacKeys, cookie: Option<&Cookie>) -> Vec<u8> {
    bytes.extend(keys.mac1(&bytes));
    let mac2 = cookie.map_or([0; MAC_LENGTH], |cookie| mac::mac(cookie, &[&bytes]));
    bytes.extend(mac2);
    bytes
}

#[must_use]
pub fn write_cookie_reply(reply: &CookieReply) -> Vec<u8> {
    [&reply.covered()[..], &reply.mac].concat()
}

/// Writes an enrolment message with a MAC under the invite's key. The first message is padded.
#[must_use]
pub fn write_enrolment(
    stage: u8,
    invite: &InviteId,
    conversation: u32,
    body: &[u8],
    key: &[u8; 32],
) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ENROLMENT_FIRST_LENGTH);
    bytes.extend([kind::ENROLMENT, VERSION, stage, 0]);
    bytes.extend(invite.0);
    bytes.extend(conversation.to_le_bytes());
    bytes.extend((body.len() as u16).to_le_bytes());
    bytes.extend(body);
    if stage == 1 {
        bytes.resize(first_length(body) - MAC_LENGTH, 0);
    }
    bytes.extend(mac::mac(key, &[&bytes]));
    bytes
}

#[cfg(test)]
mod tests;
