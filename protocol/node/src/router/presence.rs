//! Carries out the outputs of presence.

use crate::Node;
use component::state::StateFile;
use presence::PresenceOutput;
use std::time::Instant;
use wire::Kind;

impl Node {
    pub(super) fn route_presence(&mut self, output: PresenceOutput, now: Instant) {
        match output {
            PresenceOutput::Publish(content, key) => {
                // The root key signs the report of the machine that stores it.
                let is_report = key.kind == Kind::MachineReport;
                let root = self.members().network().root.clone().filter(|_| is_report);
                self.publish_record(&content, &key, root.as_ref(), now);
            }
            PresenceOutput::SendToLeaf(node, record) => {
                self.with_directory(
                    |directory, _| directory.send_to_leaf(&node, &record, now),
                    now,
                );
            }
            PresenceOutput::WriteBy(at) => self.files.write_lazily(StateFile::LastSeen, at),
        }
    }
}
