//! Signed versions of the access policy. This crate does not interpret their files.
//!
//! Like a commit in git, a version contains all files and the hashes of its parents. It is longer
//! than a record, so it travels as a list of chunks, each of which contains the hash of the next.
//! The hash of the first is the version's id.

use crate::credential::verify_signature;
use crate::{Chain, ChunkId, NetworkId, cbor};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use std::collections::BTreeMap;

/// Maximum number of bytes in a chunk, so that it fits into a record beside the longest credential
/// of an admin.
pub const CHUNK_LENGTH_MAX: usize = 480;
/// Maximum number of chunks of a version. A thousand rules need about 20.
pub const CHUNKS_MAX: usize = 64;
/// Maximum length of a version's files before compression, in bytes.
pub const FILES_LENGTH_MAX: usize = 256 * 1024;
/// The best compression of DEFLATE. A version is compressed once and sent to every node.
const COMPRESSION_LEVEL: u8 = 9;
/// Domain separation: the signature of a version is never valid for anything else.
const SIGNED_PREFIX: &[u8] = b"hopmesh policy 1 ";

/// The texts of a policy by file name.
pub type PolicyFiles = BTreeMap<String, String>;

/// A part of an encoded [`PolicyVersion`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PolicyChunk {
    /// The number of the version.
    #[n(0)]
    pub number: u64,
    /// Whether the version starts with this chunk.
    #[n(1)]
    pub is_first: bool,
    /// At most [`CHUNK_LENGTH_MAX`] bytes.
    #[n(2)]
    pub bytes: ByteVec,
    /// The following chunk, if any.
    #[n(3)]
    pub next: Option<ChunkId>,
}

impl PolicyChunk {
    /// SHA-256 of the encoded chunk.
    #[must_use]
    pub fn id(&self) -> ChunkId {
        ChunkId(crate::secret::sha256(&[&cbor::encode(self)]))
    }

    /// The name of the chunk's record. Later versions sort first, so a full quota displaces the
    /// oldest.
    #[must_use]
    pub fn record_name(&self) -> String {
        format!("{:016x}-{}", !self.number, self.id())
    }
}

/// The position of a version in the history.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct VersionHeader {
    /// Higher than the numbers of all versions that the author knew.
    #[n(0)]
    pub number: u64,
    /// When it was signed, in seconds since 1970.
    #[n(1)]
    pub signed_s: u64,
    /// The versions that it replaces.
    #[n(2)]
    pub parents: Vec<ChunkId>,
}

#[derive(Encode, Decode)]
struct VersionBody {
    #[n(0)]
    header: VersionHeader,
    #[n(1)]
    author: ByteVec,
    #[n(2)]
    compressed: ByteVec,
}

/// A version that an admin has signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyVersion {
    /// The id of its first chunk.
    pub id: ChunkId,
    /// Its position in the history.
    pub header: VersionHeader,
    /// The admin's credential at that time.
    pub author: Chain,
    compressed: Vec<u8>,
}

impl PolicyVersion {
    /// Signs files with the key of `author`, and returns the chunks in order. `None` if the files
    /// are too long.
    #[must_use]
    pub fn sign(
        header: VersionHeader,
        files: &PolicyFiles,
        author: &Chain,
        key: &SigningKey,
    ) -> Option<Vec<PolicyChunk>> {
        let number = header.number;
        let files = cbor::encode(files);
        let compressed = miniz_oxide::deflate::compress_to_vec(&files, COMPRESSION_LEVEL).into();
        let body = VersionBody {
            header,
            author: author.encode().into(),
            compressed,
        };
        let signature = ByteArray::from(key.sign(&body.message()).to_bytes());

        // Each chunk contains the ID of the next one, so the last chunk is built first.
        let mut chunks: Vec<PolicyChunk> = vec![];
        for (position, bytes) in cbor::encode(&(body, signature))
            .chunks(CHUNK_LENGTH_MAX)
            .enumerate()
            .rev()
        {
            let next = chunks.last().map(PolicyChunk::id);
            chunks.push(PolicyChunk {
                number,
                is_first: position == 0,
                bytes: bytes.to_vec().into(),
                next,
            });
        }
        chunks.reverse();

        (files.len() <= FILES_LENGTH_MAX && chunks.len() <= CHUNKS_MAX).then_some(chunks)
    }

    /// Joins and verifies the version with this id. `None` if a chunk is missing, or no admin of
    /// the network signed it.
    #[must_use]
    pub fn assemble(
        id: ChunkId,
        chunks: &BTreeMap<ChunkId, PolicyChunk>,
        network: &NetworkId,
    ) -> Option<Self> {
        let first = chunks.get(&id)?;
        let list =
            std::iter::successors(Some(first), |chunk| chunks.get(&chunk.next?)).take(CHUNKS_MAX);
        let bytes: Vec<u8> = list.flat_map(|chunk| chunk.bytes.iter().copied()).collect();
        let (body, signature): (VersionBody, ByteArray<64>) = cbor::decode(&bytes).ok()?;
        let author = Chain::verify(&body.author, network).ok()?;
        verify_signature(&author.claims().node.0, &body.message(), &signature[..]).ok()?;
        let is_valid = author.claims().roles.admin && body.header.number == first.number;
        is_valid.then(|| Self {
            id,
            header: body.header,
            author,
            compressed: body.compressed.into(),
        })
    }

    /// Decompresses the files (RFC 1951). `None` if they are malformed or too long.
    #[must_use]
    pub fn files(&self) -> Option<PolicyFiles> {
        let bytes =
            miniz_oxide::inflate::decompress_to_vec_with_limit(&self.compressed, FILES_LENGTH_MAX);
        cbor::decode(&bytes.ok()?).ok()
    }
}

impl VersionBody {
    fn message(&self) -> Vec<u8> {
        [SIGNED_PREFIX, &cbor::encode(self)].concat()
    }
}
