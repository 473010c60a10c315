//! Users: what an admin's commands do on every node. `requests` has what users do themselves.

mod first;
mod names;
mod requests;
mod ssh;

use std::net::IpAddr;
use std::time::Duration;

use problem::{Problem, Warning};
use wire::enrolment::EnrolmentRefusal;
use wire::invite::InviteRole;
use wire::{Invite, Name};

use crate::guest::request;
use crate::lab::{Lab, any_member, packet};
use crate::service::{name, publish, seen, web};
use component::{CommandError, Event};
use membership::{InviteRequest, JoinError};
use node::WhoIs;
use node::{UserCommands, UserView};

const SECOND: Duration = Duration::from_secs(1);
const ADMIN: usize = 0;
const NAS: usize = 1;
const LAPTOP: usize = 2;
const DESK: usize = 3;
const TOWER: usize = 4;

/// The founder `a`, the server `nas`, ana's `laptop` and `desk`, and bob's `tower`.
fn office() -> Lab {
    let mut lab = Lab::with(&["nas"]);
    lab.allow_everything();
    for user in ["ana", "bob"] {
        lab.administer(|users, now| users.add(&name(user), vec![], None, now))
            .unwrap();
    }
    for (user, machine) in [("ana", "laptop"), ("ana", "desk"), ("bob", "tower")] {
        let invite = lab.invite(ADMIN, &for_user(user));
        lab.join_with(&invite, machine);
    }
    lab
}

fn for_user(user: &str) -> InviteRequest {
    InviteRequest {
        owner: Some(name(user)),
        ..any_member()
    }
}

impl Lab {
    /// Runs a command on the founder, and lets it spread.
    fn administer<T>(
        &mut self,
        command: impl FnOnce(&mut UserCommands<'_>, std::time::Instant) -> T,
    ) -> T {
        let result = self.command(ADMIN, |node, now| command(&mut node.users_mut(), now));
        self.run(SECOND);
        result
    }

    fn join_with(&mut self, invite: &Invite, machine: &str) -> usize {
        let applicant = self.apply(invite, machine);
        self.run(5 * SECOND);
        let at = self.move_in(applicant);
        self.run(3 * SECOND);
        at
    }

    fn refusal_with(&mut self, invite: &Invite) -> JoinError {
        let applicant = self.apply(invite, "newcomer");
        self.run(15 * SECOND);
        self.refusal_of(applicant)
    }

    fn user(&self, at: usize, user: &str) -> UserView {
        let users = self.node(at).users();
        users.view(&name(user), self.now()).unwrap()
    }

    fn reaches(&mut self, from: usize, to: usize) -> bool {
        self.send(from, to, b"hello");
        self.run(SECOND);
        !self.received(to).is_empty()
    }

    /// Adds a phone of ana's to the server. Returns its addresses.
    fn add_phone(&mut self) -> Vec<IpAddr> {
        self.command(NAS, |node, now| {
            node.naming_mut().add_guest(request("phone", 5, None), now)
        })
        .unwrap();
        self.run(3 * SECOND);
        self.administer(|users, now| users.assign("phone", Some(name("ana")), now))
            .unwrap();

        let membership = self.node(NAS).membership();
        membership.select_guest("phone").unwrap().addresses()
    }

    /// How many of these source addresses the founder accepts from the server.
    fn accepted_from_server(&mut self, sources: &[IpAddr]) -> usize {
        for source in sources {
            let destination = self.mesh(ADMIN)[usize::from(source.is_ipv6())];
            self.outbound(NAS, &packet(*source, destination, b"hello"));
        }
        self.run(SECOND);
        self.received(ADMIN).len()
    }

    /// The addresses whose connections a machine was told to reset.
    fn reset_by(&self, at: usize) -> Vec<IpAddr> {
        let mut addresses = vec![];
        for event in &self[at].outputs.events {
            if let Event::Blocked(prefixes) = event {
                addresses.extend(prefixes.iter().map(ipnet::IpNet::addr));
            }
        }
        addresses
    }

    fn set_rules(&mut self, rules: &[(&str, &str)]) {
        let rule = |(from, to): &(&str, &str)| format!("[[allow]]\nfrom = {from:?}\nto = {to:?}\n");
        let text = String::from("default = 'deny'\n") + &String::from_iter(rules.iter().map(rule));
        self.sign_rules(&text);
        self.run(2 * SECOND);
    }

    fn user_at(&self, at: usize, address: IpAddr) -> Option<Name> {
        let found = self.node(at).naming().who_is(address)?;
        let (WhoIs::Node(_, owner) | WhoIs::Guest(_, _, owner)) = found;
        Some(owner?.user)
    }
}

#[test]
fn the_policy_follows_owners_and_groups() {
    let mut lab = office();
    lab.set_rules(&[("user:*", "same-owner"), ("group:ops", "node:nas")]);
    assert!(lab.reaches(LAPTOP, DESK));
    assert!(!lab.reaches(TOWER, DESK) && !lab.reaches(LAPTOP, NAS));

    let (ops, ana) = (name("ops"), [name("ana")]);
    lab.administer(|users, now| users.change_group(&ops, &ana, &[], now))
        .unwrap();
    assert!(lab.reaches(LAPTOP, NAS) && !lab.reaches(TOWER, NAS));

    lab.administer(|users, now| users.change_group(&ops, &[], &ana, now))
        .unwrap();
    assert!(!lab.reaches(LAPTOP, NAS));
}

#[test]
fn a_guest_does_not_inherit_the_user_of_its_host() {
    let mut lab = office();
    lab.command(LAPTOP, |node, now| {
        node.naming_mut().add_guest(request("pod", 5, None), now)
    })
    .unwrap();
    lab.run(3 * SECOND);

    let node = lab.node(NAS);
    let pod = node.membership().select_guest("pod").unwrap();
    let inventory = node.access().inventory();
    assert_eq!(
        inventory.machines[inventory.find("pod").unwrap()].owner,
        None
    );
    assert_eq!(lab.user_at(NAS, pod.v6.into()), None);
    assert_eq!(lab.user_at(NAS, lab.mesh(LAPTOP)[0]), Some(name("ana")));
}

#[test]
fn a_suspension_blocks_machines_phones_and_invites_until_the_resumption() {
    let mut lab = office();
    let phone = lab.add_phone();
    let invite = lab.invite(ADMIN, &for_user("ana"));
    publish(&mut lab, DESK, web()).unwrap();
    assert_eq!(lab.accepted_from_server(&phone), 2);

    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();
    assert!(!lab.reaches(LAPTOP, NAS) && !lab.reaches(NAS, LAPTOP) && !lab.reaches(LAPTOP, DESK));
    assert!(lab.reaches(TOWER, NAS));
    let reset = lab.reset_by(TOWER);
    assert!(
        phone
            .iter()
            .chain(&lab.mesh(DESK))
            .all(|it| reset.contains(it))
    );
    assert!(!reset.contains(&lab.mesh(NAS)[0]));
    assert!(lab[NAS].outputs.hosted.is_empty() && seen(&lab, NAS).is_none());
    let refusal = JoinError::Refused(EnrolmentRefusal::Suspended);
    assert_eq!(lab.refusal_with(&invite), refusal);
    let user = "ana".to_owned();
    assert_eq!(lab.view(LAPTOP).problems, [Problem::UserSuspended { user }]);

    // The resumption needs no admin to stay online.
    lab.pause(LAPTOP);
    lab.run(300 * SECOND);
    lab.administer(|users, now| users.resume(&name("ana"), now))
        .unwrap();
    lab.join_with(&invite, "tablet");
    assert_eq!(lab.accepted_from_server(&phone), 2);
    lab.pause(ADMIN);
    lab.restart(LAPTOP);
    lab.run(30 * SECOND);

    assert!(lab.reaches(LAPTOP, NAS) && lab.reaches(NAS, DESK));
    assert_eq!(seen(&lab, NAS).unwrap().1, [lab.id(DESK)]);
}

#[test]
fn other_nodes_enforce_a_suspension_that_the_machine_or_the_host_ignores() {
    let mut lab = office();
    let phone = lab.add_phone();
    assert!(lab.reaches(LAPTOP, ADMIN) && lab.reaches(NAS, ADMIN));
    let before = [LAPTOP, NAS].map(|at| lab.tables(at).clone());

    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();
    for (at, tables) in [LAPTOP, NAS].into_iter().zip(before) {
        lab[at].set_tables(tables);
    }

    assert_eq!(lab.accepted_from_server(&phone), 0);
    assert!(!lab.reaches(LAPTOP, ADMIN));
    assert_eq!(lab.user_at(ADMIN, phone[1]), None);
}

#[test]
fn a_suspended_machine_keeps_its_name_and_address_and_is_listed() {
    let mut lab = office();
    let address = lab.mesh(LAPTOP)[0];
    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();

    let invite = lab.invite(ADMIN, &any_member());
    let newcomer = lab.join_with(&invite, "laptop");
    assert_ne!(*lab.node(newcomer).membership().name(), name("laptop"));
    assert_ne!(lab.mesh(newcomer)[0], address);

    let node = lab.node(NAS);
    let listed = node
        .presence()
        .machine("laptop", lab.now())
        .unwrap()
        .unwrap();
    assert_eq!(
        (listed.user, listed.is_suspended),
        (Some(name("ana")), true)
    );
    assert_eq!(
        node.membership().select("laptop"),
        Err(CommandError::Suspended(name("laptop")))
    );
}

#[test]
fn a_removal_revokes_everything_and_a_namesake_gets_none_of_it() {
    let mut lab = office();
    let phone = lab.add_phone();
    let invite = lab.invite(ADMIN, &for_user("ana"));
    let epoch = lab.node(NAS).membership().epoch();

    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();
    lab[TOWER].outputs.events.clear();
    let removed = lab.administer(|users, now| users.remove(&name("ana"), now));
    let removed = removed.unwrap().user;
    assert_eq!((removed.machines.len(), removed.guests.len()), (2, 1));
    lab.add_namesake("ana");

    let refusal = JoinError::Refused(EnrolmentRefusal::Cancelled);
    assert_eq!(lab.refusal_with(&invite), refusal);
    assert!(lab.view(LAPTOP).is_revoked && !lab.reaches(DESK, NAS));
    assert!(!lab.node(NAS).membership().is_guest("phone"));
    assert!(phone.iter().all(|it| lab.reset_by(TOWER).contains(it)));
    assert!(lab.node(NAS).membership().epoch() > epoch);
    assert_eq!(lab.user(NAS, "ana").machines, []);
    assert_eq!(lab.problems(ADMIN), [""; 0]);

    // Lifting the revocation does not give the machine to the new user.
    lab.command(ADMIN, |node, now| {
        node.membership_mut().approve("laptop", now)
    })
    .unwrap();
    lab.run(60 * SECOND);
    assert!(!lab.reaches(LAPTOP, NAS));
    let (user, machines) = ("ana".to_owned(), vec!["laptop".to_owned()]);
    let problem = Problem::DevicesOfRemovedUser { user, machines };
    assert_eq!(lab.view(ADMIN).problems, [problem]);

    lab.administer(|users, now| users.assign("laptop", Some(name("bob")), now))
        .unwrap();
    assert!(lab.reaches(LAPTOP, NAS));
}

#[test]
fn a_provisional_member_belongs_to_the_user_of_its_invite() {
    let mut lab = office();
    lab.world.joiners_multicast = true;
    let invite = lab.invite(ADMIN, &for_user("ana"));
    lab.run(SECOND);
    lab.pause(ADMIN);
    lab.run(60 * SECOND);

    let tablet = lab.join_with(&invite, "tablet");
    assert!(lab.node(tablet).membership().claims().roles.is_provisional);
    assert_eq!(lab.user_at(NAS, lab.mesh(tablet)[0]), Some(name("ana")));

    lab.restart(ADMIN);
    lab.run(60 * SECOND);
    assert!(
        lab.node(NAS)
            .membership()
            .ledger()
            .has_machine(&lab.id(tablet))
    );
    assert_eq!(lab.user(NAS, "ana").machines.len(), 3);
}

#[test]
fn the_upgrade_waits_for_an_old_machine_that_is_suspended() {
    let mut lab = Lab::converted(&["b", "old"]);
    lab.start_all(&[0, 1]);
    let ana = name("ana");
    lab.allow_everything();
    lab.administer(|users, now| users.add(&ana, vec![], None, now))
        .unwrap();
    lab.administer(|users, now| users.assign("old", Some(ana.clone()), now))
        .unwrap();

    lab.pause(2);
    lab.administer(|users, now| users.suspend(&ana, now))
        .unwrap();
    lab.run(300 * SECOND);
    assert!(!lab.ledger(ADMIN).verdict().is_upgraded);

    lab.administer(|users, now| users.resume(&ana, now))
        .unwrap();
    lab.restart(2);
    lab.run(60 * SECOND);
    assert!(lab.ledger(ADMIN).verdict().is_upgraded);
    assert!(lab.reaches(2, ADMIN));
}

#[test]
fn a_suspension_names_the_admin_that_it_cannot_block() {
    let mut lab = office();
    let terms = InviteRequest {
        role: InviteRole::Admin,
        ..for_user("ana")
    };
    let invite = lab.invite(ADMIN, &terms);
    let boss = lab.join_with(&invite, "boss");

    let outcome = lab.administer(|users, now| users.suspend(&name("ana"), now));
    let admin = "boss".to_owned();
    assert_eq!(
        outcome.unwrap().warnings,
        [Warning::AdminNotSuspended { admin }]
    );
    assert!(lab.reaches(boss, NAS));
    assert_eq!(lab.view(ADMIN).problems[0].code(), "admin-of-inactive-user");

    lab.command(ADMIN, |node, now| node.membership_mut().demote("boss", now))
        .unwrap();
    lab.run(SECOND);
    assert!(!lab.reaches(boss, NAS));
}

#[test]
fn a_suspended_admin_can_only_take_access_away() {
    let mut lab = office();
    let terms = InviteRequest {
        role: InviteRole::Admin,
        ..for_user("ana")
    };
    let invite = lab.invite(ADMIN, &terms);
    let boss = lab.join_with(&invite, "boss");
    let mut earlier = lab.invite(boss, &any_member());
    earlier.addresses = Vec::from_iter(lab.remote(boss).candidate());
    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();
    let refusal = JoinError::Refused(EnrolmentRefusal::Suspended);
    assert_eq!(lab.refusal_with(&earlier), refusal);

    let ways_back: [fn(&mut node::Node, std::time::Instant) -> Option<CommandError>; 5] = [
        |node, now| node.users_mut().resume(&name("ana"), now).err(),
        |node, now| {
            node.users_mut()
                .link(&name("ana"), Some("a@b.example"), now)
                .err()
        },
        |node, now| node.users_mut().assign("boss", None, now).err(),
        |node, now| {
            node.users_mut()
                .assign("desk", Some(name("bob")), now)
                .err()
        },
        |node, now| node.membership_mut().invite(&any_member(), now).err(),
    ];
    for (number, way) in ways_back.into_iter().enumerate() {
        let blocked = CommandError::OwnerBlocked(name("ana"));
        assert_eq!(lab.command(boss, way), Some(blocked), "{number}");
    }
    lab.command(boss, |node, now| {
        node.membership_mut().revoke("laptop", now)
    })
    .unwrap();

    lab.administer(|users, now| users.resume(&name("ana"), now))
        .unwrap();
    lab.invite(boss, &any_member());
}

#[test]
fn a_machine_has_either_tags_or_a_user() {
    let mut lab = office();
    let mut tag = |machine: &str| {
        lab.command(ADMIN, |node, now| {
            node.access_mut().tag(machine, vec![name("x")], now)
        })
    };
    assert_eq!(
        tag("laptop"),
        Err(CommandError::HasOwner(name("laptop"), name("ana")))
    );
    tag("nas").unwrap();

    let assigned = lab.administer(|users, now| users.assign("nas", Some(name("ana")), now));
    assert_eq!(assigned, Err(CommandError::HasTags(name("nas"))));
}

#[test]
fn a_whole_id_selects_its_node_although_another_has_it_as_its_name() {
    let mut lab = office();
    let id = lab.id(LAPTOP).to_string();
    lab.command(TOWER, |node, now| {
        node.membership_mut().rename(None, name(&id), now)
    })
    .unwrap();
    lab.run(3 * SECOND);
    assert_eq!(*lab.node(TOWER).membership().name(), name(&id));

    lab.administer(|users, now| users.remove(&name("ana"), now))
        .unwrap();
    assert!(lab.view(LAPTOP).is_revoked && !lab.view(TOWER).is_revoked);
}

#[test]
fn an_invite_that_replaces_a_machine_ends_with_its_user() {
    let mut lab = office();
    let terms = InviteRequest {
        replaces: Some("laptop".to_owned()),
        ..any_member()
    };
    let invite = lab.invite(ADMIN, &terms);
    lab.administer(|users, now| users.remove(&name("ana"), now))
        .unwrap();

    let refusal = JoinError::Refused(EnrolmentRefusal::Cancelled);
    assert_eq!(lab.refusal_with(&invite), refusal);
}

#[test]
fn the_connections_of_a_phone_end_even_if_its_record_arrives_after_the_suspension() {
    let mut lab = office();
    lab.pause(TOWER);
    let phone = lab.add_phone();
    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();

    lab.restart(TOWER);
    lab.run(30 * SECOND);
    assert!(phone.iter().all(|it| lab.reset_by(TOWER).contains(it)));
}
