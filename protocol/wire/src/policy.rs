//! Versions of the access policy. This crate does not interpret their files.
//!
//! Like a commit in git, a version names its parents. It is a decision in the ledger.

use crate::{ChunkId, NodeId, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::inflate_flags::{
    TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY, TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF,
};
use miniz_oxide::inflate::core::{DecompressorOxide, decompress};
use std::collections::BTreeMap;

/// Maximum length of a version's files after compression, in bytes. A thousand rules need a third.
pub const COMPRESSED_LENGTH_MAX: usize = 30 * 1024;
/// Maximum length of a version's files before compression, in bytes.
pub const FILES_LENGTH_MAX: usize = 256 * 1024;
/// Even an empty block of DEFLATE takes about as long to decompress as this many bytes.
pub const BLOCK_COST: usize = 2048;
/// The best compression of DEFLATE. A version is compressed once and sent to every node.
const COMPRESSION_LEVEL: u8 = 9;

/// The texts of a policy by file name.
pub type PolicyFiles = BTreeMap<String, String>;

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

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PolicyVersion {
    /// The id of its entry in the ledger. An inherited version keeps its former id.
    #[n(0)]
    pub id: ChunkId,
    /// Its position in the history.
    #[n(1)]
    pub header: VersionHeader,
    /// The admin that has signed it.
    #[n(2)]
    pub author: NodeId,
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
