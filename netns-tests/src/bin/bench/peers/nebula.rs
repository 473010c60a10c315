//! Nebula with its defaults: AES-256-GCM and an MTU of 1300 bytes.

use std::fs;

use netns_tests::Machine;

use super::{INSIDE, Peer, Program, Tunnel, address, start, underlay};

pub(crate) const PEER: Peer = Peer {
    name: "nebula",
    program: Program::Other {
        name: "nebula",
        with: &["nebula-cert"],
        from: "Debian package nebula",
    },
    up,
};

const DEVICE: &str = "nebula0";
const MTU: u16 = 1300;

fn up(machines: &[Machine; 2], mtu: Option<u16>) -> Tunnel {
    let folder = machines[0].folder().display().to_string();
    let certify = |words: &[&str]| {
        machines[0]
            .run(&[&["env", "-C", &folder, "nebula-cert"], words].concat())
            .ok()
    };
    certify(&["ca", "-name", "bench"]);
    let running = (0..2).map(|i| {
        let name = machines[i].name();
        certify(&["sign", "-name", name, "-ip", &format!("{}/24", INSIDE[i])]);
        let own = format!("{folder}/{name}");
        let everything = serde_json::json!([{"port": "any", "proto": "any", "host": "any"}]);
        let configuration = serde_json::json!({
            "pki": {"ca": format!("{folder}/ca.crt"), "cert": format!("{own}.crt"), "key": format!("{own}.key")},
            "static_host_map": {INSIDE[1 - i]: [format!("{}:4242", underlay(&machines[1 - i]))]},
            "listen": {"host": "0.0.0.0", "port": 4242},
            "tun": {"dev": DEVICE, "mtu": mtu.unwrap_or(MTU)},
            "logging": {"level": "warning"},
            "firewall": {"outbound": everything, "inbound": everything},
        });
        let path = format!("{own}.yml");
        fs::write(&path, format!("{configuration:#}")).expect("the test's folder must be writable");
        start(&machines[i], &["nebula", "-config", &path])
    });
    let tunnel = Tunnel::of(running.collect());
    for (i, machine) in machines.iter().enumerate() {
        address(machine, DEVICE, i, None);
    }
    tunnel
}
