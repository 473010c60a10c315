//! Users in a network that is too large for sessions between all machines.

use std::time::Instant;

use node::{CommandError, UserCommands};
use sim::{Family, World};
use wire::Name;
use wire::user::UserRequest;

use super::company::idle;
use super::{SECOND, reaches};

const FOUNDER: usize = 0;
/// Ana's machines: two anchors on which others depend, and two behind NATs.
const OF_ANA: [usize; 4] = [1, 2, 9, 31];

fn ana() -> Name {
    "ana".parse().unwrap()
}

fn administer<T>(
    world: &mut World,
    command: impl FnOnce(&mut UserCommands<'_>, Instant) -> Result<T, CommandError>,
) {
    let result = world.command(FOUNDER, |node, now| command(&mut node.users_mut(), now));
    result.unwrap().unwrap();
    world.run_for(5 * SECOND).unwrap();
}

fn company() -> World {
    let mut world = idle();
    let files = [("access.toml".to_owned(), "default = 'allow'".to_owned())].into();
    let set = world.command(FOUNDER, |node, now| {
        let parents = node.access().policy().history.heads();
        node.access_mut().set_policy(&files, parents, now)
    });
    set.unwrap().unwrap();

    administer(&mut world, |users, now| {
        users.add(&ana(), vec![], None, now)
    });
    for machine in OF_ANA {
        let id = world.machines()[machine].id().to_string();
        administer(&mut world, |users, now| users.assign(&id, Some(ana()), now));
    }
    world
}

/// Whether a packet arrives, with a few tries for the first handshake.
fn soon_reaches(world: &mut World, from: usize, to: usize) -> bool {
    (0..5).any(|_| reaches(world, from, to, Family::V4))
}

#[test]
fn a_suspension_cuts_off_exactly_one_user_and_the_resumption_reaches_her_machines() {
    let mut world = company();
    let all = 0..world.machines().len();
    let others: Vec<usize> = all.filter(|it| !OF_ANA.contains(it)).collect();

    administer(&mut world, |users, now| users.suspend(&ana(), now));
    for (at, other) in others.iter().enumerate() {
        let hers = OF_ANA[at % OF_ANA.len()];
        assert!(!reaches(&mut world, hers, *other, Family::V4));
        assert!(!reaches(&mut world, *other, hers, Family::V6));
    }
    for (from, to) in others.iter().zip(others.iter().rev()) {
        assert!(soon_reaches(&mut world, *from, *to), "{from} to {to}");
    }

    world.run_for(1800 * SECOND).unwrap();
    administer(&mut world, |users, now| users.resume(&ana(), now));
    world.run_for(60 * SECOND).unwrap();
    for (at, other) in others.iter().enumerate() {
        let hers = OF_ANA[at % OF_ANA.len()];
        assert!(soon_reaches(&mut world, hers, *other), "{hers} to {other}");
        assert!(soon_reaches(&mut world, *other, hers), "{other} to {hers}");
    }
}

#[test]
fn a_machine_behind_a_nat_finds_an_admin_for_its_request() {
    let mut world = company();
    world.run_for(600 * SECOND).unwrap();

    let request = UserRequest::Revoke(world.machines()[9].id());
    let asked = world.command(31, |node, now| node.users_mut().ask(request, now));
    asked.unwrap().unwrap();
    world.run_for(10 * SECOND).unwrap();

    assert!(world.view(9).unwrap().is_revoked);
}
