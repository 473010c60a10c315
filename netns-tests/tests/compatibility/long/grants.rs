//! Add-ons of both versions under a policy that denies everything except their grants. The old
//! version opens the ports of their links between all nodes, and knows no reservations.

use hub_netns_tests::Hub;
use netns_tests::{DEADLINE, Lab, Machine, Up, await_output, hopmesh, wait_until, words};
use nsm_netns_tests::Nsm;

use super::{Old, add_on, connect_wire, send_message, upgrade};
use crate::{await_denied, await_name};

/// The ports of the links between hubs, and between managers of wires.
const LINK_PORTS: [u16; 2] = [7883, 7884];
/// The beginning of the names of an agent's reservations.
const RESERVATIONS: &str = "replicas/reserve/work/";
/// Creates the service `front`, which selects the workload `bank`, with the kubeconfig `$0`.
const CREATE_SERVICE: &str = r#"curl --noproxy '*' --fail-with-body --json '{
    "apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"},
    "spec": {"selector": {"app": "bank"}, "ports": [{"port": 80}]}
}' "$(echo "$0" | grep -o 'http:.*')/api/v1/namespaces/default/services""#;

#[test]
fn topics_and_wires_cross_versions_where_grants_meet() {
    let [(old, _), (new, _), (apart, apart_up)] = network([
        ("old", "publish:down/# subscribe:up/# offer:down wire:up"),
        ("new", "publish:up/# subscribe:down/# offer:up wire:down"),
        ("apart", "topic:other wire:other"),
    ]);

    // Old hubs keep running while their nodes are upgraded.
    let hubs = Hub::linked([&old, &new, &apart]);
    upgrade(&new);
    upgrade(&apart);
    send_message(&old, &new, "down/early");
    send_message(&new, &old, "up/early");
    drop(hubs);

    let [old_hub, new_hub, _] = &[&old, &new, &apart].map(Hub::start);
    let _managers = [&old, &new, &apart].map(Nsm::start);
    for (from, to, name) in [(&old, &new, "down"), (&new, &old, "up")] {
        send_message(from, to, name);
        connect_wire(from, to, name);
    }

    // An old hub cannot know that it needs no link.
    for port in LINK_PORTS {
        await_denied(&old, apart_up.v4.into(), port);
    }
    wait_until("the old hub misses a link", DEADLINE, || {
        let problems = old_hub.status()["problems"].to_string();
        problems.find("no link to apart")
    });
    let problems = new_hub.status()["problems"].to_string();
    assert!(!problems.contains("no link"), "{problems}");
}

#[test]
fn names_keep_their_hosts_while_a_deployer_is_upgraded() {
    let [(old, old_up), (deployer, _), (host, host_up)] = network([
        ("old", "deploy:bank host:site"),
        ("deployer", "deploy:front deploy:site"),
        ("host", "host:bank"),
    ]);
    let _old_agent = add_on(&old, "work agent");
    let mut agent = add_on(&deployer, "work agent");
    await_output(&old, "work run bank -- /bin/true", "copies");
    let reply = deployer.json(&["work", "kubeconfig"]);
    let kubeconfig = reply["kubeconfig"].as_str().unwrap();
    let _ = deployer.run(&["sh", "-c", CREATE_SERVICE, kubeconfig]).ok();
    upgrade(&host);

    let check_names = || {
        await_refusal(&host, "site");
        await_output(&host, &publish("front"), "");
        await_output(&old, &publish("site"), "");
        for (machine, up) in [(&old, &old_up), (&host, &host_up)] {
            await_name(machine, up.v4.into(), "front", host_up.v4.into());
            await_name(machine, up.v4.into(), "site", old_up.v4.into());
        }
    };

    // The old node signs the reservations of a new agent as ordinary records.
    deployer.install(&[], &hopmesh());
    agent.restart();
    await_output(&deployer, "work run site -- /bin/true", "copies");
    await_output(&old, "work list", "site");
    await_reservations(&old, 2);
    await_reservations(&host, 2);
    check_names();
    let log = agent.process.stderr();
    assert!(!log.contains("cannot publish a record"), "{log}");

    // The upgraded node withdraws those. An old node passes that on, but not their successors.
    host.stop();
    upgrade(&deployer);
    await_reservations(&old, 0);
    deployer.stop();
    host.run_node(&["up"]);
    await_reservations(&host, 0);
    check_names();

    deployer.run_node(&["up"]);
    await_reservations(&host, 2);
    check_names();

    await_output(&deployer, "work stop site", "copies");
    let _ = old.hopmesh(&["unpublish", "site"]).ok();
    await_output(&host, &publish("site"), "");
    await_name(&old, old_up.v4.into(), "site", host_up.v4.into());
}

/// Creates an old network of machines with these names and grants. The first is the founder.
fn network<const N: usize>(members: [(&str, &str); N]) -> [(Machine, Up); N] {
    let lab = Lab::new();
    let machines = members.map(|(name, _)| Old.machine(&lab, name));
    let founder = &machines[0];
    let mut ups = vec![founder.up()];
    for member in &machines[1..] {
        ups.push(member.join(&founder.invite(&[])));
    }

    let mut policy = "default = 'deny'\n".to_owned();
    for (name, grants) in members {
        let grants = words(grants);
        policy += &format!("[[allow]]\nfrom = 'node:{name}'\nto = {grants:?}\n");
    }
    let command = founder.launch(&[], &words("policy set --yes -"), Some(policy.as_bytes()));
    let _ = command.done(DEADLINE).ok();
    for machine in &machines {
        await_output(machine, "policy show", "node:old");
    }

    let mut ups = ups.into_iter();
    machines.map(|machine| (machine, ups.next().unwrap()))
}

fn publish(name: &str) -> String {
    format!("publish {name} --port 80 --health none --allow-publisher any")
}

/// Waits until a node refuses a name because it is reserved for other hosts.
fn await_refusal(machine: &Machine, name: &str) {
    wait_until(&format!("{name} is reserved"), DEADLINE, || {
        let reply = machine.hopmesh(&words(&publish(name)));
        let _withdrawn = machine.hopmesh(&["unpublish", name]);
        reply.stderr.find("may not host")
    });
}

fn await_reservations(machine: &Machine, count: usize) {
    let what = format!("{} has {count} reservations", machine.name());
    wait_until(&what, DEADLINE, || {
        let records = machine.hopmesh(&["record", "list", "replicas"]).ok();
        (records.matches(RESERVATIONS).count() == count).then_some(())
    });
}
