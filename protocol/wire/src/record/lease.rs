//! Leases: records that expire or can be withdrawn.
//!
//! A publisher renews its leases while it is running, so they disappear some time after it has
//! crashed. To withdraw a lease, it publishes a tombstone, which is valid as long as the longest
//! lease.

use super::{AppRecordName, Body, Content, Key, Kind, Record, RecordError, Validity};
use crate::service::Version;
use crate::{Name, NodeId};
use std::collections::BTreeMap;

/// Minimum lifetime of a lease in seconds. It is renewed at half of its lifetime, so one lost
/// datagram does no harm.
pub const TTL_S_MIN: u32 = 5;
/// Maximum lifetime of a lease about a name in seconds, and the lifetime of its tombstone. Until
/// then, some node may still hold an old record with this key.
pub const TTL_S_MAX: u32 = 3600;
/// Maximum lifetime of a lease with an ephemeral member's credential, in seconds: longer than a
/// reboot, and short enough that a list of machines shows what is running.
pub const EPHEMERAL_TTL_S: u32 = 600;
/// Maximum number of nodes in a claim, so that it fits in a record.
pub const SHARED_NODES_MAX: usize = 24;

/// The properties of a record that its owner chooses in addition to the content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// Increases with every change and every renewal.
    pub sequence: u64,
    /// Start of validity, seconds since 1970.
    pub not_before_s: u64,
    /// Seconds of validity after signing; 0 for records that do not expire.
    pub ttl_s: u32,
    /// Labels by which readers select records.
    pub labels: BTreeMap<String, String>,
}

/// The key of an instance of a service.
#[must_use]
pub fn key_of_service(owner: NodeId, name: &Name, version: Option<&Version>) -> Key {
    let name = version.map_or_else(|| name.to_string(), |version| format!("{name}/{version}"));
    Key {
        kind: Kind::Service,
        owner,
        name,
    }
}

/// The key of an admin's attestation for a service name.
#[must_use]
pub fn key_of_attestation(admin: NodeId, name: &Name) -> Key {
    Key {
        kind: Kind::Attestation,
        owner: admin,
        name: name.to_string(),
    }
}

/// The key of a claim to a service name.
#[must_use]
pub fn key_of_claim(owner: NodeId, name: &Name) -> Key {
    Key {
        kind: Kind::Claim,
        owner,
        name: name.to_string(),
    }
}

/// The key of a guest's record.
#[must_use]
pub fn key_of_guest(host: NodeId, name: &Name) -> Key {
    Key {
        kind: Kind::Guest,
        owner: host,
        name: name.to_string(),
    }
}

impl Record {
    /// Whether the record is a tombstone, which withdraws the previous record with this key.
    #[must_use]
    pub fn is_tombstone(&self) -> bool {
        self.body.kind.can_be_withdrawn() && self.body.payload.is_empty()
    }

    /// Checks that lifetime and labels are valid for this kind.
    pub(super) fn check_lease(&self) -> Result<(), RecordError> {
        let ttl_s = self.body.ttl_s;
        let has_labels = !self.body.labels.is_empty();
        let fits = match self.body.kind.rules().life {
            Validity::Withdrawn(tombstone_s) | Validity::Leased(tombstone_s)
                if self.is_tombstone() =>
            {
                ttl_s == tombstone_s && !has_labels
            }
            Validity::Leased(ttl_s_max) => (TTL_S_MIN..=ttl_s_max).contains(&ttl_s),
            // `has_valid_ttl` checks the lifetime of these, which depends on the credential.
            Validity::Replaced if self.body.kind == Kind::Member => !has_labels,
            Validity::Replaced | Validity::Withdrawn(_) => ttl_s == 0 && !has_labels,
        };
        if fits {
            Ok(())
        } else {
            Err(RecordError::Malformed)
        }
    }

    /// Whether the lifetime of a member record suits its credential. An ephemeral member's record is
    /// a lease.
    pub(super) fn has_valid_ttl(&self, content: &Content) -> bool {
        let Content::Member { chain, .. } = content else {
            return true;
        };
        let is_ephemeral = chain.claims().roles.is_ephemeral;
        match self.body.ttl_s {
            0 => !is_ephemeral,
            ttl_s => is_ephemeral && (TTL_S_MIN..=EPHEMERAL_TTL_S).contains(&ttl_s),
        }
    }

    /// Checks the name of a tombstone. Other records are checked with their payload.
    pub(super) fn check_withdrawn_name(&self) -> Result<(), RecordError> {
        let Body { kind, name, .. } = &*self.body;
        if kind.is_of_application() {
            return name
                .parse()
                .map(|_: AppRecordName| ())
                .map_err(|_| RecordError::Malformed);
        }
        if *kind == Kind::Lighthouse {
            return name.is_empty().then_some(()).ok_or(RecordError::Malformed);
        }
        split_name(*kind, name).map(|_| ())
    }
}

/// Parses the name of a lease: `web`, or `web/2` for a version of a service.
pub(super) fn split_name(kind: Kind, text: &str) -> Result<(Name, Option<Version>), RecordError> {
    let (name, version) = match text.split_once('/') {
        Some((name, version)) if kind == Kind::Service => (name, Some(version)),
        Some(_) => return Err(RecordError::Malformed),
        None => (text, None),
    };
    let name: Name = name.parse().map_err(|_| RecordError::Malformed)?;
    let version: Option<Version> = version
        .map(str::parse)
        .transpose()
        .map_err(|_| RecordError::Malformed)?;
    // An upper-case spelling would create a second record for the same service.
    let proper = key_of_service(NodeId([0; 32]), &name, version.as_ref()).name;
    if proper == text {
        Ok((name, version))
    } else {
        Err(RecordError::Malformed)
    }
}

#[cfg(test)]
mod tests;
