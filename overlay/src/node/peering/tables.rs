//! The peers in the workers' tables.

use super::transport::Transport;
use super::vwire::Vwires;
use crate::tables::PeerRow;
use nat::Remote;
use wire::NodeId;

/// The rows of all peers, by position and without the access policy.
pub(super) fn peer_rows(vwires: &Vwires, transport: &Transport) -> Vec<Option<PeerRow>> {
    let row = |node: &Option<NodeId>| {
        let peer = transport.peers.get(node.as_ref()?)?;
        let remote = peer.paths.primary();
        Some(PeerRow {
            session: peer.sessions.current().map(|held| held.session.clone()),
            remote,
            first_hop: match remote {
                Some(Remote::Circuit(label)) => transport.first_hop(label),
                Some(Remote::Udp { .. } | Remote::Stream(_)) | None => None,
            },
            mtu: peer.path_mtu.mtu(),
            shared: peer.shared.clone(),
            filter: None,
            vwires: vwires.ends_with(&peer.node).cloned(),
        })
    };
    transport.peers.positions().iter().map(row).collect()
}
