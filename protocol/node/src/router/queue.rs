//! The one queue through which the outputs of all components pass.
//!
//! An output becomes an input of another component, whose own outputs join the end of the queue. So
//! the outputs of one component keep their order, and none is handled inside another. Outputs of
//! different components have no order that either may rely on.

use std::collections::VecDeque;
use std::iter::from_fn;
use std::time::Instant;

use certificates::{Certificates, CertificatesOutput};
use directory::DirectoryOutput;
use membership::MembershipOutput;
use naming::NamingOutput;
use overlay::PeeringOutput;
use presence::PresenceOutput;
use users::UsersOutput;

use crate::Node;

/// The outputs that wait for their turn.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: VecDeque<Queued>,
    /// Whether [`Node::route`] is emptying it.
    is_running: bool,
}

enum Queued {
    Peering(PeeringOutput),
    Membership(MembershipOutput),
    Directory(DirectoryOutput),
    Naming(NamingOutput),
    Certificates(CertificatesOutput),
    Presence(PresenceOutput),
    Users(UsersOutput),
}

impl Node {
    /// Queues the new outputs of all components, and carries them out until none is left. While an
    /// output is being carried out, it only queues.
    pub(crate) fn route(&mut self, now: Instant) {
        self.collect_outputs();
        if std::mem::replace(&mut self.queue.is_running, true) {
            return;
        }

        while let Some(queued) = self.queue.waiting.pop_front() {
            match queued {
                Queued::Peering(output) => self.route_peering(output, now),
                Queued::Membership(output) => self.route_membership(output, now),
                Queued::Directory(output) => self.route_directory(output, now),
                Queued::Naming(output) => self.route_naming(output, now),
                Queued::Certificates(output) => self.route_certificates(output, now),
                Queued::Presence(output) => self.route_presence(output, now),
                Queued::Users(output) => self.route_users(output, now),
            }
            self.collect_outputs();
        }

        self.queue.is_running = false;
        self.publish_requested_tables();
    }

    fn collect_outputs(&mut self) {
        let waiting = &mut self.queue.waiting;
        waiting.extend(from_fn(|| self.peering.poll_output()).map(Queued::Peering));
        waiting.extend(from_fn(|| self.membership.poll_output()).map(Queued::Membership));
        waiting.extend(from_fn(|| self.directory.poll_output()).map(Queued::Directory));
        waiting.extend(from_fn(|| self.naming.poll_output()).map(Queued::Naming));
        waiting.extend(from_fn(|| self.sightings.poll_output()).map(Queued::Presence));
        waiting.extend(from_fn(|| self.users.poll_output()).map(Queued::Users));

        let certificates = || {
            self.certificates
                .as_mut()
                .and_then(Certificates::poll_output)
        };
        waiting.extend(from_fn(certificates).map(Queued::Certificates));
    }
}
