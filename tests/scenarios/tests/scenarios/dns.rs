//! The DNS records and name servers that admins enter.

use crate::lab::Lab;
use crate::log::{lines, log};
use crate::policy::{self as rules, heal, isolate, reaches};
use crate::service::{name, publish, web};
use access::limits::POLICY_SNAPSHOT_INTERVAL;
use component::CommandError;
use naming::PublishError;
use policy::dns::{Change, DnsError};
use problem::Problem;
use std::time::Duration;

const SETTLE: Duration = Duration::from_secs(20);

pub(super) fn change(lab: &mut Lab, at: usize, change: Change) -> Result<(), CommandError> {
    lab.command(at, |node, now| node.access_mut().change_dns(change, now))?;
    lab.run(Duration::from_secs(1));
    Ok(())
}

fn add(lab: &mut Lab, at: usize, name: &str, text: &str) -> Result<(), CommandError> {
    change(
        lab,
        at,
        Change::Add(
            name.parse().unwrap(),
            format!("TXT {text}").parse().unwrap(),
        ),
    )
}

fn forward(lab: &mut Lab, server: &str) -> Result<(), CommandError> {
    change(
        lab,
        0,
        Change::Forward(".".parse().unwrap(), vec![server.parse().unwrap()]),
    )
}

fn names(lab: &Lab, at: usize) -> Vec<String> {
    lab.node(at)
        .access()
        .policy()
        .dns
        .records
        .keys()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn only_admins_change_dns_entries_and_need_not_stay_online() {
    let mut lab = Lab::with_two_admins();
    assert_eq!(add(&mut lab, 2, "note", "x"), Err(CommandError::NotAdmin));
    add(&mut lab, 0, "note", "x").unwrap();
    lab.pause(0);
    lab.restart(2);
    lab.run(SETTLE);
    assert_eq!(names(&lab, 2), ["note"]);
    assert!(reaches(&mut lab, 1, 2), "entries must not restrict access");
    change(
        &mut lab,
        1,
        Change::Remove("note".parse().unwrap(), None, None),
    )
    .unwrap();
    lab.restart(0);
    lab.run(SETTLE);
    assert!((0..3).all(|at| names(&lab, at).is_empty()));
}

#[test]
fn concurrent_changes_of_dns_entries_converge() {
    let mut lab = Lab::with_two_admins();
    isolate(&mut lab, 0);
    for (at, own) in [(0, "first"), (1, "second")] {
        add(&mut lab, at, own, "x").unwrap();
        add(&mut lab, at, "both", own).unwrap();
    }
    heal(&mut lab);
    assert_eq!(names(&lab, 2), ["both", "first", "second"]);
    assert!(
        lab.nodes()
            .all(|it| it.access().policy().dns == lab.node(0).access().policy().dns)
    );
    assert!(
        lab.problems(2)
            .iter()
            .any(|problem| problem.contains("records of both"))
    );
}

#[test]
fn a_former_admins_dns_entries_stay_if_the_founder_knew_them() {
    for (known, is_demoted) in [
        (&[][..], false),
        (&["known"], false),
        (&[], true),
        (&["known"], true),
    ] {
        let mut lab = Lab::with_two_admins();
        known
            .iter()
            .for_each(|name| add(&mut lab, 1, name, "x").unwrap());
        isolate(&mut lab, 0);
        if is_demoted {
            lab.command(0, |node, now| node.membership_mut().demote("b", now))
                .unwrap();
        } else {
            lab.command(0, |node, now| node.membership_mut().revoke("b", now))
                .unwrap();
        }
        add(&mut lab, 1, "late", "x").unwrap();
        assert!(names(&lab, 2).contains(&"late".to_owned()));
        heal(&mut lab);
        assert_eq!(names(&lab, 2), known);
        lab.restart(2);
        lab.run(SETTLE);
        assert_eq!(names(&lab, 2), known);
        assert!(
            reaches(&mut lab, 0, 2),
            "a network without rules must stay open"
        );
    }
}

#[test]
fn records_and_services_do_not_take_each_others_names() {
    let mut lab = Lab::with(&["b"]);
    assert_eq!(
        add(&mut lab, 0, "b", "x"),
        Err(CommandError::NameTaken(name("b")))
    );
    assert_eq!(
        add(&mut lab, 0, "www.b", "x"),
        Err(CommandError::NameTaken(name("b")))
    );
    add(&mut lab, 0, "_acme-challenge.b", "x").unwrap();
    add(&mut lab, 0, "web", "x").unwrap();
    add(&mut lab, 0, "web", "y").unwrap();
    assert_eq!(
        publish(&mut lab, 1, web()),
        Err(PublishError::ReservedName(name("web")))
    );
    let joiner = lab.enrol("web");
    assert_eq!(lab.node(joiner).membership().claims().name, name("web-2"));

    change(
        &mut lab,
        0,
        Change::Remove("web".parse().unwrap(), None, None),
    )
    .unwrap();
    publish(&mut lab, 1, web()).unwrap();
    lab.run(SETTLE);
    assert_eq!(
        add(&mut lab, 0, "web", "x"),
        Err(CommandError::NameTaken(name("web")))
    );
}

#[test]
fn a_name_server_is_in_the_mesh_and_no_member_can_take_its_name() {
    let mut lab = Lab::with(&["b"]);
    let outside = "192.168.9.2";
    assert_eq!(
        forward(&mut lab, outside),
        Err(DnsError::OutsideMesh(outside.parse().unwrap()).into())
    );
    lab.command(0, |node, now| {
        node.naming_mut()
            .approve_route("b", "192.168.9.0/24".parse().unwrap(), now)
    })
    .unwrap();
    forward(&mut lab, outside).unwrap();
    assert!(matches!(
        forward(&mut lab, "nobody"),
        Err(CommandError::NoSuchNode(_))
    ));

    let address = lab.mesh(1)[0].to_string();
    forward(&mut lab, &address).unwrap();
    assert!(
        lab.node(1)
            .access()
            .policy()
            .dns
            .machines()
            .eq([&name("b")])
    );
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SETTLE);
    let joiner = lab.enrol("b");
    assert_eq!(lab.node(joiner).membership().claims().name, name("b-2"));
}

#[test]
fn no_new_machine_takes_the_name_of_a_record_or_of_the_target_of_an_alias() {
    let mut lab = Lab::with(&["b", "c"]);
    add(&mut lab, 0, "vault", "x").unwrap();
    change(
        &mut lab,
        0,
        Change::Add("git".parse().unwrap(), "CNAME b".parse().unwrap()),
    )
    .unwrap();
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SETTLE);
    assert!(
        lab.node(2)
            .membership()
            .members()
            .is_in_policy(&name("vault"))
    );
    let joiner = lab.enrol("b");
    assert_eq!(lab.node(joiner).membership().claims().name, name("b-2"));
}

/// The machines whose instances the founder lists for the service `web`.
fn publishers(lab: &Lab) -> Vec<String> {
    let zone = lab.node(0).naming().zone();
    let instances = zone
        .services
        .get(&name("web"))
        .into_iter()
        .flat_map(|service| &service.instances);
    instances
        .map(|instance| instance.node_name.to_string())
        .collect()
}

fn add_alias_of_web(lab: &mut Lab) {
    change(
        lab,
        0,
        Change::Add("git".parse().unwrap(), "CNAME web".parse().unwrap()),
    )
    .unwrap();
}

#[test]
fn only_an_admin_gives_the_target_of_an_alias_an_owner() {
    let mut lab = Lab::with(&["b", "c"]);
    // Like a hostile member, b ignores the alias when it publishes.
    isolate(&mut lab, 1);
    add_alias_of_web(&mut lab);
    publish(&mut lab, 1, web()).unwrap();
    heal(&mut lab);
    assert_eq!(publishers(&lab), [""; 0]);
    assert_eq!(
        publish(&mut lab, 2, web()),
        Err(PublishError::ReservedName(name("web")))
    );

    lab.command(0, |node, now| {
        node.membership_mut().delegate("b", vec![name("web")], now)
    })
    .unwrap();
    lab.run(SETTLE);
    assert_eq!(publishers(&lab), ["b"]);
}

#[test]
fn a_new_service_keeps_its_name_when_it_becomes_the_target_of_an_alias() {
    let mut lab = Lab::with(&["b"]);
    publish(&mut lab, 1, web()).unwrap();
    lab.run(Duration::from_secs(1));
    add_alias_of_web(&mut lab);
    lab.run(SETTLE);
    assert_eq!(publishers(&lab), ["b"]);
}

#[test]
fn the_log_shows_changes_of_dns_entries() {
    let mut lab = Lab::with(&["b"]);
    add(&mut lab, 0, "note", "x").unwrap();
    add(&mut lab, 0, "note", "y").unwrap();
    forward(&mut lab, "b").unwrap();
    change(
        &mut lab,
        0,
        Change::Remove("note".parse().unwrap(), None, None),
    )
    .unwrap();
    let text = lines(&log(&lab, 1)).join("\n");
    for event in [
        "records of note to TXT x, TXT y",
        "for everything to b",
        "removed the DNS records of note",
    ] {
        assert!(text.contains(event), "{text}");
    }
}

#[test]
fn a_void_dns_entry_holds_no_rules_back() {
    // After some differences, a version contains all files again.
    for earlier in [0, POLICY_SNAPSHOT_INTERVAL - 2] {
        let mut lab = Lab::with_two_admins();
        rules::publish(&mut lab, 0, &rules::only(&["node:a"])).unwrap();
        for number in 0..earlier {
            add(&mut lab, 0, &format!("earlier-{number}"), "x").unwrap();
        }
        lab.run(SETTLE);

        isolate(&mut lab, 0);
        lab.command(0, |node, now| node.membership_mut().demote("b", now))
            .unwrap();
        add(&mut lab, 1, "note", "x").unwrap();
        heal(&mut lab);
        let void = &lab.node(2).access().policy().void;
        assert_eq!(void[0].is_difference, earlier == 0);
        assert!(!reaches(&mut lab, 1, 2));

        rules::publish(&mut lab, 0, &rules::only(&["node:b"])).unwrap();
        lab.run(SETTLE);
        assert!(reaches(&mut lab, 1, 2));
        assert_eq!(lab.view(2).problems, []);
        let problems = lab.view(0).problems;
        assert!(
            matches!(problems[..], [Problem::DecisionVoid { .. }]),
            "{problems:?}"
        );
    }
}
