//! The package `hopmesh-nsm` on a machine that boots, with the unit from addons/nsm/README.md.

use std::io::{Read, Write};
use std::net::TcpListener;

use netns_tests::package::{build, install, only_the_user_is_left, snapshot};
use netns_tests::{Booted, DEADLINE, Lab, Nsm, wait_until};

const PAGE: &str = include_str!("../../../addons/nsm/README.md");
/// Sends back everything that it receives from the endpoint.
const ECHO: &str = "systemd-run --collect --unit echo -p NetworkNamespacePath=/run/netns/app bash -c 'exec cat <>/dev/tcp/172.20.0.1/7 >&0'";

#[test]
fn a_transfer_through_a_units_wire_survives_kill_9_of_each_service() {
    let lab = Lab::new();
    let server = lab.machine("server");
    let net = lab.machine("ada");
    server.up();
    let _manager = Nsm::start(&server);
    let database = server.container("db");
    let offer = [
        "wire",
        "offer",
        "db",
        "--foreground",
        "--addresses",
        "172.20.0.0/24",
        "--netns",
        database.namespace(),
    ];
    let _offer = server.launch(&[], &offer, None);

    let ada = Booted::start(&net);
    for package in ["hopmesh", "hopmesh-nsm"] {
        ada.put(&build(package), &format!("root/{package}.deb"));
    }
    install(&ada, "hopmesh.deb");
    ada.shell(&format!("hopmesh join {} && systemctl stop hopmesh@home", server.invite(&[])));
    let before = snapshot(&ada);
    install(&ada, "hopmesh-nsm.deb");
    let unit = PAGE.split("```").find_map(|block| block.strip_prefix("ini")).expect("the page has a unit");
    ada.shell(&format!("echo '{unit}' >/run/systemd/system/db-wire.service"));
    ada.shell("systemctl start hopmesh@home && systemctl enable --now hopmesh-nsm@home");
    wait_until("the wire is up", DEADLINE, || {
        ada.run(&["systemctl", "start", "db-wire"]).code.filter(|code| *code == 0)
    });

    let listener = database.enter(|| TcpListener::bind("172.20.0.1:7")).unwrap();
    listener.set_nonblocking(true).unwrap();
    ada.shell(ECHO);
    let (mut stream, _) = wait_until("the client connects", DEADLINE, || listener.accept().ok());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let device =
        || ada.run(&["ip", "netns", "exec", "app", "ip", "-oneline", "address", "show", "db"]).stdout;
    let first = device();
    for (round, unit) in
        (1..).zip(["hopmesh@home", "hopmesh-nsm@home", "hopmesh-wire-helper", "hopmesh@home"])
    {
        ada.shell(&format!("systemctl kill --signal KILL {unit}"));
        let mut echoed = [0; 10_000];
        stream.write_all(&[round; 10_000]).and_then(|()| stream.read_exact(&mut echoed)).expect(unit);
        assert_eq!(echoed, [round; 10_000]);
        wait_until("the manager lists the wire", DEADLINE, || {
            ada.run(&["hopmesh", "wire", "list"]).stdout.find("172.20.0.2")
        });
        assert_eq!(device(), first, "{unit}");
    }

    ada.shell("systemctl stop echo db-wire");
    wait_until("systemd has dropped the device", DEADLINE, || device().is_empty().then_some(()));
    ada.shell("systemctl start db-wire && systemctl stop hopmesh@home");
    wait_until("a stopped node keeps no device", DEADLINE, || device().is_empty().then_some(()));
    ada.shell(
        "systemctl stop db-wire && rm /run/systemd/system/db-wire.service && systemctl start hopmesh@home",
    );

    // These agents run outside any unit. The exit's agent has an interface and rules on the host, and enables
    // forwarding there.
    ada.shell("mount -o remount,bind,rw /proc/sys");
    for command in ["offer internet --exit", "connect db --netns app --interface db"] {
        wait_until(command, DEADLINE, || {
            ada.run(&["sh", "-c", &format!("hopmesh wire {command}")]).code.filter(|code| *code == 0)
        });
    }
    ada.shell("apt-get purge --yes hopmesh-nsm");
    // If the manager is too busy to close the wire in time, its lease ends it.
    wait_until("the wire has ended", 2 * DEADLINE, || device().is_empty().then_some(()));
    ada.shell("systemctl stop hopmesh@home");
    only_the_user_is_left(&ada, &before, "hopmesh-nsm");
}
