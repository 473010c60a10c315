//! The public directory, in a DHT of two implementations. The crate `dht` tests large hostile DHTs
//! in virtual time.

use netns_tests::{
    DEADLINE, Echo, Implementation, Internet, LinkConditions, Machine, NatKind, Plan, Process,
    captured_udp, hopmesh, wait_until,
};
use serde_json::Value;
use share_netns_tests::{Share, Visitor};

const TITLE: &str = "Chess for beginners";
const PUBLIC: [&str; 7] = [
    "web", "--port", "8000", "--public", TITLE, "--topic", "chess",
];

fn find(machine: &Machine, nodes: &[String], options: &[&str]) -> Vec<Value> {
    let found =
        machine.json(&[&["find", "chess", "--bootstrap", &nodes.join(",")], options].concat());
    found["entries"]
        .as_array()
        .expect("the field must be a list")
        .clone()
}

fn list(machine: &Machine, nodes: &[String]) -> Vec<Value> {
    find(machine, nodes, &[])
}

fn text<'a>(entry: &'a Value, field: &str) -> &'a str {
    entry[field].as_str().expect("the field must be a string")
}

/// Uses the service of an entry, and returns the warnings.
fn open(machine: &Machine, nodes: &[String], entry: &Value) -> String {
    let arguments = ["open", "--bootstrap", &nodes.join(","), text(entry, "link")];
    let visitor = Visitor::adopt(machine, machine.launch(&[], &arguments, None));
    visitor.must_echo();
    visitor.process.stderr()
}

#[test]
fn a_second_claimant_is_a_separate_entry_with_a_warning() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let nodes = dht.entries(Implementation::Ours);
    let homes = [100, 1, 1].map(|ms| {
        internet.home(Plan::new(NatKind::PortRestricted).wire(LinkConditions::delay_ms(ms)))
    });
    let far = homes[0].machine("far");
    let near = homes[1].machine("near");
    let reader = homes[2].machine("reader");
    let [(_echo, first), (_other, second)] = [&far, &near].map(|owner| {
        owner.up();
        (Echo::start(owner, 8000), Share::start(owner, &nodes, &[]))
    });
    let _link = first.create(&PUBLIC);
    let original = wait_until("the entry is listed", DEADLINE, || {
        list(&reader, &nodes).pop()
    });
    assert_eq!([&original["title"], &original["trust"]], [TITLE, "new"]);
    assert!(!open(&reader, &nodes, &original).contains("warning"));

    let _link = second.create(&PUBLIC);
    // A busy machine can delay one measurement by more than the difference.
    let both = wait_until("the nearer owner is first", 2 * DEADLINE, || {
        let both = find(&reader, &nodes, &["--probe"]);
        let latencies: Vec<_> = both
            .iter()
            .filter_map(|entry| entry["latency_ms"].as_f64())
            .collect();
        eprintln!("latencies: {latencies:?}");
        assert!(latencies.is_sorted());
        (latencies.len() == 2 && both[1]["key"] == original["key"] && latencies[1] >= 200.0)
            .then_some(both)
    });
    assert_eq!(
        [&both[0]["title"], &both[0]["trust"], &both[1]["trust"]],
        [TITLE, "changed", "known"]
    );
    assert!(
        second.list()[0]["visits"][0].is_null(),
        "a measurement must not count as a visit"
    );
    assert!(open(&reader, &nodes, &both[0]).contains("another key"));

    // Neither a visit to the claimant nor the end of the original share transfers the title.
    far.json(&["share", "remove", "web"]);
    wait_until("the entry is withdrawn", DEADLINE, || {
        (list(&reader, &nodes).len() == 1).then_some(())
    });
    let program = hopmesh().display().to_string();
    let state = reader.state_dir().display().to_string();
    let shown = reader
        .run(&[
            &program,
            "--state-dir",
            &state,
            "find",
            "chess",
            "--bootstrap",
            &nodes.join(","),
        ])
        .ok();
    eprintln!("{shown}");
    assert!(
        shown.contains(&format!("--forget {}", text(&original, "key")))
            && shown.contains("open hopshare1")
    );
    reader.json(&["find", "--forget", text(&original, "key")]);
    assert_eq!(list(&reader, &nodes)[0]["trust"], "new");
}

#[test]
fn libtorrent_alone_holds_an_entry_that_leads_to_a_network_and_to_more_nodes() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let nodes = dht.entries(Implementation::Libtorrent);
    let [owner, reader] = ["owner", "reader"].map(|name| internet.public(name));
    let founder = owner.run_node(&["up", "--open", "--machine-name", "owner"]);
    let network = owner.json(&["network", "link"]);
    let agent = Share::start(&owner, &nodes, &[]);
    let _link = agent.create(&[&PUBLIC[..], &["--join", text(&network, "link")]].concat());
    let entry = wait_until("the entry is listed", DEADLINE, || {
        list(&reader, &nodes[..1]).pop()
    });
    let selected = reader.json(&[
        "find",
        "chess",
        "--bootstrap",
        &nodes[0],
        "--join",
        text(&entry, "key"),
    ]);
    assert_eq!(
        reader.join(text(&selected, "join")).network,
        founder.network
    );

    let gone = "127.0.0.1:9";
    assert_eq!(list(&reader, &[gone.into()])[0]["trust"], "known");
    let stranded = owner.hopmesh(&["find", "chess", "--bootstrap", gone]);
    assert!(
        stranded.code == Some(1) && stranded.stderr.contains("no DHT node answers"),
        "{stranded:?}"
    );
}

#[test]
fn an_owner_sees_a_reader_only_if_that_probes() {
    let internet = Internet::new();
    let dht = internet.mainline();
    let nodes = dht.entries(Implementation::Ours);
    let [owner, reader] = ["owner", "reader"].map(|name| internet.public(name));
    owner.up();
    let agent = Share::start(&owner, &nodes, &[]);
    let _link = agent.create(&PUBLIC);
    let datagrams = |options: &[&str]| {
        let capture = owner.capture(&format!("udp and src {}", reader.underlay4().unwrap()));
        wait_until("the entry is listed", DEADLINE, || {
            find(&reader, &nodes, options).pop()
        });
        captured_udp(&capture.stop()).len()
    };

    assert_eq!([datagrams(&[]), datagrams(&["--no-probe"])], [0, 0]);
    assert_ne!(datagrams(&["--probe"]), 0);
}

#[test]
fn liars_can_neither_alter_nor_revive_an_entry() {
    let internet = Internet::new();
    let dht = internet.mainline();
    // Nine of 29 nodes, and half of the bootstrap nodes.
    let machines: Vec<_> = (0..9)
        .map(|number| internet.public(&format!("liar{number}")))
        .collect();
    let addresses: Vec<_> = machines
        .iter()
        .map(|liar| format!("{}:6881", liar.underlay4().unwrap()))
        .collect();
    let liars: Vec<_> = machines
        .iter()
        .zip(&addresses)
        .map(|(at, own)| liar(at, own, &addresses))
        .collect();
    let nodes = [&addresses[..3], &dht.entries(Implementation::Ours)].concat();
    let [owner, reader] = ["owner", "reader"].map(|name| internet.public(name));
    owner.up();
    let mut agent = Share::start(&owner, &nodes, &[]);
    let _link = agent.create(&PUBLIC);
    let original = wait_until("the entry is listed", DEADLINE, || {
        list(&reader, &nodes).pop()
    });
    assert_eq!(original["title"], TITLE);
    owner.json(&["share", "remove", "web"]);
    wait_until("the entry is withdrawn", DEADLINE, || {
        list(&reader, &nodes).is_empty().then_some(())
    });

    // The key outlives the share, and the stopped share must not withdraw its successor.
    let _link = agent.create(&PUBLIC.map(|word| {
        if word == TITLE {
            "Chess for experts"
        } else {
            word
        }
    }));
    agent.restart();
    wait_until("the agent has published", DEADLINE, || {
        agent.list()[1]["problems"][0].is_null().then_some(())
    });
    for _ in 0..10 {
        let found = list(&reader, &nodes);
        assert!(
            found.len() == 1 && found[0]["key"] == original["key"],
            "{found:?}"
        );
        assert_eq!(found[0]["title"], "Chess for experts");
    }
    let lies: String = liars.iter().map(Process::stdout).collect();
    assert!(
        ["old", "altered", "invented"]
            .iter()
            .all(|lie| lies.contains(lie)),
        "{lies}"
    );
}

fn liar(machine: &Machine, own: &str, all: &[String]) -> Process {
    let mut words = vec![
        "/usr/bin/python3",
        concat!(env!("CARGO_MANIFEST_DIR"), "/clients/dht_liar.py"),
        own,
    ];
    words.extend(all.iter().map(String::as_str));
    let process = machine.start(&words);
    assert!(
        process
            .wait_stdout(DEADLINE, |text| text.find("listens"))
            .is_some(),
        "{}",
        process.stderr()
    );
    process
}

#[test]
fn nothing_is_listed_without_consent() {
    let internet = Internet::new();
    let [owner, server] = ["owner", "server"].map(|name| internet.public(name));
    let nodes = [format!("{}:6881", server.underlay4().unwrap())];
    let node = server.launch(&[], &["dht-node", "--listen", &nodes[0]], None);
    node.wait_stdout(DEADLINE, |text| text.find("listen"))
        .unwrap();
    owner.up();
    let capture = server.capture("udp port 6881");
    let agent = Share::start(&owner, &nodes, &[]);
    owner.refused(
        &["share", "web", "--port", "8000", "--topic", "chess"],
        &["--public"],
    );
    owner.refused(
        &[&["share"], &PUBLIC[..], &["--join", &owner.invite(&[])]].concat(),
        &["private invite"],
    );
    assert!(agent.list()[0].is_null() && captured_udp(&capture.stop()).is_empty());

    let capture = server.capture("udp port 6881");
    let _link = agent.create(&["chess", "--port", "8000"]);
    let sent = String::from_utf8_lossy(&capture.stop()).into_owned();
    assert!(sent.contains("2:roi1e") && !sent.contains("announce_peer") && !sent.contains("chess"));
    assert!(list(&owner, &nodes).is_empty());
    let _link = agent.create(&PUBLIC);
    wait_until("the public share is listed", DEADLINE, || {
        list(&owner, &nodes).pop()
    });
}
