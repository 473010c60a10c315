//! The records of versions 0.1 and 0.2, and who may sign them. These formats are frozen.

use std::collections::BTreeMap;

use ledger::RemovedGuest;
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode};
use wire::credential::verify_signature;
use wire::{Candidate, Chain, ChunkId, InviteId, NetworkId, NodeId, cbor};

use crate::log::{LogEntry, LogRecord, LogSeal};

/// The numbers of the kinds that are converted. Only the first is still in use.
pub(crate) mod kind {
    pub(crate) const MEMBER: u8 = 1;
    pub(crate) const REVOCATION: u8 = 2;
    pub(crate) const REISSUE: u8 = 3;
    pub(crate) const EPOCH: u8 = 7;
    pub(crate) const POLICY: u8 = 8;
    pub(crate) const LOG_SEAL: u8 = 15;
    pub(crate) const LOG_ENTRY: u8 = 16;
    pub(crate) const GUEST_REMOVAL: u8 = 19;
    pub(crate) const DEMOTION: u8 = 20;
    pub(crate) const INVITE_STATUS: u8 = 22;
    pub(crate) const INVITE_USE: u8 = 23;
    pub(crate) const PROVISIONAL: u8 = 24;
}

/// The signature of a record covers this prefix and its body.
pub(crate) const SIGNED_PREFIX: &[u8] = b"hopmesh record 1 ";

/// Whether signatures are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signatures {
    /// For bytes from another machine.
    Verify,
    /// For bytes that this machine has verified, and then stored.
    Trust,
}

impl Signatures {
    fn check(self, signer: &[u8; 32], message: &[u8], signature: &[u8]) -> Option<()> {
        (self == Self::Trust || verify_signature(signer, message, signature).is_ok()).then_some(())
    }

    fn chain(self, bytes: &[u8], network: &NetworkId) -> Option<Chain> {
        match self {
            Self::Verify => Chain::verify(bytes, network).ok(),
            Self::Trust => Chain::restore(bytes, network).ok(),
        }
    }
}

/// The content of a record.
#[expect(clippy::large_enum_variant, reason = "most records are statements")]
pub(crate) enum Content {
    Statement(Statement),
    Invite(InviteId, InviteChange),
    /// It matters only to the log.
    Log(LogRecord),
}

/// A decision that carries the credentials of its signer, so that any machine can verify it.
#[derive(Clone)]
pub(crate) enum Statement {
    Credential(Chain),
    /// `by` is the node itself, or an admin. Only the root key can revoke an admin.
    Revocation {
        node: NodeId,
        by: Chain,
        by_root: bool,
    },
    /// The root key voids an admin's credentials up to this serial, with all that they have signed.
    Demotion {
        serial: u64,
        chain: Chain,
    },
    GuestRemoval {
        guest: RemovedGuest,
        by: Chain,
    },
    /// `by` is the version's author, or the admin that has ended the author.
    Policy {
        chunk: PolicyChunk,
        by: Chain,
    },
}

pub(crate) enum InviteChange {
    Closed,
    Used(NodeId),
}

/// A part of a version of the policy. Each has the hash of the next.
#[derive(Clone, Encode, Decode)]
pub(crate) struct PolicyChunk {
    #[n(0)]
    pub(crate) number: u64,
    #[n(1)]
    pub(crate) is_first: bool,
    #[n(2)]
    pub(crate) bytes: ByteVec,
    #[n(3)]
    pub(crate) next: Option<ChunkId>,
}

impl PolicyChunk {
    pub(crate) fn id(&self) -> ChunkId {
        ChunkId(wire::secret::sha256(&[&cbor::encode(self)]))
    }
}

#[derive(Encode, Decode)]
pub(crate) struct Body {
    #[n(0)]
    pub(crate) kind: u8,
    #[n(1)]
    pub(crate) owner: NodeId,
    #[n(2)]
    pub(crate) name: String,
    #[n(3)]
    pub(crate) sequence: u64,
    #[n(4)]
    pub(crate) signed_s: u64,
    #[n(5)]
    pub(crate) ttl_s: u32,
    #[n(6)]
    pub(crate) labels: BTreeMap<String, String>,
    #[n(7)]
    pub(crate) payload: ByteVec,
    #[n(8)]
    pub(crate) revision: Option<u16>,
}

#[derive(Encode, Decode)]
pub(crate) struct RevocationPayload {
    #[n(0)]
    pub(crate) node: NodeId,
    #[n(1)]
    pub(crate) by: ByteVec,
    #[n(2)]
    pub(crate) root_signature: Option<ByteArray<64>>,
}

/// A record of any kind.
pub(crate) struct Record {
    body: Body,
    bytes: Vec<u8>,
}

impl Record {
    /// The records in a state file: an array, which version 0.3 may have continued with further
    /// records, and with the hashes of those that it has deleted.
    pub(crate) fn all_in(file: &[u8]) -> impl Iterator<Item = Self> {
        let mut decoder = Decoder::new(file);
        let is_array = decoder.array().is_ok();
        let items = std::iter::from_fn(move || {
            while decoder.datatype().ok().filter(|_| is_array)? != Type::Bytes {
                decoder.skip().ok()?;
            }
            decoder.bytes().ok()
        });
        items.filter_map(|bytes| Self::parse(bytes, Signatures::Trust))
    }

    fn parse(bytes: &[u8], signatures: Signatures) -> Option<Self> {
        let (signed, signature): (ByteVec, ByteArray<64>) = cbor::decode(bytes).ok()?;
        let body: Body = cbor::decode(&signed).ok()?;
        let message = [SIGNED_PREFIX, &signed].concat();
        signatures.check(&body.owner.0, &message, &signature[..])?;
        Some(Self {
            body,
            bytes: bytes.to_vec(),
        })
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn owner(&self) -> NodeId {
        self.body.owner
    }

    /// Its date, in seconds since 1970.
    pub(crate) fn signed_s(&self) -> u64 {
        self.body.signed_s
    }

    /// Whether today's protocol lacks its kind.
    pub(crate) fn is_of_former_kind(&self) -> bool {
        wire::Kind::all().all(|kind| kind as u8 != self.body.kind)
    }

    /// `None` if it is invalid, a lease, or of a kind that is not converted. An invite itself needs
    /// no conversion, because its maker has stored it.
    pub(crate) fn content(&self, network: &NetworkId, signatures: Signatures) -> Option<Content> {
        let payload = &self.body.payload;
        Some(match self.body.kind {
            _ if self.body.ttl_s > 0 => return None,
            kind::INVITE_STATUS => {
                let (invite, (_count, _closed_s)): (_, (u32, u64)) = cbor::decode(payload).ok()?;
                Content::Invite(invite, InviteChange::Closed)
            }
            kind::INVITE_USE => {
                let (invite, node, _used_s): (_, _, u64) = cbor::decode(payload).ok()?;
                Content::Invite(invite, InviteChange::Used(node))
            }
            kind::EPOCH => Content::Log(LogRecord::Epoch(self.body.sequence)),
            kind::PROVISIONAL => Content::Log(LogRecord::Provisional(
                signatures.chain(payload, network)?.into(),
            )),
            kind::LOG_ENTRY => {
                Content::Log(LogRecord::Entry(cbor::decode::<LogEntry>(payload).ok()?))
            }
            kind::LOG_SEAL => Content::Log(LogRecord::Seal(cbor::decode::<LogSeal>(payload).ok()?)),
            _ => Content::Statement(self.statement(network, signatures)?),
        })
    }

    fn statement(&self, network: &NetworkId, signatures: Signatures) -> Option<Statement> {
        let Body { owner, payload, .. } = &self.body;
        let chain = |bytes: &[u8]| signatures.chain(bytes, network);
        let admin = |bytes: &[u8]| {
            chain(bytes).filter(|by| by.claims().node == *owner && by.claims().roles.admin)
        };

        Some(match self.body.kind {
            kind::MEMBER => {
                let (bytes, _): (ByteVec, Vec<Candidate>) = cbor::decode(payload).ok()?;
                Statement::Credential(chain(&bytes)?)
            }
            kind::REISSUE => Statement::Credential(chain(payload)?),
            kind::REVOCATION => self.revocation(network, signatures)?,
            kind::DEMOTION => {
                let (serial, bytes): (u64, ByteVec) = cbor::decode(payload).ok()?;
                let chain = chain(&bytes).filter(|it| *it.root() == owner.0 && !it.is_of_root())?;
                Statement::Demotion { serial, chain }
            }
            kind::GUEST_REMOVAL => {
                let (guest, by): (_, ByteVec) = cbor::decode(payload).ok()?;
                let by = admin(&by)?;
                Statement::GuestRemoval { guest, by }
            }
            kind::POLICY => {
                let (chunk, by): (_, ByteVec) = cbor::decode(payload).ok()?;
                let by = admin(&by)?;
                Statement::Policy { chunk, by }
            }
            _ => return None,
        })
    }

    fn revocation(&self, network: &NetworkId, signatures: Signatures) -> Option<Statement> {
        let RevocationPayload {
            node,
            by,
            root_signature,
        } = cbor::decode(&self.body.payload).ok()?;
        let by = signatures.chain(&by, network)?;
        if let Some(signature) = root_signature {
            signatures.check(by.root(), &admin_revocation(network, node), &signature[..])?;
        }

        let signer = by.claims();
        let may_revoke = signer.node == self.body.owner
            && (signer.node == node || signer.roles.admin)
            && !by.is_provisional();
        may_revoke.then(|| Statement::Revocation {
            node,
            by,
            by_root: root_signature.is_some(),
        })
    }
}

/// The message that the root key signs to revoke an admin.
pub(crate) fn admin_revocation(network: &NetworkId, node: NodeId) -> Vec<u8> {
    [b"hopmesh revocation of admin ", &network.0[..], &node.0[..]].concat()
}

impl Statement {
    /// Reads a proof, which is a credential or a record.
    pub(crate) fn of_proof(
        bytes: &[u8],
        network: &NetworkId,
        signatures: Signatures,
    ) -> Option<Self> {
        let in_record = || Record::parse(bytes, signatures)?.statement(network, signatures);
        let credential = signatures.chain(bytes, network);
        credential.map(Self::Credential).or_else(in_record)
    }

    pub(crate) fn is_removal(&self) -> bool {
        !matches!(self, Self::Credential(_) | Self::Policy { .. })
    }
}
