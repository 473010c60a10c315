//! Hopmesh, started with its command line. Port mapping and the DHT are disabled, because there is
//! no router and no internet.

use netns_tests::{DEADLINE, Machine, Up};

use super::{CLEAN, Member, Mesh, Peer, Program, Tunnel};

/// Disables discovery outside the lab.
pub(crate) const OFFLINE: &str = "[dht]\nenabled = false\n[port_mapping]\nenabled = false\n";

pub(crate) const PEER: Peer = Peer {
    name: "hopmesh",
    program: Program::Hopmesh,
    up,
};

fn up(machines: &[Machine; 2], mtu: Option<u16>) -> Tunnel {
    let mtu = mtu.map_or_else(String::new, |mtu| format!("[interface]\nmtu = {mtu}\n"));
    let [a, b] = machines;
    let founded = node(a, &mtu, &["up"]);
    let joined = node(b, &mtu, &["join", &a.invite(&[])]);
    Tunnel {
        targets: [founded.v4.into(), joined.v4.into()],
        daemons: vec![a.pid(), b.pid()],
        running: vec![],
    }
}

/// Each server is a member that also accepts TCP on port 443, like a relay of Tailscale.
pub(crate) fn mesh(servers: &[Machine], machines: [&Machine; 2]) -> Mesh {
    const SERVER: &str = "[stream]\nlisten = 443\n";
    let founder = &servers[0];
    node(founder, SERVER, &["up"]);
    for server in &servers[1..] {
        node(server, SERVER, &["join", &founder.invite(&[])]);
    }

    let members = machines.map(|machine| {
        machine.configure(OFFLINE);
        let join = [
            "join",
            &founder.invite(&[]),
            "--machine-name",
            machine.name(),
        ];
        let daemon = machine.launch(&CLEAN, &join, None);
        let up = daemon.wait_stdout(DEADLINE, |text| text.lines().find_map(Up::parse));
        let up = up.unwrap_or_else(|| panic!("cannot join: {}", daemon.stderr()));
        Member::new(up.v4.into(), daemon, |it| it.launch(&CLEAN, &["up"], None))
    });
    Mesh::new(members, vec![])
}

/// Starts a node with the given arguments and the additional configuration `besides`, without port
/// mapping and DHT.
pub(crate) fn node(machine: &Machine, besides: &str, words: &[&str]) -> Up {
    machine.configure(&format!("{OFFLINE}{besides}"));
    let words = [words, &["--machine-name", machine.name()]].concat();
    machine.adopt(machine.launch(&CLEAN, &words, None))
}
