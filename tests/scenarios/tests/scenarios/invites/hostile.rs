//! Hostile members and admins, alone and together with the holder of an invite.

use super::*;
use crate::invites::provisional::{set_rules, wake};
use crate::lab::Flight;
use keys::{Identity, Noise, Random, seal_answer};
use ledger::{Admission, Decision};
use node::fixture::Internals;
use std::net::Ipv4Addr;
use wire::credential::{Place, SERIAL_BITS};
use wire::datagram::{Datagram, write_enrolment};
use wire::enrolment::{Answer, FIRST_LENGTH, Offer, Request, Routing, SignedRequest};
use wire::invite::{InviteProof, Terms, member_psk};
use wire::record::{Content, InviteNote};
use wire::{cbor, secret};

/// The position of the hostile member. It is the senior one, so it ranks first among responders.
const EVIL: usize = 1;

/// An invite without its secret.
struct MadeInvite {
    maker: Chain,
    terms: wire::invite::SignedTerms,
}

fn made(lab: &Lab, invite: &Invite) -> MadeInvite {
    let members = lab.node(0).membership().members();
    let invite = members.invite(&invite.id).unwrap();
    MadeInvite {
        maker: members.admin_credential(invite.maker).unwrap(),
        terms: (*invite.signed).clone(),
    }
}

fn entry_of(lab: &Lab, invite: &Invite) -> wire::EntryId {
    let members = lab.node(0).membership().members();
    members.invite(&invite.id).unwrap().entry
}

/// Gives all other machines a decision of the hostile machine.
fn decide(lab: &mut Lab, decision: Decision) {
    lab.spread(EVIL, &mut lab.ledger(0), decision);
    lab.run(SECOND);
}

/// The admission of a node with an invite that it has never seen.
fn made_up_use(lab: &Lab, invite: &Invite, chain: &Chain) -> Decision {
    Decision::Admit(Box::new(Admission {
        is_approved: false,
        invite: Some(entry_of(lab, invite)),
        ..Admission::of(chain.claims(), chain.binding())
    }))
}

/// The claims of a chain, with the keys of a joiner.
fn claims_like(chain: &Chain, joiner: &Identity) -> wire::Claims {
    wire::Claims {
        node: joiner.node(),
        noise_key: joiner.noise_key(),
        ..chain.claims().clone()
    }
}

/// An acceptance with an encoded chain and a false network secret.
fn accepted(chain: Vec<u8>) -> Answer {
    Answer::Accepted {
        network_name: name("home"),
        chain: chain.into(),
        epoch: 1,
        secret: [6; 32].into(),
        contacts: vec![],
        policy_number: None,
    }
}

/// Answers a joiner in place of the hostile member, faster than any other. Returns the number of
/// requests.
fn intercept(
    lab: &mut Lab,
    invite: &Invite,
    applicant: usize,
    lie: impl Fn(&SignedRequest) -> Option<Answer>,
) -> usize {
    let psk = member_psk(&invite.mac_key());
    let own = lab.id(EVIL).0;
    respond(lab, invite, applicant, (psk, &own), |request| {
        lie(&cbor::decode(request).unwrap())
    })
}

/// Like [`intercept`], with any pre-shared key and any payload of the second message.
fn respond(
    lab: &mut Lab,
    invite: &Invite,
    applicant: usize,
    (psk, greeting): ([u8; 32], &[u8]),
    lie: impl Fn(&[u8]) -> Option<Answer>,
) -> usize {
    let mac_key = invite.mac_key();
    let evil = lab[EVIL].identity.clone();
    let address = lab.remote(EVIL);
    let noise = Noise::enrolment(&evil.noise, &invite.network, &invite.id, psk);
    let end = lab.now() + JOIN_TIME;
    let mut seen = 0;
    let mut requests = 0;
    while lab.now() < end && lab[applicant].joined.is_none() {
        let Some(flight) = lab.sent().get(seen).cloned() else {
            lab.run(SECOND / 200);
            continue;
        };
        seen += 1;
        let Some(Datagram::Enrolment(message)) = Datagram::parse(&flight.bytes) else {
            continue;
        };
        if flight.to != address || flight.from != lab.remote(applicant) {
            continue;
        }
        let (first, third) = message.body.split_at(FIRST_LENGTH);
        let mut handshake = noise.responder(&mut Random::new([7; 32]));
        handshake.read(first).unwrap();
        let mut body = handshake.write(greeting).unwrap();
        if message.stage == 3 {
            let Ok(payload) = handshake.read(third) else {
                continue;
            };
            requests += 1;
            let Some(answer) = lie(&payload) else {
                continue;
            };
            body = seal_answer(&handshake.finish().unwrap(), &answer, [0; 12]);
        }
        let bytes = write_enrolment(
            message.stage + 1,
            &invite.id,
            message.conversation,
            &body,
            &mac_key,
        );
        lab.arrive(&Flight {
            from: address,
            to: flight.from,
            bytes,
            ttl: None,
        });
    }
    requests
}

/// A provisional chain for new keys, which the holder of the invite signs without asking any
/// member.
fn forge(
    lab: &Lab,
    invite: &Invite,
    seed: u8,
    wish: &str,
    host: u8,
    joined_s: u64,
) -> (Identity, Chain) {
    let identity = Identity::generate([seed; 32]);
    let place = Place {
        node: identity.node(),
        noise_key: identity.noise_key(),
        name: name(wish),
        ipv4: Ipv4Addr::new(10, 7, 0, host).into(),
        serial: joined_s << SERIAL_BITS,
        has_left: false,
    };
    let made = made(lab, invite);
    let proof = InviteProof::sign(invite, &place.node, &place.noise_key);
    let chain =
        Chain::provisional(&made.maker, &made.terms, proof, &place, &identity.signing).unwrap();
    (identity, chain)
}

/// Publishes the member record of a forged provisional member.
fn publish(lab: &mut Lab, (identity, chain): &(Identity, Chain)) {
    let content = Content::Member {
        chain: chain.clone(),
        candidates: vec![],
    };
    let record = content.sign(1, lab.unix_s(), &identity.signing, None);
    inject(lab, record.unwrap().bytes());
}

fn inject(lab: &mut Lab, record: &[u8]) {
    let evil = lab.id(EVIL);
    for at in (0..lab.machines().len()).filter(|at| *at != EVIL) {
        if lab[at].is_up() && !lab[at].is_suspended() {
            lab.command(at, |node, now| {
                node.consume_record(record, None, Some(evil), now)
            });
        }
    }
    lab.run(SECOND);
}

/// Publishes an invite of the hostile admin with terms that its command would refuse. That admin
/// then falls silent.
fn make_up(lab: &mut Lab, role: InviteRole, replaces: Option<wire::NodeId>) -> Invite {
    let model = lab.invite(EVIL, &any_member());
    lab.run(SECOND);
    lab.pause(EVIL);
    let terms = made(lab, &model).terms;
    let invite = Invite {
        id: wire::InviteId([7; 16]),
        role,
        ..model
    };
    let terms = Terms {
        id: invite.id,
        role,
        replaces,
        ..terms.terms().clone()
    };
    let terms = terms.sign(&invite.network, &lab[EVIL].identity.signing);
    decide(lab, Decision::Invite(terms.bytes().to_vec().into()));

    let note = InviteNote {
        invite: entry_of(lab, &invite),
        count: 0,
        mac_key: Some(invite.mac_key().into()),
    };
    let content = Content::InviteNote {
        by: lab.id(EVIL),
        note,
    };
    let record = content.sign(1, lab.unix_s(), &lab[EVIL].identity.signing, None);
    inject(lab, record.unwrap().bytes());
    through(lab, 0, &invite)
}

fn is_accepted(lab: &Lab, at: usize, chain: &Chain) -> bool {
    let node = lab.node(at);
    let has_session = node
        .components()
        .membership
        .refusal(chain, lab.unix_s())
        .is_none();
    assert_eq!(
        has_session,
        node.membership()
            .members()
            .credentials(&chain.claims().node)
            .is_some()
    );
    has_session
}

#[test]
fn a_hostile_responder_cannot_keep_a_joiner_from_an_honest_one() {
    for lie in [
        "refusal",
        "silence",
        "offers",
        "name",
        "secret",
        "credential",
    ] {
        let mut lab = Lab::with(&["evil", "c"]);
        let invite = invite_and_sleep(&mut lab, &any_member());
        let made = made(&lab, &invite);
        lab.pause(EVIL);
        let offer = Offer {
            maker: made.maker.encode().into(),
            terms: made.terms.bytes().to_vec().into(),
            name: name(if lie == "name" { "fool" } else { "nas" }),
            ipv4: Ipv4Addr::new(10, 7, 0, if lie == "secret" { 50 } else { 1 }).into(),
            joined_s: invite.expires_s - 1,
        };
        let applicant = lab.apply(&invite, "nas");
        let requests = intercept(&mut lab, &invite, applicant, |request| {
            match (lie, request.chain.clone()) {
                ("refusal", _) => Some(Answer::Refused {
                    refusal: EnrolmentRefusal::Used,
                }),
                ("silence", _) => None,
                ("secret", Some(_)) => Some(Answer::Provisional {
                    epoch: 1,
                    secret: [6; 32].into(),
                    contacts: vec![],
                }),
                ("credential", Some(chain)) => Some(accepted(chain.into())),
                _ => Some(Answer::Offered {
                    offer: offer.clone(),
                }),
            }
        });
        assert!(
            requests > 0 && chain_of(&lab, applicant).is_some(),
            "false {lie}"
        );
        let nas = lab.move_in(applicant);
        if lie == "secret" {
            // It has believed the answer, and finds the others under the permanent secret.
            let carriers = overlay::Carriers {
                lan: true,
                dht: false,
            };
            for at in [2, nas] {
                lab.command(at, |node, now| {
                    node.peering_mut().handle_carriers(carriers, now)
                });
            }
            lab.run(60 * SECOND);
        }
        lab.run(3 * SECOND);
        let [ours, theirs] = [nas, 2].map(|at| lab.node(at).components().membership.commitment());
        assert_eq!(ours, theirs, "false {lie}");
        assert!(
            lab.connected(nas, 2) && lab.view(nas).own.name == name("nas"),
            "false {lie}"
        );
    }
}

#[test]
fn a_joiner_gets_past_a_senior_member_that_refuses_what_others_relay() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    // Its clock makes it claim that the invite has expired.
    lab.set_clock(EVIL, 2 * 3600);
    let through_honest = through(&lab, 2, &invite);
    let applicant = lab.apply(&through_honest, "nas");
    finish(&mut lab, &[applicant]);
    assert!(chain_of(&lab, applicant).is_some());
}

#[test]
fn a_member_cannot_use_an_invite_with_its_record_or_with_a_joiners_proof() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    let mac_key = invite.mac_key();
    let victim = Identity::generate([50; 32]);
    let proof = InviteProof::sign(&invite, &victim.node(), &victim.noise_key());
    let puppet = Identity::generate([51; 32]);
    let from = Remote::udp(([198, 51, 100, 1], 9).into());
    lab.unpause(0);
    lab.lose(|_| true);
    for (at, claimed) in [(0, &puppet), (2, &puppet), (2, &victim)] {
        lab.run(60 * SECOND);
        let noise = Noise::enrolment(
            &puppet.noise,
            &invite.network,
            &invite.id,
            member_psk(&mac_key),
        );
        let mut handshake = noise.initiator(
            None,
            &mut Random::new(secret::derive(&claimed.node().0, b"seed")),
        );
        let first = handshake.write(b"").unwrap();
        let conversation = Routing::AdminsOnly.conversation(&first);
        let ask = |lab: &mut Lab, stage, body: &[u8]| {
            let bytes = write_enrolment(stage, &invite.id, conversation, body, &mac_key);
            let before = lab.sent().len();
            lab.arrive(&Flight {
                from,
                to: lab.remote(at),
                bytes,
                ttl: None,
            });
            lab.sent()[before..]
                .iter()
                .find(|flight| flight.to == from)
                .cloned()
        };
        ask(&mut lab, 1, &first);
        lab.run(3 * SECOND);
        let second = ask(&mut lab, 1, &first).unwrap();
        let Some(Datagram::Enrolment(second)) = Datagram::parse(&second.bytes) else {
            panic!()
        };
        handshake.read(second.body).unwrap();
        let binding = claimed.binding(&invite.network);
        let request = Request {
            node: claimed.node(),
            binding,
            name: name("x"),
            requires_exact_name: false,
        };
        let payload = if at == 0 {
            cbor::encode(&request)
        } else {
            cbor::encode(&SignedRequest {
                request,
                proof,
                chain: None,
            })
        };
        let third = [first.clone(), handshake.write(&payload).unwrap()].concat();
        assert!(ask(&mut lab, 3, &third).is_none());
    }
}

#[test]
fn a_member_can_neither_cancel_an_invite_nor_use_it_up() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    let (_, chain) = forge(&lab, &invite, 50, "x", 50, 1);
    let entry = entry_of(&lab, &invite);
    for decision in [Decision::Cancel(entry), made_up_use(&lab, &invite, &chain)] {
        decide(&mut lab, decision);
    }
    assert_eq!(state(&lab, 2, &invite), (InviteState::Open, 0));
}

#[test]
fn a_holder_and_a_member_together_get_no_more_uses_and_displace_no_confirmed_machine() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = lab.invite(0, &with_uses(Some(2)));
    let honest = join(&mut lab, &invite, "honest");
    lab.pause(0);
    let forged =
        [1, 2, 3].map(|n| forge(&lab, &invite, 50 + n, &format!("x{n}"), 50 + n, n.into()));
    for join in forged.iter().rev() {
        publish(&mut lab, join);
    }
    assert_eq!(
        forged
            .each_ref()
            .map(|(_, chain)| is_accepted(&lab, 2, chain)),
        [true, false, false]
    );
    wake(&mut lab);
    lab.command(0, |node, now| node.membership_mut().revoke("x1", now))
        .unwrap();
    let earlier = forge(&lab, &invite, 60, "x0", 60, 0);
    publish(&mut lab, &earlier);
    assert!(!is_accepted(&lab, 2, &earlier.1) && is_member(&lab, 2, honest));
}

#[test]
fn a_provisional_member_takes_no_name_or_address_of_others() {
    let mut lab = Lab::with(&["evil", "c", "db"]);
    set_rules(
        &mut lab,
        "default = \"deny\"\n[[allow]]\nfrom = [\"node:boss\"]\nto = [\"*\"]\n",
    );
    lab.command(0, |node, now| {
        node.membership_mut().rename(Some("db"), name("store"), now)
    })
    .unwrap();
    lab.invite(
        0,
        &InviteRequest {
            name: Some(name("printer")),
            ..any_member()
        },
    );
    let invite = invite_and_sleep(&mut lab, &with_uses(None));
    let wishes = [
        ("c", 51),
        ("x", 3),
        ("boss", 53),
        ("db", 54),
        ("printer", 55),
        ("free", 56),
    ];
    for (seed, (wish, host)) in (50..).zip(wishes) {
        let join = forge(&lab, &invite, seed, wish, host, 1);
        publish(&mut lab, &join);
        assert_eq!(is_accepted(&lab, 2, &join.1), wish == "free", "{wish}");
    }
}

#[test]
fn an_admin_closes_an_expired_invite_against_backdating() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = lab.invite(
        0,
        &InviteRequest {
            life: 10 * SECOND,
            ..any_member()
        },
    );
    lab.run(90 * SECOND);
    lab.pause(0);
    assert_eq!(state(&lab, 2, &invite), (InviteState::Expired, 0));
    assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::Expired);
    let join = forge(&lab, &invite, 50, "x", 50, invite.expires_s - 5);
    publish(&mut lab, &join);
    assert!(!is_accepted(&lab, 2, &join.1));
}

#[test]
fn a_new_name_takes_the_use_of_a_provisional_member() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = lab.invite(0, &any_member());
    lab.run(SECOND);
    let first = forge(&lab, &invite, 50, "x", 50, 2);
    publish(&mut lab, &first);
    lab.command(0, |node, now| {
        node.with_membership(
            |it, context| it.handle_rename(first.0.node(), name("y"), context),
            now,
        );
    });
    let earlier = forge(&lab, &invite, 51, "z", 51, 1);
    publish(&mut lab, &earlier);
    assert!(!is_accepted(&lab, 2, &earlier.1));
}

#[test]
fn the_root_key_makes_no_admin_for_the_invite_of_another_admin() {
    for (role, replaces_founder) in [(InviteRole::Admin, false), (InviteRole::Member, true)] {
        let mut lab = Lab::with_two_admins();
        let replaces = replaces_founder.then_some(lab.id(0));
        let invite = make_up(&mut lab, role, replaces);
        assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::NeedsAdmin);
        assert!(is_member(&lab, 2, 0));
    }
}

#[test]
fn a_new_admin_believes_only_the_issuer() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = invite_and_sleep(
        &mut lab,
        &InviteRequest {
            role: InviteRole::Admin,
            ..any_member()
        },
    );
    lab.pause(EVIL);
    let applicant = lab.apply(&invite, "nas");
    let joiner = lab[applicant].identity.clone();
    // A member finds this chain in the records once the issuer has signed it.
    let founder = &lab.node(0).membership().members().network();
    let claims = claims_like(&founder.chain, &joiner);
    let chain = Chain::of_root(
        claims,
        joiner.binding(&invite.network),
        founder.root.as_ref().unwrap(),
    );
    let requests = intercept(&mut lab, &invite, applicant, |_| {
        Some(accepted(chain.encode()))
    });
    assert!(requests > 0 && chain_of(&lab, applicant).is_none());
}

#[test]
fn another_holder_of_the_invite_cannot_pose_as_its_issuer() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = invite_and_sleep(&mut lab, &any_member());
    lab.pause(EVIL);
    lab.pause(2);
    let applicant = lab.apply(&invite, "nas");
    let joiner = lab[applicant].identity.clone();

    // The issuer has signed this credential, but its answer was dropped.
    let claims = claims_like(&lab.network(2).chain, &joiner);
    let binding = joiner.binding(&invite.network);
    let signed = lab
        .network(0)
        .chain
        .extend(claims, binding, &lab[0].identity.signing);
    let chain = signed.unwrap();

    let requests = respond(&mut lab, &invite, applicant, (invite.psk(), b""), |_| {
        Some(accepted(chain.encode()))
    });
    assert!(requests > 0 && chain_of(&lab, applicant).is_none());
}

#[test]
fn a_made_up_replacement_makes_no_other_admin_revoke_a_machine() {
    for victim in [0, 2] {
        let mut lab = Lab::with_two_admins();
        let replaces = Some(lab.id(victim));
        let invite = make_up(&mut lab, InviteRole::Member, replaces);
        assert_eq!(refusal(&mut lab, &invite), EnrolmentRefusal::NeedsAdmin);
        assert!(
            is_member(&lab, 0, victim) && is_member(&lab, 2, victim),
            "{victim}"
        );
    }
}

#[test]
fn a_made_up_use_removes_nobody() {
    let mut lab = Lab::with_two_admins();
    let admin = lab.enrol_admin("d");
    lab.run(5 * SECOND);
    let invite = make_up(&mut lab, InviteRole::Member, None);
    let (_, stranger) = forge(&lab, &invite, 50, "x", 50, 1);
    let [of_admin, of_member] = [admin, 2].map(|at| lab.network(at).chain.clone());
    for chain in [stranger, of_admin, of_member] {
        let decision = made_up_use(&lab, &invite, &chain);
        decide(&mut lab, decision);
    }

    lab.run(60 * SECOND);
    assert_eq!(state(&lab, 0, &invite).0, InviteState::UsedUp);
    assert!(is_member(&lab, 0, admin) && is_member(&lab, 0, 2));
}

#[test]
fn a_member_with_a_used_invite_does_not_fill_the_ledger() {
    let mut lab = Lab::with(&["evil", "c"]);
    let invite = lab.invite(0, &any_member());
    join(&mut lab, &invite, "honest");
    let before = lab.ledger(0).len();
    for seed in 100..110 {
        let join = forge(&lab, &invite, seed, &format!("x{seed}"), seed, 1);
        publish(&mut lab, &join);
        assert!(!is_accepted(&lab, 2, &join.1));
    }

    lab.restart(0);
    lab.run(60 * SECOND);
    assert_eq!(lab.ledger(0).len(), before);
}

#[test]
fn a_former_admin_removes_no_member_with_a_backdated_use_or_cancellation() {
    for is_cancellation in [false, true] {
        let mut lab = Lab::with_two_admins();
        let invite = lab.invite(0, &any_member());
        let mut backup = lab.ledger(0);
        lab.run(SECOND);
        let (_, stranger) = forge(&lab, &invite, 50, "x", 50, 1);
        let honest = join(&mut lab, &invite, "honest");
        lab.command(0, |node, now| node.membership_mut().revoke("b", now))
            .unwrap();
        lab.run(SECOND);

        let decision = if is_cancellation {
            Decision::Cancel(entry_of(&lab, &invite))
        } else {
            made_up_use(&lab, &invite, &stranger)
        };
        lab.spread(EVIL, &mut backup, decision);
        lab.run(10 * SECOND);
        assert!(is_member(&lab, 0, honest) && is_member(&lab, 2, honest));
    }
}
