//! The reasons for which a node wakes up.

use std::time::Instant;

/// The reason for the next deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitReason {
    /// Send the next initiation to a peer, or refill the budgets for incoming initiations.
    Handshake,
    /// Check which sessions are still needed.
    ConnectionManager,
    /// Exchange entries of the ledger with a peer.
    Ledger,
    /// Create or request a new network secret.
    Epoch,
    /// Maintain the set of neighbours.
    Neighbours,
    /// Advertise new records, or request advertised ones that have not arrived.
    Gossip,
    /// Probe a path, or give up on the answer.
    Path(nat::WaitReason),
    /// Measure a path's MTU, or change the interface's.
    Mtu,
    /// Replace or end a session.
    Session,
    /// Drop a packet that has waited too long for a session.
    StagedPacket,
    /// Retry or expire a circuit, of ours or through us.
    Circuit,
    /// Advertise our links.
    LinkState,
    /// Look for members.
    Discovery,
    /// Find out how we are reachable.
    Reach,
    /// Continue hole punching.
    Punch,
    /// Open streams, or try UDP again.
    Stream,
    /// Compare records with a peer.
    Sync,
    /// Review which shard we hold.
    Shard,
    /// Continue a lookup of a name.
    Find,
    /// Expire a lease.
    Lease,
    /// Renew a lease of ours.
    PublishedService,
    /// Attest a claim, or withdraw an attestation.
    Attestation,
    /// Rebuild the zone.
    Zone,
    /// Rebuild the snapshot of application records, or write our own ones again.
    AppRecords,
    /// Refill the budgets of the nodes that use this exit.
    Exit,
    /// Apply the access policy.
    Policy,
    /// Write state.
    Persist,
    /// Time out an overlay ping.
    Ping,
    /// Ask an admin to rename this node.
    Rename,
    /// Repeat a request about a user's device.
    UserRequest,
    /// Time out an enrolment.
    Enrolment,
    /// Do the regular upkeep.
    CredentialRenewal,
    /// Assign guest addresses to a host, as an admin.
    Grant,
    /// Request or renew certificates.
    Certificates,
}

/// A deadline with its reason.
#[must_use]
pub fn due(at: Option<Instant>, reason: WaitReason) -> Option<(Instant, WaitReason)> {
    at.map(|at| (at, reason))
}
