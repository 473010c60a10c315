//! Public members: their rights, their connections and their cost.

use super::*;
use node::{PathView, PeerState, PublishError};
use sim::large_network::COSTS;
use sim::nat::Kind;

fn bytes(world: &World) -> u64 {
    world
        .machines()
        .iter()
        .map(|machine| machine.activity.bytes)
        .sum()
}

/// The bytes that all machines send during an action and the rest of a period.
fn cost(world: &mut World, period: Duration, action: impl FnOnce(&mut World)) -> u64 {
    let before = bytes(world);
    let end = world.at() + period;
    action(world);
    world.run_for(end - world.at()).unwrap();
    bytes(world) - before
}

#[test]
fn strangers_reach_no_machine_and_own_no_name() {
    let (mut world, link) = garden(RANGE);
    world
        .publish(FOUNDER, service("chess", Sharing::Members))
        .unwrap()
        .unwrap();
    world
        .publish(FOUNDER, service("forum", Sharing::Owner))
        .unwrap()
        .unwrap();
    let [evil, other] = [(); 2].map(|()| join(&mut world, &link).unwrap());
    assert!(matches!(
        world.publish(evil, service("wiki", Sharing::Owner)),
        Some(Err(PublishError::NotShared(_)))
    ));
    world
        .publish(evil, service("chess", Sharing::Owner))
        .unwrap()
        .unwrap();
    world.run_for(3 * SECOND).unwrap();
    assert_eq!(instances(&world, other, "chess"), 2);
    for name in ["forum", "wiki"] {
        world.squat(evil, service(name, Sharing::Owner));
        world.run_for(20 * SECOND).unwrap();
    }
    assert_eq!(
        ["chess", "forum", "wiki"].map(|name| instances(&world, other, name)),
        [2, 1, 0]
    );
    for (from, to) in [
        (evil, FOUNDER),
        (other, evil),
        (evil, other),
        (FOUNDER, other),
    ] {
        assert!(!reaches(&mut world, from, to), "{from} reaches {to}");
    }
    world.kill(evil);
    world.run_for(2 * HOUR + 60 * SECOND).unwrap();
    assert_eq!(
        world.view(other).unwrap().peers.len(),
        1,
        "the listing has ended"
    );
    assert_eq!(
        world.held(other).unwrap().records,
        world.held(FOUNDER).unwrap().records
    );
}

#[test]
fn an_unlisted_member_reaches_a_publisher_through_both_nats() {
    let (mut world, link) = garden(RANGE);
    allow_packets(&mut world);
    invite(&mut world, InviteRole::Member);
    world
        .publish(FOUNDER, service("chess", Sharing::Members))
        .unwrap()
        .unwrap();
    let homes = world.homes(&[(Kind::PortRestricted, 1); 2]);
    let [host, player] =
        [0, 1].map(|home| enter(&mut world, homes[home].machines[0], &link).unwrap());
    world
        .publish(host, service("chess", Sharing::Owner))
        .unwrap()
        .unwrap();
    world.run_for(30 * SECOND).unwrap();
    assert!(reaches(&mut world, player, host));
    world.run_for(600 * SECOND).unwrap();
    assert!(reaches(&mut world, host, player));
    let peer = world
        .view(player)
        .unwrap()
        .peers
        .into_iter()
        .find(|it| it.node == world.machines()[host].id());
    assert!(matches!(peer.unwrap().path, PathView::Direct { .. }));
}

#[test]
fn joining_and_leaving_cost_bystanders_nothing() {
    let (mut world, link) = garden(RANGE);
    invite(&mut world, InviteRole::Admin);
    let bystanders: Vec<usize> = (0..10).map(|_| join(&mut world, &link).unwrap()).collect();
    let sent = |world: &World| {
        bystanders
            .iter()
            .map(|it| world.machines()[*it].activity.bytes)
            .sum::<u64>()
    };
    let known = |world: &World| {
        (
            world.held(bystanders[0]),
            world.zone(bystanders[0]).unwrap().serial,
        )
    };
    world.run_for(600 * SECOND).unwrap();
    let start = sent(&world);
    let before = known(&world);
    let idle = cost(&mut world, 400 * SECOND, |_| {});
    let quiet = sent(&world) - start;
    let churn = cost(&mut world, 400 * SECOND, |world| {
        for round in 0..30 {
            let machine = join(world, &link).unwrap();
            if round % 2 == 0 {
                world
                    .command(machine, |node, now| node.membership_mut().leave(false, now))
                    .unwrap()
                    .unwrap();
                world.stop(machine);
            }
            world.kill(machine);
        }
    });
    let busy = sent(&world) - start - quiet;
    let join = (churn - idle) / 30;
    let idle = idle / 400 / 20;
    println!(
        "bystanders send {quiet} B, and {busy} B during churn; a visit costs {join} B, a session \
         {idle} B/s"
    );
    assert_eq!(known(&world), before);
    assert!(busy < quiet + quiet / 4 && join <= COSTS.join && idle <= COSTS.idle);
    assert_eq!(world.view(FOUNDER).unwrap().peers.len(), 11);
}

#[test]
fn unlisted_members_stay_connected_while_listed_ones_come_and_go() {
    let (mut world, link) = garden(RANGE);
    world
        .publish(FOUNDER, service("chess", Sharing::Members))
        .unwrap()
        .unwrap();
    let list = |world: &mut World| {
        let machine = join(world, &link).unwrap();
        world
            .publish(machine, service("chess", Sharing::Owner))
            .unwrap()
            .unwrap();
        machine
    };
    let listed: Vec<usize> = (0..22).map(|_| list(&mut world)).collect();
    let unlisted: Vec<usize> = (0..3).map(|_| join(&mut world, &link).unwrap()).collect();
    world.run_for(100 * SECOND).unwrap();
    let received = |world: &World| {
        unlisted
            .iter()
            .map(|it| world.machines()[*it].received)
            .sum::<u64>()
    };
    let before = received(&world);
    for machine in &listed[..6] {
        world.kill(*machine);
        list(&mut world);
        world.run_for(10 * SECOND).unwrap();
    }
    world.run_for(90 * SECOND).unwrap();
    let listing = (received(&world) - before) / 3 / 6;
    println!(
        "replacing a listed member costs an unlisted one {listing} B; a newcomer receives {} B",
        before / 3
    );
    world
        .publish(FOUNDER, service("forum", Sharing::Owner))
        .unwrap()
        .unwrap();
    world.run_for(5 * SECOND).unwrap();
    for member in unlisted {
        assert_eq!(
            [
                instances(&world, member, "forum"),
                instances(&world, member, "chess")
            ],
            [1, 29]
        );
        let peers = world.view(member).unwrap().peers;
        assert_eq!(
            peers
                .iter()
                .filter(|peer| peer.state == PeerState::Connected)
                .count(),
            2
        );
    }
    assert!(listing <= COSTS.listing && before / 3 <= 2 * COSTS.join + 23 * COSTS.listing);
}
