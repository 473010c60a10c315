//! Shared subscriptions.

use sample::sample;
use std::collections::BTreeSet;

use super::client::{Client, Mesh, NOTHING, SECOND, counter, mesh, numbers};

const GROUP: &str = "$share/workers/jobs";

#[test]
fn the_members_of_a_group_take_turns_across_the_mesh() {
    let mesh = &mut mesh(3, 0);
    let members = [0, 1, 1, 2].map(|hub| Client::clean(mesh, hub).subscribe(mesh, GROUP));
    let publisher = Client::clean(mesh, 0);
    let observer = Client::clean(mesh, 1).subscribe(mesh, "jobs");
    (0..120).for_each(|number| publisher.publish(mesh, "jobs", &number.to_string(), number % 3));
    let received = members.map(|member| member.collect(mesh));
    assert_eq!(received.each_ref().map(Vec::len), [30; 4]);
    assert_eq!(BTreeSet::from_iter(received.concat()).len(), 120);
    assert_eq!(observer.collect(mesh), numbers(120));
    let before = mesh.link_bytes();
    mesh.run(60 * SECOND);
    assert_eq!(mesh.link_bytes(), before);
}

#[test]
fn unacknowledged_qos_1_messages_go_to_another_member() {
    let failures: [fn(&mut Mesh, Client); 3] = [
        |mesh, member| mesh.close(member.0),
        |mesh, _| mesh.cut(0, 1),
        |mesh, _| {
            mesh.restart(1);
            mesh.heal();
        },
    ];
    for (number, fail) in failures.iter().enumerate() {
        for (client_id, hub) in [("", 0), ("", 2), ("persistent", 0), ("persistent", 2)] {
            let mesh = &mut mesh(3, 0);
            let first = Client::connect(mesh, 1, "uid:0", client_id).subscribe(mesh, GROUP);
            let publisher = Client::clean(mesh, 0);
            publisher.publish(mesh, "jobs", "done", 1);
            assert_eq!(first.collect(mesh), ["done"]);
            publisher.publish(mesh, "jobs", "open", 1);
            publisher.publish(mesh, "jobs", "at most once", 2);
            let second = Client::clean(mesh, hub).subscribe(mesh, GROUP);
            assert_eq!(second.collect(mesh), NOTHING);
            fail(mesh, first);
            mesh.run(5 * SECOND);
            assert_eq!(
                second.collect(mesh),
                ["open"],
                "failure {number}, {client_id:?}, hub {hub}"
            );
        }
    }
}

#[test]
fn a_persistent_member_holds_messages_for_the_next_member_that_connects() {
    for (away, next) in [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)] {
        let mesh = &mut mesh(3, 0);
        let member = Client::connect(mesh, away, "uid:0", "away").subscribe(mesh, GROUP);
        mesh.close(member.0);
        Client::clean(mesh, 0).publish(mesh, "jobs", "job", 1);
        mesh.run(SECOND);
        assert_eq!(
            Client::clean(mesh, next)
                .subscribe(mesh, GROUP)
                .collect(mesh),
            ["job"],
            "{away} {next}"
        );
        assert_eq!(
            Client::connect(mesh, away, "uid:0", "away").collect(mesh),
            NOTHING
        );
    }
}

#[test]
fn no_job_is_lost_while_members_and_their_hubs_fail() {
    for seed in sample(0..100) {
        let mesh = &mut mesh(4, seed);
        let join = |mesh: &mut Mesh, hub| {
            Client::connect(mesh, hub, "uid:0", ["", "w"][hub % 2]).request(mesh, GROUP)
        };
        let publisher = Client::clean(mesh, 0);
        let mut members = [1, 2, 3].map(|hub| join(mesh, hub));
        let mut done = BTreeSet::new();
        mesh.run(SECOND);
        for number in numbers(100) {
            publisher.publish(mesh, "jobs", &number, 1);
            let hub = 1 + mesh.below(3);
            let member = &mut members[hub - 1];
            match mesh.below(12) {
                0 => mesh.cut(0, hub),
                1 => mesh.restart(hub),
                2 => mesh.close(member.0),
                3 => mesh.run(6 * SECOND),
                4 | 5 => mesh.heal(),
                _ if mesh.is_closed(member.0) => *member = join(mesh, hub),
                _ => done.extend(member.read(mesh)),
            }
            mesh.run(SECOND / 200);
        }
        mesh.heal();
        members.iter().for_each(|member| mesh.close(member.0));
        let last = Client::clean(mesh, 2).subscribe(mesh, GROUP);
        mesh.run(5 * SECOND);
        done.extend(last.collect(mesh));
        assert_eq!(counter(mesh, 0, "dropped_no_member"), 0, "seed {seed}");
        assert_eq!(done.len(), 100, "seed {seed}");
        assert_eq!(counter(mesh, 0, "queued_bytes"), 0, "seed {seed}");
    }
}
