//! What members report about machines: their own system, and which machines are online. These
//! records are only informational, and grant nothing.

use super::{Content, Record, RecordError};
use crate::credential::verify_signature;
use crate::{GuestKey, NetworkId, NodeId, cbor};
use ed25519_dalek::{Signer, SigningKey};
use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

/// Maximum length of a text in a [`MachineReport`], in bytes: enough for the name and release of
/// any common system.
pub const REPORT_TEXT_LENGTH_MAX: usize = 40;
/// Maximum number of sightings in one record, so that it fits in a datagram.
pub const PAGE_SIGHTINGS_MAX: usize = 16;
/// Number of records with sightings that any node may fill: enough for all its guests and 64 nodes.
pub const SEQUENTIAL_PAGES: usize = super::GUESTS_MAX / PAGE_SIGHTINGS_MAX + 4;
/// Maximum number of records with sightings per owner. In a large network, absences follow after
/// [`SEQUENTIAL_PAGES`], on one page for each first byte of a node id.
pub const SIGHTING_PAGES_MAX: usize = SEQUENTIAL_PAGES + 256;

/// A node's statement about the software that it runs. Both texts are printable ASCII.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct MachineReport {
    #[n(0)]
    system: String,
    #[n(1)]
    version: String,
}

impl MachineReport {
    /// Creates a report. Drops the characters that a record cannot contain, and those beyond
    /// [`REPORT_TEXT_LENGTH_MAX`].
    #[must_use]
    pub fn new(system: &str, version: &str) -> Self {
        let is_printable = |character: &char| (' '..='~').contains(character);
        let fit = |text: &str| {
            text.chars()
                .filter(is_printable)
                .take(REPORT_TEXT_LENGTH_MAX)
                .collect()
        };
        Self {
            system: fit(system),
            version: fit(version),
        }
    }

    /// The operating system and its release, such as `Debian 12`.
    #[must_use]
    pub fn system(&self) -> &str {
        &self.system
    }

    /// The version of Hopmesh.
    #[must_use]
    pub fn version(&self) -> &str {
        &self.version
    }
}

/// A node's observation of another machine. Times are in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Sighting {
    /// A node has closed its session with the owner, or stopped answering.
    #[n(0)]
    NodeGone {
        #[n(0)]
        node: NodeId,
        /// When it was last online.
        #[n(1)]
        seen_s: u64,
        /// The sequence of its link state at that time. A later link state shows that the node is
        /// back.
        #[n(2)]
        link_sequence: u64,
    },
    /// A guest of the owner is connected.
    #[n(1)]
    GuestOnline {
        /// The guest's public key.
        #[n(0)]
        key: GuestKey,
    },
    /// A guest of the owner is no longer connected.
    #[n(2)]
    GuestGone {
        /// The guest's public key.
        #[n(0)]
        key: GuestKey,
        /// When it was last online.
        #[n(1)]
        seen_s: u64,
    },
}

#[derive(Encode, Decode)]
struct ReportPayload {
    #[n(0)]
    report: MachineReport,
    #[n(1)]
    root_proof: Option<RootProof>,
}

/// Proves that a node holds the root key. Without a proof, any admin could claim that, and so avoid
/// its demotion.
#[derive(Encode, Decode)]
struct RootProof {
    #[n(0)]
    root: ByteArray<32>,
    #[n(1)]
    signature: ByteArray<64>,
}

/// The message that the root key signs to prove that a node holds it.
#[must_use]
pub fn root_key_holder_message(network: &NetworkId, node: &NodeId) -> Vec<u8> {
    [b"hopmesh root key holder ", &network.0[..], &node.0[..]].concat()
}

/// Encodes a node's report, with a proof if it holds the root key.
pub(super) fn encode_report(
    node: &NodeId,
    report: &MachineReport,
    root: Option<&SigningKey>,
) -> Vec<u8> {
    let prove = |root: &SigningKey| {
        let public = root.verifying_key().to_bytes();
        let message = root_key_holder_message(&NetworkId::of_root(&public), node);
        RootProof {
            root: public.into(),
            signature: root.sign(&message).to_bytes().into(),
        }
    };
    cbor::encode(&ReportPayload {
        report: report.clone(),
        root_proof: root.map(prove),
    })
}

impl Record {
    pub(super) fn machine_report(&self, network: &NetworkId) -> Result<Content, RecordError> {
        let ReportPayload { report, root_proof } = cbor::decode(&self.body.payload)?;
        if report != MachineReport::new(&report.system, &report.version) {
            return Err(RecordError::Malformed);
        }
        let node = self.body.owner;
        if let Some(RootProof { root, signature }) = &root_proof {
            let message = root_key_holder_message(network, &node);
            if NetworkId::of_root(root) != *network
                || verify_signature(root, &message, &signature[..]).is_err()
            {
                return Err(RecordError::Signature);
            }
        }
        Ok(Content::MachineReport {
            node,
            report,
            has_root_key: root_proof.is_some(),
        })
    }

    pub(super) fn sightings(&self) -> Result<Content, RecordError> {
        let page: usize = self.body.name.parse().map_err(|_| RecordError::Malformed)?;
        let sightings: Vec<Sighting> = cbor::decode(&self.body.payload)?;
        if page >= SIGHTING_PAGES_MAX || sightings.len() > PAGE_SIGHTINGS_MAX {
            return Err(RecordError::Malformed);
        }
        Ok(Content::Sightings {
            node: self.body.owner,
            page,
            sightings,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seed: u8) -> (SigningKey, NodeId) {
        let key = SigningKey::from_bytes(&[seed; 32]);
        let node = NodeId(key.verifying_key().to_bytes());
        (key, node)
    }

    #[test]
    fn a_report_contains_only_short_printable_texts() {
        let report = MachineReport::new("Deb\x1b[2Jián", &"1".repeat(99));
        assert_eq!(
            (report.system(), report.version().len()),
            ("Deb[2Jin", REPORT_TEXT_LENGTH_MAX)
        );
        let (key, node) = key(1);
        let report = MachineReport {
            system: "\x1b[2J".to_owned(),
            ..report
        };
        let record = Content::MachineReport {
            node,
            report,
            has_root_key: false,
        }
        .sign(1, 1, &key, None);
        assert_eq!(
            record.unwrap().content(&NetworkId([0; 16])),
            Err(RecordError::Malformed)
        );
    }

    #[test]
    fn only_the_root_key_proves_its_holder() {
        let [(root, root_id), (own, node), (_, other)] = [1, 2, 3].map(key);
        let network = NetworkId::of_root(&root_id.0);
        let report = |node| Content::MachineReport {
            node,
            report: MachineReport::new("", ""),
            has_root_key: true,
        };
        let read = |node, root| {
            report(node)
                .sign(1, 1, &own, Some(root))
                .unwrap()
                .content(&network)
        };
        assert_eq!(read(node, &root), Ok(report(node)));
        assert_eq!(read(node, &own), Err(RecordError::Signature));
        assert_eq!(
            read(other, &root),
            Err(RecordError::Signature),
            "a copied proof must be rejected"
        );
    }

    #[test]
    fn a_full_page_of_sightings_fits_in_a_record() {
        let (key, node) = key(1);
        let longest = Sighting::NodeGone {
            node,
            seen_s: u64::MAX,
            link_sequence: u64::MAX,
        };
        let read = |page, count| {
            let content = Content::Sightings {
                node,
                page,
                sightings: vec![longest; count],
            };
            content
                .sign(u64::MAX, u64::MAX, &key, None)
                .unwrap()
                .content(&NetworkId([0; 16]))
                .map(drop)
        };
        assert_eq!(read(SIGHTING_PAGES_MAX - 1, PAGE_SIGHTINGS_MAX), Ok(()));
        assert_eq!(read(SIGHTING_PAGES_MAX, 1), Err(RecordError::Malformed));
        assert_eq!(read(0, PAGE_SIGHTINGS_MAX + 1), Err(RecordError::Malformed));
    }
}
