//! Requests from membership to the other components.

use crate::drops::DropReason;
use crate::node::Event;
use crate::state::StateFile;
use nat::Remote;
use std::net::IpAddr;
use wire::control::Message;
use wire::record::{Content, Key};
use wire::{Candidate, NodeId, NoisePublicKey, Record};
use zeroize::Zeroizing;

/// One action. Actions must be carried out in order, before the next input.
pub(in crate::node) enum MembershipOutput {
    /// Send a message to a peer, if there is a session.
    Send {
        /// The peer.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Send this message with the network secret to a peer.
    SendSecret {
        /// The peer.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Send a datagram to a joiner.
    Transmit {
        /// The joiner's address.
        remote: Remote,
        /// UDP payload.
        bytes: Vec<u8>,
    },
    /// Establish a session with an admin that we want to ask.
    NeedSession(NodeId),
    /// Sign a record with the next sequence and publish it.
    Publish {
        /// Its content.
        content: Box<Content>,
        /// Its key.
        key: Key,
        /// Whether to use the root key, if we have it.
        with_root: bool,
    },
    /// Publish a record that has been signed.
    Put {
        /// The record.
        record: Box<Record>,
        /// Its content.
        content: Box<Content>,
    },
    /// Send a record to a peer.
    SendRecord {
        /// The peer.
        to: NodeId,
        /// The record.
        record: Box<Record>,
    },
    /// Write this state file now.
    Write(StateFile),
    /// Write this state file at the latest at this time.
    WriteBy(StateFile, std::time::Instant),
    /// This public member has a new lease.
    LeaseRenewed,
    /// Write this content now. Pass the ticket to [`super::Membership::handle_ticket`] and the result to
    /// [`super::Membership::handle_written`], because something waits for them.
    WriteFirst {
        /// The network's file or that of the invites.
        file: StateFile,
        /// Its complete content.
        bytes: Zeroizing<Vec<u8>>,
    },
    /// A machine was admitted: it may become a peer.
    Admitted {
        /// Its id.
        node: NodeId,
        /// Its Noise key.
        noise_key: NoisePublicKey,
        /// The address of its enrolment, unless a member relayed that.
        candidate: Option<Candidate>,
    },
    /// The invites that workers accept have changed.
    InvitesChanged,
    /// Members or their addresses have changed.
    RoutesChanged,
    /// The network secrets have changed.
    SecretsChanged,
    /// This node was revoked or reinstated.
    RevocationChanged,
    /// The mesh addresses of this node have changed.
    Addresses(Vec<IpAddr>),
    /// This node has a new credential.
    CredentialChanged,
    /// The regular review of names and credentials has begun.
    RenewalChecked {
        /// Whether this node is an admin.
        is_admin: bool,
    },
    /// Pass this to [`super::Membership::handle_step`], after the effects of all earlier outputs.
    Continue(Step),
    /// Report this event.
    Event(Event),
    /// Count a dropped message.
    Dropped(DropReason),
}

/// Work that depends on the effects of earlier outputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Step {
    /// Find nodes that have lost their name or address.
    FindLosers,
    /// Give another name or address to this node.
    Settle(NodeId),
    /// Find credentials that expire soon.
    FindExpiring,
    /// Renew the credential of this node.
    Renew(NodeId),
    /// Create a new network secret soon.
    BeginEpoch,
    /// Send the new network secret to all connected peers.
    BroadcastSecret,
}
