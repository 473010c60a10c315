//! A user manages the user's own devices, and nothing else.

use crate::lab::Disk;
use wire::GuestKey;
use wire::user::{Consent, GuestId, Hosting, UserRefusal, UserRequest};

use super::*;
use membership::log::Asker;
use node::Granted;
use users::limits::{USER_ENTRIES_MAX, USER_REQUEST_TIMEOUT};

fn invite_request(machine: Option<&str>) -> UserRequest {
    UserRequest::Invite {
        life_s: 3600,
        name: machine.map(name),
    }
}

impl Lab {
    /// Sends a request, and waits for its result. The server hosts any guest.
    fn ask(&mut self, at: usize, request: UserRequest) -> Result<Granted, CommandError> {
        self.command(at, |node, now| node.users_mut().ask(request, now))?;
        while self[at].outputs.answers.is_empty() {
            self.run(SECOND / 2);
            self.command(NAS, |node, now| {
                if let Some(request) = node.users_mut().poll_hosting() {
                    let hosting = Hosting {
                        key: GuestKey([1; 32]),
                        endpoints: vec!["x".repeat(250); 8],
                        answers_dns: false,
                    };
                    node.host_guest(request, Ok(hosting), now);
                }
            });
        }
        self[at].outputs.answers.remove(0)
    }

    fn refusal(&mut self, at: usize, request: UserRequest) -> UserRefusal {
        let before = self.node(ADMIN).membership().ledger().len();
        let result = self.ask(at, request.clone());
        assert_eq!(self.node(ADMIN).membership().ledger().len(), before);
        let Err(CommandError::Refused(refusal)) = result else {
            panic!("{request:?} must be refused: {result:?}");
        };
        refusal
    }

    fn ask_for_invite(&mut self, at: usize) -> Invite {
        let Ok(Granted::Invite(invite)) = self.ask(at, invite_request(None)) else {
            panic!("the user must get an invite");
        };
        *invite
    }

    /// A claim with a consent from before the server had any guest.
    fn claim(&self, guest: GuestId, user: &str) -> UserRequest {
        let server = self.node(NAS);
        let (network, key) = (
            server.membership().members().id(),
            &server.components().identity.signing,
        );
        UserRequest::ClaimGuest(guest, Consent::sign(&network, guest.key, &name(user), key))
    }

    fn on_server(&self, key: u8) -> GuestId {
        GuestId {
            host: self.id(NAS),
            key: GuestKey([key; 32]),
        }
    }
}

#[test]
fn a_thief_cannot_hide_an_added_machine_by_leaving() {
    let mut lab = office();
    let invite = lab.ask_for_invite(LAPTOP);
    let first = lab.join_with(&invite, "first");
    let invite = lab.ask_for_invite(first);
    let second = lab.join_with(&invite, "second");
    for at in [first, LAPTOP] {
        lab.command(at, |node, now| node.membership_mut().leave(false, now))
            .unwrap();
        lab.run(5 * SECOND);
    }

    let admin = lab.node(ADMIN);
    let laptop = admin
        .membership()
        .select_revocable("laptop", lab.now())
        .unwrap();
    let added = admin
        .membership()
        .dependants_of(&[laptop.node])
        .remove(0)
        .added_machines;
    assert_eq!(
        Vec::from_iter(added.iter().map(|it| it.node)),
        [lab.id(second)]
    );
}

fn hosting_request(guest: GuestId, text: &str) -> UserRequest {
    UserRequest::HostGuest {
        guest,
        name: name(text),
        is_full_tunnel: false,
    }
}

#[test]
fn a_user_adds_renames_and_removes_a_machine() {
    let mut lab = office();
    let invite = lab.ask_for_invite(LAPTOP);
    let tablet = lab.join_with(&invite, "tablet");
    assert_eq!(lab.user_at(NAS, lab.mesh(tablet)[0]), Some(name("ana")));

    let rename = UserRequest::Rename(lab.id(tablet), name("slate"));
    assert_eq!(lab.ask(DESK, rename), Ok(Granted::Done));
    assert_eq!(*lab.node(tablet).membership().name(), name("slate"));

    let revocation = UserRequest::Revoke(lab.id(tablet));
    assert_eq!(lab.ask(DESK, revocation), Ok(Granted::Done));
    assert!(!lab.reaches(tablet, NAS));

    let log = lab.node(NAS).membership().log().unwrap();
    let revoked = log.events.iter().find(|it| it.action.name == "revoked");
    let Some(Asker::User(user, machine)) = &revoked.unwrap().asked_by else {
        panic!("the log must name the user");
    };
    assert_eq!((user.as_str(), machine.name.as_str()), ("ana", "desk"));
}

#[test]
fn a_user_adds_renames_and_removes_a_phone_on_a_server() {
    let mut lab = office();
    let phone = lab.on_server(5);
    let Ok(Granted::Consent(consent)) = lab.ask(LAPTOP, UserRequest::Consent(phone)) else {
        panic!("the host must consent");
    };
    let claim = UserRequest::ClaimGuest(phone, consent);
    lab.ask(LAPTOP, claim).unwrap();
    let hosted = lab.ask(LAPTOP, hosting_request(phone, "phone"));
    assert!(matches!(hosted, Ok(Granted::Hosting(it)) if !it.endpoints.is_empty()));

    lab.ask(DESK, UserRequest::RenameGuest(phone, name("pixel")))
        .unwrap();
    lab.run(3 * SECOND);
    assert_eq!(lab.user(TOWER, "ana").guests[0].name, name("pixel"));

    lab.ask(DESK, UserRequest::RemoveGuest(phone)).unwrap();
    assert!(lab[NAS].outputs.hosted.is_empty());
}

#[test]
fn a_user_cannot_touch_what_belongs_to_others() {
    let mut lab = office();
    lab.add_phone();
    let phone = lab.on_server(5);
    let invites = [for_user("ana"), any_member()].map(|terms| lab.invite(ADMIN, &terms).id);

    let mut requests = vec![
        UserRequest::RemoveGuest(phone),
        UserRequest::RenameGuest(phone, name("mine")),
        hosting_request(phone, "mine"),
    ];
    requests.extend(invites.map(UserRequest::CancelInvite));
    for node in [
        lab.id(LAPTOP),
        lab.id(NAS),
        lab.id(ADMIN),
        wire::NodeId([7; 32]),
    ] {
        requests.push(UserRequest::Revoke(node));
        requests.push(UserRequest::Rename(node, name("mine")));
    }
    for request in requests {
        assert_eq!(lab.refusal(TOWER, request), UserRefusal::NotOwned);
    }

    let claim = lab.claim(phone, "bob");
    assert_eq!(lab.refusal(TOWER, claim.clone()), UserRefusal::KeyTaken);
    lab.administer(|users, now| users.assign("phone", None, now))
        .unwrap();
    assert_eq!(lab.refusal(TOWER, claim), UserRefusal::KeyTaken);
}

#[test]
fn a_request_never_uses_the_root_key() {
    let mut lab = office();
    lab.command(ADMIN, |node, now| {
        node.membership_mut().promote("desk", now)
    })
    .unwrap();
    lab.run(SECOND);

    let desk = lab.id(DESK);
    for request in [
        UserRequest::Revoke(desk),
        UserRequest::Rename(desk, name("x")),
    ] {
        assert_eq!(lab.refusal(LAPTOP, request), UserRefusal::IsAdmin);
    }
}

#[test]
fn a_user_cannot_take_a_name_to_which_rules_give_access() {
    let mut lab = office();
    lab.set_rules(&[("node:boss", "everyone"), ("guest:boss@nas", "everyone")]);
    let phone = lab.on_server(5);
    lab.ask(LAPTOP, lab.claim(phone, "ana")).unwrap();

    for request in [
        invite_request(Some("boss")),
        UserRequest::Rename(lab.id(DESK), name("boss")),
        hosting_request(phone, "boss"),
        UserRequest::RenameGuest(phone, name("boss")),
    ] {
        assert_eq!(lab.refusal(LAPTOP, request), UserRefusal::NameInUse);
    }
}

#[test]
fn machines_phones_and_open_invites_count_against_the_limit() {
    let mut lab = office();
    lab.administer(|users, now| users.set_limit(&name("ana"), 4, now))
        .unwrap();
    let phones = [5, 6].map(|key| lab.on_server(key));
    for phone in phones {
        lab.ask(LAPTOP, lab.claim(phone, "ana")).unwrap();
    }
    let invite = lab.ask_for_invite(LAPTOP);
    lab.ask(LAPTOP, hosting_request(phones[0], "phone"))
        .unwrap();
    lab.run(3 * SECOND);

    let claim = lab.claim(lab.on_server(7), "ana");
    for request in [
        invite_request(None),
        claim,
        hosting_request(phones[1], "other"),
    ] {
        assert_eq!(lab.refusal(LAPTOP, request), UserRefusal::LimitReached(4));
    }

    lab.ask(DESK, UserRequest::CancelInvite(invite.id)).unwrap();
    lab.ask_for_invite(LAPTOP);
}

#[test]
fn a_user_cannot_fill_the_ledger_but_can_still_revoke() {
    let mut lab = office();
    for key in 0..USER_ENTRIES_MAX {
        let claim = lab.claim(lab.on_server(key as u8), "ana");
        lab.ask(LAPTOP, claim).unwrap();
    }
    lab.restart(ADMIN);

    assert_eq!(
        lab.refusal(DESK, invite_request(None)),
        UserRefusal::TooManyChanges
    );
    lab.ask(DESK, UserRequest::Revoke(lab.id(LAPTOP))).unwrap();
    lab.ask_for_invite(TOWER);
}

#[test]
fn a_machine_without_an_active_user_gets_no_answer() {
    let mut lab = office();
    assert_eq!(
        lab.ask(NAS, invite_request(None)),
        Err(CommandError::NoAdminAnswers)
    );

    // The laptop must not learn of its suspension, or it would not ask.
    let laptop = lab.remote(LAPTOP);
    lab.lose(move |flight| flight.to == laptop);
    lab.administer(|users, now| users.suspend(&name("ana"), now))
        .unwrap();
    assert_eq!(
        lab.ask(LAPTOP, invite_request(None)),
        Err(CommandError::NoAdminAnswers)
    );
    assert_eq!(lab.user(ADMIN, "ana").invited, 0);
}

#[test]
fn an_invite_is_sent_only_when_it_is_saved_and_a_repetition_makes_no_second() {
    let mut lab = office();
    lab.set_disk(ADMIN, Disk::Stalls);
    lab.command(LAPTOP, |node, now| {
        node.users_mut().ask(invite_request(None), now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    assert!(lab[LAPTOP].outputs.answers.is_empty());

    lab.set_disk(ADMIN, Disk::Works);
    lab.finish_writes(ADMIN);
    lab.run(SECOND);
    assert!(lab[LAPTOP].outputs.answers[0].is_ok());
    assert_eq!(lab.user(NAS, "ana").invited, 1);
}

#[test]
fn a_request_goes_to_the_next_admin_if_the_first_cannot_save_it() {
    for broken in [ADMIN, NAS] {
        let mut lab = office();
        lab.command(ADMIN, |node, now| node.membership_mut().promote("nas", now))
            .unwrap();
        lab.run(SECOND);
        lab.set_disk(broken, Disk::Fails);

        let begun = lab.now();
        let invite = lab.ask_for_invite(LAPTOP);
        assert!(invite.issuer != lab.id(broken) && lab.now() < begun + USER_REQUEST_TIMEOUT);
    }
}

#[test]
fn a_user_cannot_claim_a_guest_of_which_the_admin_has_not_heard() {
    let mut lab = office();
    let (server, admin) = (lab.remote(NAS), lab.remote(ADMIN));
    lab.lose(move |flight| flight.from == server && flight.to == admin);
    lab.command(NAS, |node, now| {
        node.naming_mut().add_guest(request("pod", 5, None), now)
    })
    .unwrap();

    let pod = lab.on_server(5);
    let UserRequest::ClaimGuest(_, for_other) = lab.claim(lab.on_server(6), "bob") else {
        unreachable!();
    };
    let claim = UserRequest::ClaimGuest(pod, for_other);
    for request in [claim, lab.claim(pod, "ana"), UserRequest::Consent(pod)] {
        let refusal = Err(CommandError::Refused(UserRefusal::KeyTaken));
        assert_eq!(lab.ask(TOWER, request), refusal);
    }
}

#[test]
fn an_admin_that_lacks_a_guest_does_not_report_its_removal() {
    let mut lab = office();
    let phone = lab.on_server(5);
    lab.ask(LAPTOP, lab.claim(phone, "ana")).unwrap();

    let removal = UserRequest::RemoveGuest(phone);
    assert_eq!(lab.refusal(LAPTOP, removal), UserRefusal::Unable);
}

#[test]
fn a_user_cannot_collect_expired_invites() {
    let mut lab = office();
    lab.administer(|users, now| users.set_limit(&name("ana"), 4, now))
        .unwrap();
    let mut ids = vec![];
    for _ in 0..3 {
        let (life_s, name) = (1, None);
        let Ok(Granted::Invite(invite)) = lab.ask(LAPTOP, UserRequest::Invite { life_s, name })
        else {
            panic!("the user must get an invite");
        };
        ids.push(invite.id);
        lab.run(3 * SECOND);
    }

    let left = lab
        .node(ADMIN)
        .membership()
        .invites_of(&lab.id(LAPTOP), lab.now());
    assert_eq!(Vec::from_iter(left.iter().map(|it| it.terms.id)), ids[1..]);
}
