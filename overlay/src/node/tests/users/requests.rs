//! A user manages the user's own devices, and nothing else.

use wire::GuestKey;
use wire::device::{DeviceRefusal, DeviceRequest, GuestId, Hosting};

use super::*;
use crate::Granted;
use crate::limits::{USER_ENTRIES_MAX, USER_REQUEST_TIMEOUT};
use crate::log::Asker;

fn invite_request(machine: Option<&str>) -> DeviceRequest {
    DeviceRequest::Invite {
        life_s: 3600,
        name: machine.map(name),
    }
}

impl Lab {
    /// Sends a request, and waits for its result. The server hosts any guest.
    fn ask(&mut self, at: usize, request: DeviceRequest) -> Result<Granted, CommandError> {
        self.command(at, |node, now| node.users_mut().ask(request, now))?;
        while self.machines[at].answers.is_empty() {
            self.run(SECOND / 2);
            self.command(NAS, |node, now| {
                if let Some(request) = node.users_mut().poll_hosting() {
                    let hosting = Hosting {
                        key: GuestKey([1; 32]),
                        endpoints: vec!["x".repeat(250); 8],
                        answers_dns: false,
                    };
                    node.users_mut().host(request, Ok(hosting), now);
                }
            });
        }
        self.machines[at].answers.remove(0)
    }

    fn refusal(&mut self, at: usize, request: DeviceRequest) -> DeviceRefusal {
        let before = self.machines[ADMIN].node.ledger().len();
        let result = self.ask(at, request.clone());
        assert_eq!(self.machines[ADMIN].node.ledger().len(), before);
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

    fn on_server(&self, key: u8) -> GuestId {
        GuestId {
            host: self.id(NAS),
            key: GuestKey([key; 32]),
        }
    }
}

fn hosting_request(guest: GuestId, text: &str) -> DeviceRequest {
    DeviceRequest::HostGuest {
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

    let rename = DeviceRequest::Rename(lab.id(tablet), name("slate"));
    assert_eq!(lab.ask(DESK, rename), Ok(Granted::Done));
    assert_eq!(*lab.machines[tablet].node.name(), name("slate"));

    let revocation = DeviceRequest::Revoke(lab.id(tablet));
    assert_eq!(lab.ask(DESK, revocation), Ok(Granted::Done));
    assert!(!lab.reaches(tablet, NAS));

    let log = lab.machines[NAS].node.log().unwrap();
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
    lab.ask(LAPTOP, DeviceRequest::ClaimGuest(phone)).unwrap();
    let hosted = lab.ask(LAPTOP, hosting_request(phone, "phone"));
    assert!(matches!(hosted, Ok(Granted::Hosting(it)) if !it.endpoints.is_empty()));

    lab.ask(DESK, DeviceRequest::RenameGuest(phone, name("pixel")))
        .unwrap();
    lab.run(3 * SECOND);
    assert_eq!(lab.user(TOWER, "ana").guests[0].name, name("pixel"));

    lab.ask(DESK, DeviceRequest::RemoveGuest(phone)).unwrap();
    assert!(lab.machines[NAS].hosted.is_empty());
}

#[test]
fn a_user_cannot_touch_what_belongs_to_others() {
    let mut lab = office();
    lab.add_phone();
    let phone = lab.on_server(5);
    let invites = [for_user("ana"), any_member()].map(|terms| lab.invite(ADMIN, &terms).id);

    let mut requests = vec![
        DeviceRequest::RemoveGuest(phone),
        DeviceRequest::RenameGuest(phone, name("mine")),
        hosting_request(phone, "mine"),
    ];
    requests.extend(invites.map(DeviceRequest::CancelInvite));
    for node in [
        lab.id(LAPTOP),
        lab.id(NAS),
        lab.id(ADMIN),
        wire::NodeId([7; 32]),
    ] {
        requests.push(DeviceRequest::Revoke(node));
        requests.push(DeviceRequest::Rename(node, name("mine")));
    }
    for request in requests {
        assert_eq!(lab.refusal(TOWER, request), DeviceRefusal::NotOwned);
    }

    let claim = DeviceRequest::ClaimGuest(phone);
    assert_eq!(lab.refusal(TOWER, claim.clone()), DeviceRefusal::KeyTaken);
    lab.administer(|users, now| users.assign("phone", None, now))
        .unwrap();
    assert_eq!(lab.refusal(TOWER, claim), DeviceRefusal::KeyTaken);
}

#[test]
fn a_request_never_uses_the_root_key() {
    let mut lab = office();
    lab.command(ADMIN, |node, now| node.promote("desk", now))
        .unwrap();
    lab.run(SECOND);

    let desk = lab.id(DESK);
    for request in [
        DeviceRequest::Revoke(desk),
        DeviceRequest::Rename(desk, name("x")),
    ] {
        assert_eq!(lab.refusal(LAPTOP, request), DeviceRefusal::IsAdmin);
    }
}

#[test]
fn a_user_cannot_take_a_name_to_which_rules_give_access() {
    let mut lab = office();
    lab.set_rules(&[("node:boss", "everyone"), ("guest:boss@nas", "everyone")]);
    let phone = lab.on_server(5);
    lab.ask(LAPTOP, DeviceRequest::ClaimGuest(phone)).unwrap();

    for request in [
        invite_request(Some("boss")),
        DeviceRequest::Rename(lab.id(DESK), name("boss")),
        hosting_request(phone, "boss"),
        DeviceRequest::RenameGuest(phone, name("boss")),
    ] {
        assert_eq!(lab.refusal(LAPTOP, request), DeviceRefusal::NameInUse);
    }
}

#[test]
fn machines_phones_and_open_invites_count_against_the_limit() {
    let mut lab = office();
    lab.administer(|users, now| users.set_limit(&name("ana"), 4, now))
        .unwrap();
    let phones = [5, 6].map(|key| lab.on_server(key));
    for phone in phones {
        lab.ask(LAPTOP, DeviceRequest::ClaimGuest(phone)).unwrap();
    }
    let invite = lab.ask_for_invite(LAPTOP);
    lab.ask(LAPTOP, hosting_request(phones[0], "phone"))
        .unwrap();
    lab.run(3 * SECOND);

    let claim = DeviceRequest::ClaimGuest(lab.on_server(7));
    for request in [
        invite_request(None),
        claim,
        hosting_request(phones[1], "other"),
    ] {
        assert_eq!(lab.refusal(LAPTOP, request), DeviceRefusal::LimitReached(4));
    }

    lab.ask(DESK, DeviceRequest::CancelInvite(invite.id))
        .unwrap();
    lab.ask_for_invite(LAPTOP);
}

#[test]
fn a_user_cannot_fill_the_ledger_but_can_still_revoke() {
    let mut lab = office();
    for key in 0..USER_ENTRIES_MAX {
        let claim = DeviceRequest::ClaimGuest(lab.on_server(key as u8));
        lab.ask(LAPTOP, claim).unwrap();
    }
    lab.restart(ADMIN);

    assert_eq!(
        lab.refusal(DESK, invite_request(None)),
        DeviceRefusal::TooManyChanges
    );
    lab.ask(DESK, DeviceRequest::Revoke(lab.id(LAPTOP)))
        .unwrap();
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
    let laptop = lab.machines[LAPTOP].remote;
    lab.lose = Box::new(move |flight| flight.to == laptop);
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
    lab.machines[ADMIN].disk = None;
    lab.command(LAPTOP, |node, now| {
        node.users_mut().ask(invite_request(None), now)
    })
    .unwrap();
    lab.run(2 * SECOND);
    assert!(lab.machines[LAPTOP].answers.is_empty());

    lab.machines[ADMIN].disk = Some(true);
    lab.finish_writes(ADMIN);
    lab.run(SECOND);
    assert!(lab.machines[LAPTOP].answers[0].is_ok());
    assert_eq!(lab.user(NAS, "ana").invited, 1);
}

#[test]
fn a_request_goes_to_the_next_admin_if_the_first_cannot_save_it() {
    for broken in [ADMIN, NAS] {
        let mut lab = office();
        lab.command(ADMIN, |node, now| node.promote("nas", now))
            .unwrap();
        lab.run(SECOND);
        lab.machines[broken].disk = Some(false);

        let begun = lab.now;
        let invite = lab.ask_for_invite(LAPTOP);
        assert!(invite.issuer != lab.id(broken) && lab.now < begun + USER_REQUEST_TIMEOUT);
    }
}
