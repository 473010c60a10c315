//! Certificates for HTTPS: who gets them, and how they outlast absent admins.

use crate::lab::Lab;
use crate::log::{agreed, sentences};
use crate::service::{publish, web};
use certificates::limits::CERTIFICATE_PATIENCE;
use certificates::x509::{self, DAY_S, Key};
use component::state::StateFile;
use component::{CommandError, Event};
use naming::PublishedService;
use node::DropReason;
use node::fixture::Internals;
use problem::CertificateError;
use std::time::Duration;
use wire::Name;
use wire::certificate::{CertificateMessage, Subject};
use wire::control::Message;
use wire::service::Sharing;

const SECOND: Duration = Duration::from_secs(1);
const ZONE: &str = "home.internal";

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// Does what the daemon does after it has created the Node.
fn start(lab: &mut Lab, at: usize) {
    let saved = lab[at].disk.files.get(&StateFile::Certificates);
    let saved = saved
        .map(|bytes| wire::cbor::decode(bytes).unwrap())
        .unwrap_or_default();
    lab.command(at, |node, now| {
        node.certificates_mut()
            .start_certificates("internal", saved, now)
    });
}

fn started(mut lab: Lab) -> Lab {
    (0..lab.machines().len()).for_each(|at| start(&mut lab, at));
    lab.run(5 * SECOND);
    lab
}

fn restart(lab: &mut Lab, at: usize) {
    lab.restart(at);
    start(lab, at);
    lab.run(30 * SECOND);
}

fn serve(lab: &mut Lab, at: usize, service: PublishedService) {
    publish(lab, at, service.with_https(443).unwrap()).unwrap();
    lab.run(20 * SECOND);
}

/// Moves all clocks to this day after the start, and waits for the next review.
fn advance_to(lab: &mut Lab, day: u64) {
    (0..lab.machines().len()).for_each(|at| lab.set_clock(at, (day * DAY_S) as i64));
    lab.run(620 * SECOND);
}

fn days_left(lab: &Lab, at: usize, label: &str) -> Result<u64, CertificateError> {
    let node = lab.node(at);
    let certificate = node.certificates().certificate(&name(label), lab.now())?;
    Ok(certificate.expires_s / DAY_S - node.membership().clock().network_s(lab.now()) / DAY_S)
}

fn intermediate_days_left(lab: &Lab, at: usize) -> u32 {
    let node = lab.node(at);
    node.certificates().intermediate_days_left(lab.now())
}

fn problems(lab: &Lab, at: usize) -> String {
    lab.node(at)
        .certificates()
        .certificate_problems(lab.now())
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn send(lab: &mut Lab, from: usize, to: usize, message: CertificateMessage) {
    let to = lab.id(to);
    lab.command(from, |node, now| {
        node.send(&to, &Message::Certificate(Box::new(message)), now)
    });
}

/// Sends a request to the founder that an honest node might not send. Returns whether the answer is
/// long enough for a certificate.
fn is_granted(lab: &mut Lab, from: usize, subject: Subject) -> bool {
    let zone = lab.node(0).certificates().certificate_zone().to_owned();
    let requester = lab.id(from);
    let now = lab.now();
    let founder = lab.node_mut(0);
    let before = founder.peering().sent().bytes;
    founder.consume_certificate(
        requester,
        CertificateMessage::Request { zone, subject },
        now,
    );
    founder.peering().sent().bytes - before > 300
}

#[test]
fn only_the_owner_of_a_name_gets_its_certificate() {
    let mut lab = started(Lab::with(&["b", "c"]));
    serve(&mut lab, 1, web());
    assert_eq!(days_left(&lab, 1, "web"), Ok(364));
    assert!(
        lab[1]
            .outputs
            .events
            .contains(&Event::Certified(name("web")))
    );
    let refused = lab.command(2, |node, now| {
        node.certificates_mut()
            .request_certificate(&name("web"), now)
    });
    assert_eq!(
        refused,
        Err(CertificateError::NotOwn(name("web").to_string()))
    );
    let key = Key::of_admin(&lab[2].identity.signing, ZONE).public();
    assert!(is_granted(&mut lab, 2, Subject::Name(name("c"), key)));
    for other in ["web", "a", "b", "unused"] {
        assert!(
            !is_granted(&mut lab, 2, Subject::Name(name(other), key)),
            "{other}"
        );
    }
    assert!(
        !is_granted(&mut lab, 2, Subject::Admin(key)),
        "a member must not get an intermediate"
    );
    serve(
        &mut lab,
        1,
        PublishedService {
            sharing: Sharing::Members,
            ..web()
        },
    );
    serve(&mut lab, 2, web());
    assert_eq!(
        days_left(&lab, 2, "web"),
        Ok(364),
        "a shared name is certified for each publisher"
    );
}

#[test]
fn a_public_member_gets_no_certificate() {
    let mut lab = started(crate::open::garden().0);
    let own = lab.view(1).own.name;
    let refused = lab.command(1, |node, now| {
        node.certificates_mut().request_certificate(&own, now)
    });
    assert_eq!(refused, Err(CertificateError::NotAdmitted));
    let key = Key::of_admin(&lab[1].identity.signing, ZONE).public();
    assert!(!is_granted(&mut lab, 1, Subject::Name(own, key)));
    lab.command(1, |node, now| {
        node.certificates_mut().request_authority(now)
    });
    lab.run(SECOND);
    assert!(
        lab.node(1).certificates().authority(lab.now()).is_ok(),
        "it may still trust the network's services"
    );
}

#[test]
fn an_ephemeral_member_gets_short_certificates_without_an_attestation() {
    let mut lab = Lab::with(&["b"]);
    let runner = crate::ephemeral::join(&mut lab, &crate::ephemeral::ephemeral(), "ci");
    let mut lab = started(lab);
    serve(&mut lab, runner, web());
    assert_eq!(days_left(&lab, runner, "web"), Ok(29));
    let key = Key::of_admin(&lab[runner].identity.signing, ZONE).public();
    assert!(!is_granted(&mut lab, runner, Subject::Name(name("b"), key)));
}

#[test]
fn a_founder_without_peers_certifies_its_own_names() {
    let mut lab = started(Lab::new());
    serve(&mut lab, 0, web());
    assert_eq!(days_left(&lab, 0, "web"), Ok(364));
}

#[test]
fn an_admin_certifies_for_weeks_and_the_root_key_for_a_year() {
    let mut lab = started(Lab::with_two_admins());
    lab.pause(0);
    restart(&mut lab, 1);
    serve(&mut lab, 2, web());
    assert_eq!(days_left(&lab, 2, "web"), Ok(29));
    assert_eq!(problems(&lab, 1) + &problems(&lab, 2), "");

    advance_to(&mut lab, 20);
    for at in [1, 2] {
        let text = problems(&lab, at);
        assert!(
            text.contains("in 9 days") && text.contains("root key"),
            "{text}"
        );
    }
    advance_to(&mut lab, 30);
    assert_eq!(
        days_left(&lab, 2, "web"),
        Err(CertificateError::NoIntermediate)
    );

    restart(&mut lab, 0);
    assert_eq!(days_left(&lab, 2, "web"), Ok(364));
    assert_eq!(problems(&lab, 1) + &problems(&lab, 2), "");
}

#[test]
fn no_intermediate_of_a_former_admin_lasts_beyond_weeks() {
    let mut lab = started(Lab::with_two_admins());
    serve(&mut lab, 1, web());
    assert_eq!(days_left(&lab, 1, "web"), Ok(364));
    advance_to(&mut lab, 100);
    lab.command(0, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    lab.run(SECOND);

    // The founder's own keys must not last longer either: it may erase the root key.
    for at in [0, 1] {
        assert_eq!(intermediate_days_left(&lab, at), 29);
    }
    let key = Key::of_admin(&lab[1].identity.signing, ZONE).public();
    assert!(!is_granted(&mut lab, 1, Subject::Admin(key)));
    let certificates = lab.node(1).certificates();
    let [_, intermediate] = certificates.latest_certificate(&name("web")).unwrap().chain;
    assert!(!intermediate.windows(key.len()).any(|it| it == &key[..]));
}

#[test]
fn a_network_can_let_admins_certify_for_years_without_the_root_key() {
    let mut lab = started(Lab::with_two_admins());
    let extend = |lab: &mut Lab, at, days| {
        lab.command(at, |node, now| {
            node.certificates_mut().extend_admin_days(days, now)
        })
    };
    assert!(extend(&mut lab, 1, 730).is_err(), "it needs the root key");
    extend(&mut lab, 0, 730).unwrap();
    let shortened = extend(&mut lab, 0, 30);
    assert!(matches!(shortened, Err(CommandError::AdminDays { .. })));
    lab.run(5 * SECOND);

    lab.pause(0);
    serve(&mut lab, 2, web());
    let key = |lab: &Lab| {
        let certificates = lab.node(2).certificates();
        certificates.latest_certificate(&name("web")).unwrap().key
    };
    let first = key(&lab);
    advance_to(&mut lab, 20);
    assert_eq!(days_left(&lab, 2, "web"), Ok(344));
    advance_to(&mut lab, 40);
    assert_eq!(days_left(&lab, 2, "web"), Ok(364));
    assert_ne!(key(&lab), first, "each renewal must have a new key");
    assert_eq!(problems(&lab, 1) + &problems(&lab, 2), "");

    advance_to(&mut lab, 700);
    assert_eq!(days_left(&lab, 2, "web"), Ok(29));
    assert!(problems(&lab, 2).contains("in 29 days"));
}

#[test]
fn a_replaced_ca_reaches_every_machine_and_never_returns() {
    let mut lab = started(Lab::with_two_admins());
    serve(&mut lab, 2, web());
    let authority = |lab: &Lab, at: usize| lab.node(at).certificates().authority(lab.now());
    let chain = |lab: &Lab| {
        let certificates = lab.node(2).certificates();
        certificates.latest_certificate(&name("web")).unwrap().chain
    };
    let (old, old_chain) = (authority(&lab, 0), chain(&lab));
    let root = lab.network(0).root.clone().unwrap();

    lab.pause(2);
    lab.command(0, |node, now| {
        node.certificates_mut().replace_authority(None, now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    let new = authority(&lab, 0);
    assert!(new.is_ok() && new != old);

    // A server that was off gets its certificate from an admin.
    lab.pause(0);
    restart(&mut lab, 2);
    assert_eq!(authority(&lab, 2), new);
    assert_ne!(chain(&lab), old_chain);
    assert_eq!(days_left(&lab, 2, "web"), Ok(29));

    lab[2].disk.files.remove(&StateFile::Certificates);
    lab.restart(2);
    start(&mut lab, 2);
    let replayed = CertificateMessage::Issued {
        authority: x509::derive_authority(&root, ZONE, 0).unwrap(),
        intermediate: None,
        leaf: None,
    };
    let admin = lab.id(1);
    lab.command(2, |node, now| {
        node.consume_certificate(admin, replayed, now)
    });
    lab.run(5 * SECOND);
    assert_eq!(authority(&lab, 2), new);
}

#[test]
fn a_network_of_version_0_2_keeps_its_long_intermediates_until_it_replaces_the_ca() {
    let mut lab = Lab::converted(&["b"]);
    lab.start_all(&[0, 1]);
    let mut lab = started(lab);
    assert_eq!(intermediate_days_left(&lab, 0), 729);
    lab.command(0, |node, now| {
        node.certificates_mut().replace_authority(None, now)
    })
    .unwrap();
    lab.run(SECOND);
    assert_eq!(intermediate_days_left(&lab, 0), 29);
}

#[test]
fn a_lost_ledger_does_not_count_as_one_of_version_0_2() {
    let scope = Lab::with(&[]).ledger(0).scope().clone();
    assert!(!ledger::Ledger::new(scope).has_inheritance());
}

#[test]
fn a_lent_root_key_gives_the_connected_servers_certificates_for_a_year() {
    let mut lab = started(Lab::with(&["b"]));
    let copies = lab.command(0, |node, now| {
        node.membership_mut().recovery_keys(None, now)
    });
    lab.command(0, |node, now| node.certificates_mut().erase_root_key(now))
        .unwrap();
    serve(&mut lab, 1, web());
    advance_to(&mut lab, 10);
    assert_eq!(days_left(&lab, 1, "web"), Ok(19));
    assert!(problems(&lab, 0).contains("hopmesh ca extend"));

    lab.command(0, |node, now| {
        node.components_mut()
            .membership
            .lend_root_key(&copies.unwrap())
            .unwrap();
        node.use_lent_root_key(now);
        node.end_call(now);
    });
    lab.run(5 * SECOND);
    assert_eq!(days_left(&lab, 1, "web"), Ok(364));
    assert_eq!(problems(&lab, 0), "");
}

#[test]
fn a_missing_certificate_is_no_problem_while_its_first_request_is_under_way() {
    let mut lab = started(Lab::with(&["b"]));
    lab.lose(|_| true);
    publish(&mut lab, 1, web().with_https(443).unwrap()).unwrap();

    lab.run(SECOND);
    assert_eq!(days_left(&lab, 1, "web"), Err(CertificateError::Unanswered));
    assert_eq!(problems(&lab, 1), "");

    lab.run(CERTIFICATE_PATIENCE);
    assert!(problems(&lab, 1).contains("has no certificate yet"));
}

#[test]
fn a_certificate_arrives_when_an_admin_returns_and_survives_a_restart() {
    let mut lab = started(Lab::with(&["b"]));
    lab.pause(0);
    lab.run(300 * SECOND);
    serve(&mut lab, 1, web());
    lab.run(900 * SECOND);
    assert_eq!(days_left(&lab, 1, "web"), Err(CertificateError::NoAdmin));
    assert!(
        problems(&lab, 1)
            .starts_with("web.home.internal has no certificate yet, because no admin is online")
    );
    restart(&mut lab, 0);
    assert_eq!(days_left(&lab, 1, "web"), Ok(364));
    lab.pause(0);
    restart(&mut lab, 1);
    assert_eq!(days_left(&lab, 1, "web"), Ok(364));
    advance_to(&mut lab, 310);
    assert!(
        problems(&lab, 1).contains("loses its certificate in 54 days"),
        "{}",
        problems(&lab, 1)
    );
}

#[test]
fn the_ca_spreads_without_an_admin_and_only_the_root_key_can_make_it() {
    let mut lab = Lab::with_two_admins();
    let forged = x509::derive_authority(&lab[1].identity.signing, ZONE, 0).unwrap();
    start(&mut lab, 2);
    send(
        &mut lab,
        1,
        2,
        CertificateMessage::Issued {
            authority: forged,
            intermediate: None,
            leaf: None,
        },
    );
    lab.run(SECOND);
    assert!(lab.node(2).certificates().authority(lab.now()).is_err());
    start(&mut lab, 0);
    lab.run(10 * SECOND);
    let genuine = lab.node(0).certificates().authority(lab.now()).unwrap();
    let copies = lab
        .command(0, |node, now| {
            node.membership_mut().recovery_keys(None, now)
        })
        .unwrap();
    lab.pause(0);
    start(&mut lab, 1);
    lab.run(SECOND);
    assert_eq!(
        lab.node(1).certificates().authority(lab.now()),
        Ok(genuine.clone())
    );

    lab.pause(1);
    lab[2].disk.files.remove(&StateFile::Certificates);
    restart(&mut lab, 2);
    assert_eq!(
        lab.node(2).certificates().authority(lab.now()),
        Err(CertificateError::NoAdmin)
    );
    lab.command(2, |node, now| node.membership_mut().recover(&copies, now))
        .unwrap();
    lab.run(SECOND);
    assert_eq!(
        lab.node(2).certificates().authority(lab.now()),
        Ok(genuine),
        "recovery must give the same certificate"
    );
}

#[test]
fn another_suffix_is_explained() {
    let mut lab = started(Lab::with(&["b"]));
    serve(&mut lab, 1, web());
    lab.command(1, |node, now| {
        node.certificates_mut().handle_suffix("example", now)
    });
    lab.run(SECOND);
    assert_eq!(days_left(&lab, 1, "web"), Err(CertificateError::OtherZone));
    assert_eq!(
        lab.node(1).certificates().authority(lab.now()),
        Err(CertificateError::OtherZone)
    );
}

#[test]
fn a_flood_of_requests_is_limited() {
    let mut lab = started(Lab::with(&["b"]));
    for _ in 0..100 {
        send(
            &mut lab,
            1,
            0,
            CertificateMessage::Request {
                zone: ZONE.to_owned(),
                subject: Subject::Authority,
            },
        );
    }
    lab.run(SECOND);
    assert_eq!(lab.drops(0, DropReason::Control), 36);
}

#[test]
fn an_admin_certifies_names_in_other_shards() {
    let mut lab = started(crate::sharding::crowded());
    let known = lab.node(0).naming().zone().known;
    let is_elsewhere = |label: &String| !known.covers(wire::ShardKey::of_name(label));
    let label = (0..100)
        .map(|n| format!("web{n}"))
        .find(is_elsewhere)
        .unwrap();
    serve(
        &mut lab,
        1,
        PublishedService {
            name: name(&label),
            ..web()
        },
    );
    assert_eq!(days_left(&lab, 1, &label), Ok(364));
}

#[test]
fn the_log_shows_the_first_certificate_of_a_name_but_no_renewal() {
    let mut lab = started(Lab::with(&["b"]));
    lab.command(1, |node, now| {
        node.certificates_mut().request_certificate(&name("b"), now)
    })
    .unwrap();
    lab.run(5 * SECOND);
    advance_to(&mut lab, 40);
    assert!(
        days_left(&lab, 1, "b").unwrap() > 360,
        "the certificate must have been renewed"
    );
    let mut lines = sentences(&agreed(&lab, &[0, 1]));
    lines.retain(|line| line.contains("certificate"));
    assert_eq!(lines, ["a issued a certificate for b to b"]);
}
