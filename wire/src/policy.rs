//! Versions of the access policy. This crate does not interpret their files.
//!
//! Like a commit in git, a version names its parents. It is a decision in the ledger. Hopmesh 0.2
//! sends a version as records instead: a list of chunks, each of which contains the hash of the
//! next.

use crate::NodeId;
use crate::credential::verify_signature;
use crate::{Chain, ChunkId, NetworkId, cbor};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::{ByteArray, ByteVec};
use minicbor::{Decode, Encode};
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::inflate_flags::{
    TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY, TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
};
use miniz_oxide::inflate::core::{DecompressorOxide, decompress};
use std::collections::BTreeMap;

/// Maximum number of bytes in a chunk, so that it fits into a record beside the longest credential
/// of an admin.
pub const CHUNK_LENGTH_MAX: usize = 480;
/// Maximum number of chunks of a version. A thousand rules need about 20.
pub const CHUNKS_MAX: usize = 64;
/// Maximum length of a version's files after compression, in bytes.
pub const COMPRESSED_LENGTH_MAX: usize = CHUNKS_MAX * CHUNK_LENGTH_MAX;
/// Maximum length of a version's files before compression, in bytes.
pub const FILES_LENGTH_MAX: usize = 256 * 1024;
/// Even an empty block of DEFLATE takes about as long to decompress as this many bytes.
pub const BLOCK_COST: usize = 2048;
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
    files: CompressedFiles,
}

/// A version of the policy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PolicyVersion {
    /// The id of its entry in the ledger; in version 0.2, that of its first chunk.
    #[n(0)]
    pub id: ChunkId,
    /// Its position in the history.
    #[n(1)]
    pub header: VersionHeader,
    /// The admin that has signed it.
    #[n(2)]
    pub author: NodeId,
    /// Its files.
    #[n(3)]
    pub files: CompressedFiles,
    /// Whether `files` has only those that differ from its single parent. An empty file is then one
    /// that was removed.
    #[n(4)]
    pub is_difference: bool,
}

/// [`PolicyFiles`], compressed with DEFLATE (RFC 1951).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct CompressedFiles(#[n(0)] ByteVec);

impl CompressedFiles {
    /// Compresses files. `None` if they exceed [`FILES_LENGTH_MAX`] or [`COMPRESSED_LENGTH_MAX`].
    #[must_use]
    pub fn new(files: &PolicyFiles) -> Option<Self> {
        let files = cbor::encode(files);
        let compressed = miniz_oxide::deflate::compress_to_vec(&files, COMPRESSION_LEVEL);
        let fits = files.len() <= FILES_LENGTH_MAX && compressed.len() <= COMPRESSED_LENGTH_MAX;
        fits.then(|| Self(compressed.into()))
    }

    /// Decompresses the files. `None` if they are malformed or too long.
    #[must_use]
    pub fn open(&self) -> Option<PolicyFiles> {
        let bytes = miniz_oxide::inflate::decompress_to_vec_with_limit(&self.0, FILES_LENGTH_MAX);
        cbor::decode(&bytes.ok()?).ok()
    }

    /// The work of [`CompressedFiles::open`]: the bytes that it decompresses, and [`BLOCK_COST`] for
    /// each block. It takes a decompression to find out.
    #[must_use]
    pub fn cost(&self) -> usize {
        let flags = TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF | TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
        let mut state = Box::<DecompressorOxide>::default();
        let mut output = vec![0; FILES_LENGTH_MAX];
        let mut input = &self.0[..];
        let (mut length, mut blocks) = (0, 0);
        loop {
            let (status, read, written) = decompress(&mut state, input, &mut output, length, flags);
            input = input.get(read..).unwrap_or_default();
            length += written;
            blocks += 1;
            if status != TINFLStatus::BlockBoundary {
                return length + blocks * BLOCK_COST;
            }
        }
    }
}

impl PolicyVersion {
    /// Joins and verifies a version that an admin with Hopmesh 0.2 has signed. `None` if a chunk is
    /// missing, or no admin of the network has signed it.
    #[must_use]
    pub fn assemble(
        id: ChunkId,
        chunks: &BTreeMap<ChunkId, &PolicyChunk>,
        network: &NetworkId,
    ) -> Option<Self> {
        let first = chunks.get(&id)?;
        let list = std::iter::successors(Some(first), |chunk| chunks.get(&chunk.next?));
        let bytes: Vec<u8> = list
            .take(CHUNKS_MAX)
            .flat_map(|chunk| chunk.bytes.iter().copied())
            .collect();

        let (body, signature): (VersionBody, ByteArray<64>) = cbor::decode(&bytes).ok()?;
        let author = Chain::verify(&body.author, network).ok()?;
        let author = author.claims();
        verify_signature(&author.node.0, &body.message(), &signature[..]).ok()?;

        let is_valid = author.roles.admin && body.header.number == first.number;
        is_valid.then_some(Self {
            id,
            header: body.header,
            author: author.node,
            files: body.files,
            is_difference: false,
        })
    }
}

impl PolicyChunk {
    /// Signs files as Hopmesh 0.2 does, and returns the chunks in order. Only tests of the upgrade
    /// need this.
    #[must_use]
    pub fn sign(
        header: VersionHeader,
        files: CompressedFiles,
        author: &Chain,
        key: &SigningKey,
    ) -> Vec<Self> {
        let number = header.number;
        let body = VersionBody {
            header,
            author: author.encode().into(),
            files,
        };
        let signature = ByteArray::from(key.sign(&body.message()).to_bytes());
        let signed = cbor::encode(&(body, signature));

        // Each chunk contains the ID of the next one, so the last chunk is built first.
        let mut chunks: Vec<Self> = vec![];
        for (position, bytes) in signed.chunks(CHUNK_LENGTH_MAX).enumerate().rev() {
            chunks.push(Self {
                number,
                is_first: position == 0,
                bytes: bytes.to_vec().into(),
                next: chunks.last().map(Self::id),
            });
        }
        chunks.reverse();
        chunks
    }
}

impl VersionBody {
    fn message(&self) -> Vec<u8> {
        [SIGNED_PREFIX, &cbor::encode(self)].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_blocks_cost_work_although_they_yield_nothing() {
        // Stored blocks of length 0, which are not the last (RFC 1951, section 3.2.4).
        let padding = [0, 0, 0, 0xff, 0xff].repeat(1000);
        let files = PolicyFiles::from([("name".to_owned(), "text".to_owned())]);
        let plain = CompressedFiles::new(&files).unwrap();
        let padded = CompressedFiles([&padding, &plain.0[..]].concat().into());

        assert_eq!(plain.cost(), cbor::encode(&files).len() + BLOCK_COST);
        assert_eq!(padded.cost(), plain.cost() + 1000 * BLOCK_COST);
        assert_eq!(padded.open(), Some(files));
    }
}
