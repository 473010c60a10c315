//! The shutdown.

use crate::Node;
use component::state::StateFile;
use std::time::Instant;
use wire::NodeId;
use wire::control::Message;

impl Node {
    /// Call this before the last changes that precede [`Node::close`]. Their records are then sent
    /// in full, because neighbours can no longer request them.
    pub fn begin_close(&mut self, now: Instant) {
        self.with_directory(|directory, _| directory.broadcast_to_all(), now);
    }

    /// Prepares for a shutdown: withdraws our service instances, writes the state and sends `Close`
    /// to every peer.
    pub fn close(&mut self, now: Instant) {
        self.begin_close(now);
        self.with_naming(|naming, context| naming.withdraw_instances(context), now);
        self.naming.cancel_refresh();
        self.end_own_lease(now);
        self.with_directory(|directory, context| directory.resign(context, now), now);
        // Send the withdrawals before the sessions end.
        self.with_directory(|directory, _| directory.run_gossip(now), now);
        self.write_file(StateFile::Leases, now);
        self.write_file(StateFile::LastSeen, now);
        self.flush_files(now);
        let nodes: Vec<NodeId> = self.transport.peers.keys().copied().collect();
        for node in nodes {
            self.send(&node, &Message::Close, now);
        }
    }
}
