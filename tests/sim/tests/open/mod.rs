//! Open networks: real Nodes at a small scale, and a model at a large one.

mod admission;
mod large;
mod members;
mod whole;

use node::{Exposure, HealthCheck, InviteRequest, JoinError, Node, PublishedService, Sharing};
use sim::{Family, World, any_member};
use std::net::SocketAddr;
use std::time::Duration;
use wire::Invite;
use wire::enrolment::EnrolmentRefusal;
use wire::invite::InviteRole;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
const FOUNDER: usize = 0;
const RANGE: &str = "10.160.0.0/12";

/// An open network and its link.
fn garden(range: &str) -> (World, Invite) {
    let mut world = World::new(7);
    let founder = add(&mut world);
    world.found_open(founder, range);
    let link = link_of(&mut world, founder);
    (world, link)
}

fn link_of(world: &mut World, machine: usize) -> Invite {
    world
        .command(machine, |node, now| node.membership_mut().link(now))
        .unwrap()
        .unwrap()
        .to_string()
        .parse()
        .unwrap()
}

/// Adds a machine in a /16 of its own. All ask for the same name.
fn add(world: &mut World) -> usize {
    add_at(world, [11, world.machines().len() as u8, 0, 1])
}

fn add_at(world: &mut World, ip: [u8; 4]) -> usize {
    world.add_machine("pc".parse().unwrap(), vec![SocketAddr::from((ip, 7000))])
}

fn enter(world: &mut World, machine: usize, link: &Invite) -> Result<usize, EnrolmentRefusal> {
    world.join(machine, link);
    assert!(
        world
            .run_until(30 * SECOND, |world| world.machines()[machine]
                .joined
                .is_some())
            .unwrap()
    );
    world.run_for(3 * SECOND).unwrap();
    match world.machines()[machine].joined.unwrap() {
        Ok(_) => Ok(machine),
        Err(JoinError::Refused(refusal)) => Err(refusal),
        Err(error) => panic!("{error}"),
    }
}

fn join(world: &mut World, link: &Invite) -> Result<usize, EnrolmentRefusal> {
    let machine = add(world);
    enter(world, machine, link)
}

fn invite(world: &mut World, role: InviteRole) -> usize {
    let invite = world
        .invite(
            FOUNDER,
            &InviteRequest {
                role,
                ..any_member()
            },
        )
        .unwrap();
    join(world, &invite).unwrap()
}

fn node(world: &World, machine: usize) -> &Node {
    world.machines()[machine].node().unwrap()
}

fn set(world: &mut World, is_open: Option<bool>, limit: Option<u32>) {
    world
        .command(FOUNDER, |node, now| {
            node.access_mut().set_admission(is_open, limit, now)
        })
        .unwrap()
        .unwrap();
    world.run_for(SECOND).unwrap();
}

/// Allows the simulator's packets, which have no ports.
fn allow_packets(world: &mut World) {
    let policy = node(world, FOUNDER).access().policy().clone();
    let mut files = (*policy.files.unwrap()).clone();
    *files.get_mut("access.toml").unwrap() +=
        "[[allow]]\nfrom = 'everyone'\nto = 'everyone proto/253'\n";
    world
        .command(FOUNDER, |node, now| {
            node.access_mut()
                .set_policy(&files, policy.history.heads(), now)
        })
        .unwrap()
        .unwrap();
    world.run_for(SECOND).unwrap();
}

/// Lets the simulator's packets pass a machine's inbound filter.
fn expose(world: &mut World, machine: usize) {
    let exposure = Exposure {
        has_published: true,
        ports: "proto/253".parse().unwrap(),
    };
    let expose = |node: &mut Node, _| {
        node.access_mut().handle_exposure(Some(exposure));
        Ok(())
    };
    world.command(machine, expose).unwrap().unwrap();
}

/// Whether the policy and the network let a packet through. The receiver's owner allows it.
fn reaches(world: &mut World, from: usize, to: usize) -> bool {
    expose(world, to);
    let number = world.send(from, to, Family::V4).unwrap();
    world.run_for(3 * SECOND).unwrap();
    world.packets().get(number).arrived.is_some()
}

fn service(name: &str, sharing: Sharing) -> PublishedService {
    PublishedService {
        name: name.parse().unwrap(),
        version: None,
        protocol: wire::service::Protocol::Tcp,
        port: 7000,
        labels: [].into(),
        ttl_s: 3600,
        sharing,
        health: HealthCheck::None,
        target: None,
        proxies_loopback: false,
        has_https_guard: false,
        sends_proxy_header: false,
        keeps_port_open: false,
        sends_identity: false,
    }
}

fn instances(world: &World, at: usize, name: &str) -> usize {
    let name: wire::Name = name.parse().unwrap();
    world
        .zone(at)
        .unwrap()
        .services
        .get(&name)
        .map_or(0, |service| service.instances.len())
}
