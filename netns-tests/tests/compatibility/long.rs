//! Networks in which the real binaries of the oldest supported version run next to those under
//! test.

mod apt;
mod inherited;
mod upgrade;

use std::time::{Duration, Instant};

use hub_netns_tests::Hub;
use netns_tests::{
    AddOn, DEADLINE, Echo, Internet, Lab, Machine, NatKind, Up, await_output, hopmesh,
    oldest_hopmesh, wait_until, words,
};
use nsm_netns_tests::Nsm;
use share_netns_tests::https::{Browser, DOMAIN, Member, address};
use share_netns_tests::open_without_dht;
use share_netns_tests::{Share, Visitor};

use crate::{await_denied, await_name, await_open};

/// Longer than an idle node waits between two probes, which carry its digest.
const QUIET: Duration = Duration::from_secs(30);
/// A node serves both ports, and the policy allows one of them.
const PORTS: [u16; 2] = [8001, 8002];

#[derive(Clone, Copy)]
enum Version {
    Old,
    New,
}

use Version::{New, Old};

impl Version {
    fn machine(self, lab: &Lab, name: &str) -> Machine {
        self.install(lab.machine(name))
    }

    fn install(self, machine: Machine) -> Machine {
        if let Old = self {
            machine.install(&[], &oldest_hopmesh());
        }
        machine
    }
}

/// Restarts a node with the programs under test.
fn upgrade(machine: &Machine) -> Up {
    machine.stop();
    machine.install(&[], &hopmesh());
    machine.run_node(&["up"])
}

/// Waits until the digests of these nodes agree: they hold equally many records, and have not
/// compared any for longer than the interval of their probes.
fn await_agreement(machines: &[&Machine]) {
    let observe = |machine: &&Machine| {
        let metrics = machine.json(&["metrics"]);
        let metrics = metrics["text"].as_str().unwrap();
        let is_comparison = |line: &&str| {
            let kinds = ["have", "want", "digests"].map(|kind| format!("kind=\"{kind}\""));
            line.starts_with("hopmesh_control_datagrams_total")
                && kinds.iter().any(|it| line.contains(it))
        };
        let records = metrics
            .lines()
            .find(|it| it.starts_with("hopmesh_registry_records "));
        let comparisons: String = metrics.lines().filter(is_comparison).collect();
        (records.unwrap().to_owned(), comparisons)
    };

    let mut unchanged = (vec![], Instant::now());
    wait_until("the digests agree", 5 * QUIET, || {
        let seen: Vec<_> = machines.iter().map(observe).collect();
        if seen != unchanged.0 {
            println!("{seen:?}");
            unchanged = (seen, Instant::now());
        }
        let (seen, since) = &unchanged;
        let has_same_count = seen.iter().all(|(records, _)| *records == seen[0].0);
        (has_same_count && since.elapsed() > QUIET).then_some(())
    });
}

/// Creates an old network of a founder and a member, and upgrades the machines that are to be new.
fn network(machines: [(Version, Machine); 2]) -> [Machine; 2] {
    let machines = machines.map(|(version, machine)| (version, Old.install(machine)));
    let [(_, founder), (_, member)] = &machines;
    founder.up();
    member.join(&founder.invite(&[]));

    machines.map(|(version, machine)| {
        if let New = version {
            upgrade(&machine);
        }
        machine
    })
}

#[test]
fn a_new_program_joins_an_old_founder() {
    let lab = Lab::new();
    let [founder, member] = ["founder", "member"].map(|name| Old.machine(&lab, name));
    let newcomer = New.machine(&lab, "newcomer");
    let earlier = [founder.up(), member.join(&founder.invite(&[]))];

    let joined = newcomer.join(&founder.invite(&[]));

    for up in earlier {
        newcomer.await_ping(up.v4.into(), DEADLINE);
        await_name(&newcomer, joined.v4.into(), &up.name, up.v4.into());
    }
}

#[test]
fn an_old_program_joins_a_new_founder_and_through_an_old_member() {
    let lab = Lab::new();
    let founder = New.machine(&lab, "founder");
    let [member, late] = ["member", "late"].map(|name| Old.machine(&lab, name));
    founder.up();
    let up = member.join(&founder.invite(&[]));
    let invite = founder.invite(&[]);
    await_agreement(&[&founder, &member]);

    founder.stop();
    late.join(&invite);
    late.await_ping(up.v4.into(), DEADLINE);
}

#[test]
fn an_open_network_is_upgraded_in_either_order() {
    for order in [[0, 1], [1, 0]] {
        let lab = Lab::new();
        let machines = ["founder", "stranger"].map(|name| Old.machine(&lab, name));
        let [founder, stranger] = &machines;
        let up = founder.run_node(&words("up --open --machine-name founder"));
        let link = up.invite.as_ref().unwrap();
        let _servers = PORTS.map(|port| Echo::start(founder, port));
        founder.json(&["publish", "chess", "--port", &PORTS[0].to_string()]);

        let check = |machine: &Machine, own: &Up| {
            await_name(machine, own.v4.into(), "chess", up.v4.into());
            await_open(machine, up.v4.into(), PORTS[0]);
            await_denied(machine, up.v4.into(), PORTS[1]);
        };
        let joined = stranger.join(link);
        check(stranger, &joined);

        for index in order {
            upgrade(&machines[index]);
            check(stranger, &joined);

            let newcomer = New.machine(&lab, &format!("newcomer{index}"));
            check(&newcomer, &newcomer.join(link));
        }
    }
}

#[test]
fn the_add_ons_of_both_versions_work_together() {
    let lab = Lab::new();
    let [old, new] = ["old", "new"].map(|name| Old.machine(&lab, name));
    old.up();
    new.join(&old.invite(&["--role", "admin"]));
    upgrade(&new);

    let _hubs = Hub::linked([&old, &new]);
    let _managers = [&old, &new].map(Nsm::start);
    let _agents = [&old, &new].map(|machine| add_on(machine, "work agent"));
    for (from, to) in [(&old, &new), (&new, &old)] {
        let name = format!("from-{}", from.name());
        send_message(from, to, &name);

        let session = format!("mosquitto_sub -c -i logger -q 2 -t log/{name}");
        let _ = to.run(&words(&format!("{session} -E"))).ok();
        let publish = format!(
            "mosquitto_pub -q 2 -t log/{name} -m stored --will-topic gone --will-payload x"
        );
        let _ = from.run(&words(&publish)).ok();
        assert_eq!(to.run(&words(&format!("{session} -C 1"))).ok(), "stored\n");

        from.json(&["work", "run", &name, "--", "/bin/true"]);
        await_output(to, "work list", &name);

        connect_wire(from, to, &name);

        let (agent, _echo) = (Share::start(from, &[], &[]), Echo::start(from, 8000));
        Visitor::adopt(
            to,
            open_without_dht(to, &agent.create(&["echo", "--port", "8000"])),
        )
        .must_echo();
    }
}

#[test]
fn visitors_owners_and_gateways_of_both_versions_work_together() {
    let mixes = [
        [Old, New, New],
        [New, Old, New],
        [New, New, Old],
        [New, Old, Old],
        [Old, New, Old],
        [Old, Old, New],
    ];
    for [visitor, owner, gateway] in mixes {
        let internet = Internet::new();
        let [home, easy, hard] = [
            NatKind::LinuxOpenInput,
            NatKind::LinuxOpenInput,
            NatKind::SymRandom,
        ]
        .map(|kind| internet.home(kind));
        let [gateway, owner] = network([
            (gateway, internet.public("gateway")),
            (owner, home.machine("owner")),
        ]);
        let _running = (Share::start(&gateway, &[], &[]), Echo::start(&owner, 8000));
        await_output(&owner, "record get share/gateway", "gateway");
        let agent = Share::start(&owner, &[], &[]);
        let link = agent.create(&["echo", "--port", "8000"]);
        let friends =
            [easy.machine("easy"), hard.machine("hard")].map(|machine| visitor.install(machine));
        let visitors = friends
            .each_ref()
            .map(|friend| Visitor::adopt(friend, open_without_dht(friend, &link)));
        visitors[0].await_output("direct");
        visitors
            .iter()
            .for_each(|visitor| drop(visitor.must_echo()));
    }
}

#[test]
fn links_for_browsers_work_between_both_versions() {
    for [owner, gateway] in [[Old, New], [New, Old]] {
        let internet = Internet::new();
        let [gateway, owner] = network([
            (gateway, internet.public("gateway")),
            (owner, internet.public("owner")),
        ]);
        let [sharing, serving] = [&owner, &gateway].map(Member::start);
        let _running = (
            sharing.dns(address(&gateway)),
            sharing.serve("8080"),
            serving.install(DOMAIN, 0).ok(),
        );
        sharing.trust(&gateway);
        let url = sharing.url(&format!("web --port 8080 --https {DOMAIN}"));
        Browser {
            machine: &owner,
            gateway: &gateway,
            jar: "ana",
        }
        .clicks(&url, "port 8080");
    }
}

/// Publishes a retained message on one machine, and receives it on another.
fn send_message(from: &Machine, to: &Machine, topic: &str) {
    let publish = ["topic", "publish", "--retain", topic, "hello"];
    let _ = from.hopmesh(&publish).ok();
    await_output(to, &format!("topic subscribe --count 1 {topic}"), "hello");
}

/// Offers a network service on one machine, and pings it through a wire from another.
fn connect_wire(provider: &Machine, user: &Machine, service: &str) {
    let [server, client] =
        ["s", "c"].map(|role| provider.container(&format!("{role}{}", provider.name())));
    let inside =
        |container: &Machine| format!("{service} --foreground --netns {}", container.namespace());
    let offer = format!("wire offer {} --addresses 10.9.0.0/24", inside(&server));
    let _offer = add_on(provider, &offer);
    await_output(user, "nsm status", service);

    let _wire = add_on(user, &format!("wire connect {}", inside(&client)));
    client.await_ping([10, 9, 0, 1].into(), DEADLINE);
}

fn add_on<'m>(machine: &'m Machine, line: &str) -> AddOn<'m> {
    AddOn::start(machine, &[], &words(line))
}
