//! More services than each machine may hold. Every machine must still find every service.

use super::SECOND;
use node::{HealthCheck, NameStatus, PublishedService, Sharing, Zone};
use sample::sample;
use sim::{World, any_member};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use wire::Name;
use wire::service::Protocol;

/// More than the number of sessions that a machine keeps.
const MACHINES: usize = 30;
/// Number of services that each machine publishes, each with a unique name.
const EACH: usize = 8;
/// Maximum number of service records and claims that a machine holds, of 480 in total.
const MAX: usize = 200;
/// Number of names that a machine looks up at the same time.
const AT_ONCE: usize = 40;

fn name(machine: usize, n: usize) -> Name {
    format!("service-{machine}-{n}")
        .parse()
        .expect("the name is a valid label")
}

fn service(name: Name) -> PublishedService {
    PublishedService {
        name,
        version: None,
        protocol: Protocol::Tcp,
        port: 80,
        labels: [].into(),
        ttl_s: 60,
        sharing: Sharing::Owner,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

/// A network of machines that all publish services.
fn crowded(seed: u64) -> World {
    let mut world = World::new(seed);
    for number in 0..MACHINES {
        let address = SocketAddr::from(([198, 18, 0, number as u8 + 1], 7000));
        let machine = world.add_machine(format!("m{number}").parse().unwrap(), vec![address]);
        world.machine_mut(machine).full_replication_max = MAX;
        if number == 0 {
            world.found(machine, "10.77.0.0/16");
            continue;
        }
        let invite = world.invite(0, &any_member()).unwrap();
        world.join(machine, &invite);
        assert!(
            world
                .run_until(10 * SECOND, |world| world.is_up(machine))
                .unwrap()
        );
    }
    world.run_for(60 * SECOND).unwrap();
    for n in 0..EACH {
        for machine in 0..MACHINES {
            world
                .publish(machine, service(name(machine, n)))
                .unwrap()
                .unwrap();
        }
        world.run_for(3 * SECOND).unwrap();
    }
    world.run_for(60 * SECOND).unwrap();
    world
}

fn names_of(machines: impl Iterator<Item = usize>) -> Vec<Name> {
    machines
        .flat_map(|machine| (0..EACH).map(move |n| name(machine, n)))
        .collect()
}

/// Looks up names on a machine and returns the answers.
fn ask(world: &mut World, machine: usize, names: &[Name]) -> BTreeMap<Name, Arc<Zone>> {
    let mut told = BTreeMap::new();
    for some in names.chunks(AT_ONCE) {
        assert!(some.iter().all(|name| world.find(machine, name)));
        let is_answered = |world: &World| {
            some.iter()
                .all(|n| world.machines()[machine].found.contains_key(n))
        };
        assert!(
            world.run_until(5 * SECOND / 2, is_answered).unwrap(),
            "an answer comes within two seconds"
        );
        for name in some {
            let zone = world.machines()[machine].found[name].clone();
            told.insert(
                name.clone(),
                zone.unwrap_or_else(|| panic!("nobody answers {machine} about {name}")),
            );
        }
    }
    told
}

/// Whether a name has exactly one instance, on the machine `of`, which also owns the name.
fn is_found(world: &World, told: &BTreeMap<Name, Arc<Zone>>, name: &Name, of: usize) -> bool {
    let id = world.machines()[of].id();
    told[name].services.get(name).is_some_and(|service| {
        service.owner == id
            && service
                .instances
                .iter()
                .map(|instance| instance.node)
                .eq([id])
    })
}

fn check_held(world: &World) {
    let up = (0..MACHINES).filter_map(|machine| world.held(machine));
    let held: Vec<_> = up
        .map(|held| (held.shards, held.sharded, held.records))
        .collect();
    println!("parts, services and claims of the part, all records: {held:?}");
    assert!(
        held.iter()
            .all(|(shards, sharded, _)| *shards >= 2 && *sharded <= MAX)
    );
}

#[test]
fn machines_find_every_name_though_nobody_holds_all() {
    let mut world = crowded(11);
    check_held(&world);
    let names = names_of(0..MACHINES);
    for machine in sample(0..MACHINES) {
        let told = ask(&mut world, machine, &names);
        for of in 0..MACHINES {
            assert!(
                (0..EACH).all(|n| is_found(&world, &told, &name(of, n), of)),
                "{machine} of {of}"
            );
        }
        let nobodys: Name = "nobodys".parse().unwrap();
        let told = ask(&mut world, machine, std::slice::from_ref(&nobodys));
        assert!(told[&nobodys].services.is_empty());
    }
    check_held(&world);
}

/// Networks in trouble. Each takes a core for almost a minute.
mod long {
    use super::*;

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn names_of_surviving_nodes_are_found_after_a_third_fail() {
        let mut world = crowded(12);
        let is_dead = |machine: &usize| machine % 3 == 1;
        (0..MACHINES)
            .filter(is_dead)
            .for_each(|machine| world.kill(machine));
        let living: Vec<usize> = (0..MACHINES).filter(|machine| !is_dead(machine)).collect();
        world.run_for(20 * SECOND).unwrap();
        let names = names_of(living.iter().copied());
        for machine in &living {
            let told = ask(&mut world, *machine, &names);
            for of in &living {
                assert!(
                    (0..EACH).all(|n| is_found(&world, &told, &name(*of, n), *of)),
                    "{machine} of {of}"
                );
            }
        }
        // Their instances have expired by now. Their names remain reserved for an hour.
        world.run_for(60 * SECOND).unwrap();
        let told = ask(&mut world, 0, &names_of((0..MACHINES).filter(is_dead)));
        assert!(
            told.iter()
                .all(|(name, zone)| zone.services[name].instances.is_empty())
        );
        check_held(&world);
    }

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn conflicting_claims_converge_after_a_partition() {
        let mut world = crowded(13);
        for round in 0..3 {
            let contested: Name = format!("contested-{round}").parse().unwrap();
            world.network.groups = (0..MACHINES)
                .map(|machine| usize::from(machine % 2 == 1))
                .collect();
            world.run_for(20 * SECOND).unwrap();
            let a = round * 2;
            let b = MACHINES - 1 - round * 2;
            world
                .publish(a, service(contested.clone()))
                .unwrap()
                .unwrap();
            world
                .publish(b, service(contested.clone()))
                .unwrap()
                .unwrap();
            world.run_for(20 * SECOND).unwrap();
            for machine in [a, b] {
                assert_eq!(
                    world.name_status(machine, &contested),
                    Some(NameStatus::Held),
                    "{round} {machine}"
                );
            }
            world.network.heal();
            let name_statuses =
                |world: &World| [a, b].map(|machine| world.name_status(machine, &contested));
            let is_settled = |world: &World| name_statuses(world) != [Some(NameStatus::Held); 2];
            let healed = world.at();
            assert!(world.run_until(10 * SECOND, is_settled).unwrap());
            println!("settled after {:?}", world.at() - healed);
            world.run_for(2 * SECOND).unwrap();
            let name_statuses = name_statuses(&world);
            let id = |machine: usize| world.machines()[machine].id();
            let owner = match name_statuses {
                [Some(NameStatus::Held), Some(NameStatus::Taken(owner))] if owner == id(a) => owner,
                [Some(NameStatus::Taken(owner)), Some(NameStatus::Held)] if owner == id(b) => owner,
                _ => panic!("{round}: {name_statuses:?}"),
            };
            for machine in 0..MACHINES {
                let told = ask(&mut world, machine, std::slice::from_ref(&contested));
                assert_eq!(
                    told[&contested].services[&contested].owner, owner,
                    "{round} {machine}"
                );
            }
        }
    }

    #[test]
    #[ignore = "slow: `cargo xtask test long-sim` runs it"]
    fn after_a_power_cut_everything_is_found_again() {
        let mut world = crowded(14);
        (0..MACHINES).for_each(|machine| world.stop(machine));
        world.run_for(SECOND).unwrap();
        (0..MACHINES).for_each(|machine| world.start(machine));
        world.run_for(Duration::from_secs(90)).unwrap();
        check_held(&world);
        let names = names_of(0..MACHINES);
        for machine in (0..MACHINES).step_by(5) {
            let told = ask(&mut world, machine, &names);
            for of in 0..MACHINES {
                assert!(
                    (0..EACH).all(|n| is_found(&world, &told, &name(of, n), of)),
                    "{machine} of {of}"
                );
            }
        }
    }
}
