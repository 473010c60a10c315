//! Visitors get a direct path wherever members need port prediction or guessing for one
//! (`paths/matrix.rs`).
//!
//! One pair runs for each strategy and role. `HOPMESH_MATRIX=full` runs all of them.

use netns_tests::NatKind::{
    self, Firewall, LinuxOpenInput, PortRestricted, SymBlock512, SymRandom, SymSeq,
};
use netns_tests::{DEADLINE, Echo, Internet, Ipv6, LinkConditions, Plan, wait_until};
use share_netns_tests::{Share, Visitor};

use super::paths::join;

/// The NAT of an owner, and those of its visitors.
type Row = (NatKind, &'static [NatKind]);

const SOME: [Row; 4] = [
    (LinuxOpenInput, &[SymRandom, SymSeq]),
    (SymRandom, &[PortRestricted]),
    (SymSeq, &[LinuxOpenInput, SymSeq]),
    (SymBlock512, &[SymBlock512]),
];
const ALL: [Row; 6] = [
    (Firewall, &[SymSeq, SymRandom, SymBlock512]),
    (PortRestricted, &[SymSeq, SymRandom, SymBlock512]),
    (LinuxOpenInput, &[SymSeq, SymRandom, SymBlock512]),
    (SymSeq, &[Firewall, PortRestricted, LinuxOpenInput, SymSeq]),
    (SymRandom, &[Firewall, PortRestricted, LinuxOpenInput]),
    (
        SymBlock512,
        &[Firewall, PortRestricted, LinuxOpenInput, SymBlock512],
    ),
];
/// Guessing fails in two of a hundred tries. Each one needs new routers: if a guess hits a port
/// from which the visitor has sent, a Linux router with an open input chain maps the owner to
/// another port until its mappings expire.
const TRIES: usize = 3;

fn plan(kind: NatKind) -> Plan {
    Plan::new(kind).wire(LinkConditions::delay_ms(10))
}

#[test]
fn visitors_behind_hard_nats_connect_directly_where_members_do() {
    let is_full = std::env::var("HOPMESH_MATRIX").is_ok_and(|wish| wish == "full");
    for row in still_relayed(if is_full { &ALL } else { &SOME }) {
        assert!(
            (1..TRIES).any(|_| still_relayed(&[row]).is_empty()),
            "{row:?} must get direct paths"
        );
    }
}

/// Runs the rows in a new lab, and checks the direct paths. For each visitor without one, returns
/// its row up to that visitor.
fn still_relayed(rows: &[Row]) -> Vec<Row> {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let gateway = Share::start(&anchor, &[], &[]);
    let place = |kind, name: String| {
        let home = internet.home(plan(kind));
        (home.machine(&name.replace('_', "-")), home)
    };
    let owners: Vec<_> = rows
        .iter()
        .map(|(kind, _)| place(*kind, kind.name().into()))
        .collect();
    let friends_of = |(owner, kinds): &Row| {
        Vec::from_iter(
            kinds
                .iter()
                .map(|kind| place(*kind, format!("{}-to-{}", kind.name(), owner.name()))),
        )
    };
    let friends: Vec<_> = rows.iter().map(friends_of).collect();
    let agents: Vec<_> = owners
        .iter()
        .map(|(owner, _)| join(owner, &anchor))
        .collect();
    let links: Vec<_> = agents
        .iter()
        .map(|(_, agent)| agent.create(&["web", "--port", "8000"]))
        .collect();

    // An owner negotiates with one visitor at a time, but different owners work in parallel.
    let mut visitors = vec![];
    let mut relayed = vec![];
    for turn in 0..friends.iter().map(Vec::len).max().unwrap_or(0) {
        let pairs = || {
            friends
                .iter()
                .enumerate()
                .filter_map(|(row, it)| Some((row, &it.get(turn)?.0)))
        };
        let launched: Vec<_> = pairs()
            .map(|(row, friend)| Visitor::launch(friend, &links[row], &[]))
            .collect();
        for ((row, friend), process) in pairs().zip(launched) {
            let visitor = Visitor::adopt(friend, process);
            if visitor
                .process
                .wait_stdout(DEADLINE, |text| text.find("direct"))
                .is_some()
            {
                visitors.push((row, visitor));
            } else {
                eprintln!("{} is still relayed", friend.name());
                let (owner, kinds) = rows[row];
                relayed.push((owner, &kinds[..=turn]));
            }
        }
    }
    let streams: Vec<_> = visitors
        .iter()
        .map(|(_, visitor)| visitor.must_echo())
        .collect();
    drop(gateway);
    streams
        .iter()
        .for_each(|stream| Echo::check(stream, &[7; 100_000]));
    for (row, ((_, agent), (owner, _))) in agents.iter().zip(&owners).enumerate() {
        let expected = visitors.iter().filter(|(at, _)| *at == row).count();
        wait_until(
            &format!("the log of {} shows direct visitors", owner.name()),
            DEADLINE,
            || {
                let visits = agent.list()[0]["visits"].take();
                let direct = visits
                    .as_array()?
                    .iter()
                    .filter(|visit| visit["way"] == "direct");
                (direct.count() >= expected).then_some(())
            },
        );
    }
    relayed
}

#[test]
fn two_symmetric_nats_are_bypassed_over_ipv6() {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let homes = [(); 2].map(|()| internet.home(plan(SymRandom).ipv6(Ipv6::Firewall)));
    let owner = homes[0].machine("owner");
    let friend = homes[1].machine("friend");
    let _gateway = Share::start(&anchor, &[], &[]);
    let (_echo, agent) = join(&owner, &anchor);
    owner.await_stable_addresses();
    friend.await_stable_addresses();
    let visitor = Visitor::open(&friend, &agent.create(&["web", "--port", "8000"]), &[]);
    visitor.await_output("direct");
    visitor.must_echo();
}

/// The connection moves to the new address without a new admission.
#[test]
fn a_visitor_negotiates_again_after_a_change_of_its_address() {
    let internet = Internet::new();
    let [anchor] = internet.anchors(["anchor"]);
    let homes = [LinuxOpenInput, SymSeq].map(|kind| internet.home(plan(kind)));
    let owner = homes[0].machine("owner");
    let friend = homes[1].machine("friend");
    let _gateway = Share::start(&anchor, &[], &[]);
    let (_echo, agent) = join(&owner, &anchor);
    let link = agent.create(&["web", "--port", "8000"]);
    let visitor = Visitor::open(&friend, &link, &[]);
    visitor.await_output("direct");
    let stream = visitor.must_echo();
    homes[1].renumber();
    Echo::check(&stream, b"still there");
    let is_direct_again = |text: &str| (text.matches("direct").count() >= 2).then_some(());
    assert!(
        visitor
            .process
            .wait_stdout(2 * DEADLINE, is_direct_again)
            .is_some(),
        "{}",
        visitor.process.stdout()
    );
}
