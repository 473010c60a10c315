//! Lets new machines join.

use super::{Lab, any_member};
use component::state::{self, StateFile};
use keys::Identity;
use membership::state::Network;
use membership::{InviteRequest, JoinError};
use std::time::Duration;
use wire::Invite;
use wire::enrolment::Contact;
use wire::invite::InviteRole;

/// The last octet of the first applicant's address.
const FIRST_HOST: u8 = 10;

impl Lab {
    /// Invites a new machine and waits until it has joined. Returns its position.
    pub(crate) fn enrol(&mut self, name: &str) -> usize {
        self.enrol_within(name, Duration::from_secs(1))
    }

    pub(crate) fn enrol_within(&mut self, name: &str, patience: Duration) -> usize {
        let invite = self.invite(0, &any_member());
        let applicant = self.apply(&invite, name);
        self.run(patience);
        self.move_in(applicant)
    }

    /// Enrols a machine as an admin and returns its position.
    pub(crate) fn enrol_admin(&mut self, name: &str) -> usize {
        let invite = self.invite(
            0,
            &InviteRequest {
                role: InviteRole::Admin,
                ..any_member()
            },
        );
        let applicant = self.apply(&invite, name);
        self.run(Duration::from_secs(1));
        let at = self.move_in(applicant);

        // It is an admin once it has received its grant.
        self.run(Duration::from_secs(1));
        at
    }

    pub(crate) fn invite(&mut self, at: usize, request: &InviteRequest) -> Invite {
        self.command(at, |node, now| node.membership_mut().invite(request, now))
            .unwrap()
    }

    /// Starts the enrolment of a new machine, and returns its position.
    pub(crate) fn apply(&mut self, invite: &Invite, name: &str) -> usize {
        let identity = Identity::generate([FIRST_HOST + self.applicants; 32]);
        self.apply_as(identity, invite, name, false)
    }

    /// Like [`Lab::apply`], with given keys. The joiner may insist on its name.
    pub(crate) fn apply_as(
        &mut self,
        identity: Identity,
        invite: &Invite,
        name: &str,
        requires_name: bool,
    ) -> usize {
        let at = self.add(identity, name, FIRST_HOST + self.applicants);
        self.applicants += 1;
        self[at].requires_name = requires_name;
        self.world.enrol(at, invite);
        at
    }

    /// The result of an enrolment; `None` while it goes on.
    pub(crate) fn outcome(&self, at: usize) -> Option<Result<(Network, Vec<Contact>), JoinError>> {
        let contacts = || state::decode(&self[at].disk.files[&StateFile::Contacts]).unwrap();
        Some(self[at].joined?.map(|_| (self.network(at), contacts())))
    }

    /// Starts the node of an accepted applicant, and returns its position.
    pub(crate) fn move_in(&mut self, at: usize) -> usize {
        let outcome = self[at].joined.expect("the joiner must have an answer");
        outcome.expect("the joiner must be accepted");
        self.world.start(at);
        at
    }

    /// The refusal that an applicant got.
    pub(crate) fn refusal_of(&self, at: usize) -> JoinError {
        let outcome = self[at].joined.expect("the joiner must have an outcome");
        outcome.expect_err("the joiner must be refused")
    }
}
