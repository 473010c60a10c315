//! The frozen state of earlier versions, on machines that are ready to start.
//!
//! Their clocks show the time at which the state was frozen, so nothing in it ever expires.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use crate::{Internet, Machine, OwnClock};

/// The folder with the frozen samples of all versions.
pub const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/compatibility");
/// The folder of version 0.1.0 in [`SAMPLES`].
pub const VERSION_0_1: &str = "3b3775b";
/// The folder of version 0.2.0.
pub const VERSION_0_2: &str = "34f3ec42";
/// The folder of version 0.3.0.
pub const VERSION_0_3: &str = "501e15c3";
/// The folders of all versions.
pub const VERSIONS: [&str; 3] = [VERSION_0_1, VERSION_0_2, VERSION_0_3];
/// In the order in which `freeze` created them, which gives them the same addresses.
const MACHINES: [&str; 13] = [
    "admin", "member", "gateway", "laptop", "revoked", "phone", "friend", "founder", "stranger",
    "host", "host2", "host3", "company",
];

/// The machines with their state. No node runs yet.
pub struct Frozen {
    machines: [Machine; MACHINES.len()],
    /// The output of the old binaries.
    pub facts: Value,
    _internet: Internet,
}

impl Frozen {
    /// Creates the machines, and copies to them the state of a version, such as [`VERSION_0_2`].
    ///
    /// # Panics
    /// If the samples are missing.
    #[must_use]
    pub fn restore(version: &str) -> Self {
        println!("restoring the samples of {version}");
        let facts = facts_of(version);
        let internet = Internet::new();
        let machines = MACHINES.map(|name| internet.public(name));
        for machine in &machines {
            turn_clock_back(machine, &facts);

            let sample = format!("{version}/{}", machine.name());
            if Path::new(SAMPLES).join(&sample).exists() {
                copy_state(&sample, machine);
            }
        }
        Self {
            machines,
            facts,
            _internet: internet,
        }
    }

    /// The machine with this name.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn machine(&self, name: &str) -> &Machine {
        self.machines
            .iter()
            .find(|machine| machine.name() == name)
            .expect("the machine is one of the frozen ones")
    }

    /// Starts a node, and checks that it is the same member and has set no file aside.
    ///
    /// # Panics
    /// If it is not.
    pub fn start(&self, name: &str) -> &Machine {
        let machine = self.machine(name);
        let up = machine.run_node(&["up"]);
        let node = json!({"id": up.id, "name": up.name, "network": up.network, "v4": up.v4.to_string(), "v6": up.v6.to_string()});
        assert_eq!(node, self.facts["nodes"][name]);
        let files = machine
            .run(&[
                "ls",
                machine.state_dir().to_str().expect("the path is UTF-8"),
            ])
            .ok();
        assert!(!files.contains("corrupt"), "{files}");
        machine
    }

    /// One of the facts.
    ///
    /// # Panics
    /// If it is no text.
    #[must_use]
    pub fn text(&self, fact: &str) -> &str {
        self.facts[fact].as_str().expect("the fact is a text")
    }

    /// A node's IPv4 address in the mesh.
    ///
    /// # Panics
    /// If the machine has no node.
    #[must_use]
    pub fn address(&self, name: &str) -> IpAddr {
        self.facts["nodes"][name]["v4"]
            .as_str()
            .expect("the node has an address")
            .parse()
            .expect("the address is valid")
    }
}

/// The output of the binaries that have frozen a version's state.
///
/// # Panics
/// If the samples are missing.
#[must_use]
pub fn facts_of(version: &str) -> Value {
    let facts = fs::read_to_string(format!("{SAMPLES}/{version}/facts.json"));
    let facts = facts.expect("the samples exist").parse();
    facts.expect("the facts are JSON")
}

/// Sets the clock of a machine's commands to a minute after these facts.
///
/// # Panics
/// If they have no time.
pub fn turn_clock_back(machine: &Machine, facts: &Value) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_s = now.expect("the clock is after 1970").as_secs() as i64;
    let offset_s = facts["unix_s"].as_i64().expect("the facts have a time") + 60 - now_s;
    let clock = OwnClock::new(machine);
    clock.set(&format!("{offset_s:+}"));
    machine.wrap_commands(&clock.wrap());
}

/// Gives a machine the state directory in this folder of [`SAMPLES`].
pub fn copy_state(sample: &str, machine: &Machine) {
    // Git does not store the permissions, which a node checks.
    let script = r#"cp -r "$0" "$1" && chmod -R u+w,go= "$1""#;
    let (from, to) = (format!("{SAMPLES}/{sample}"), machine.state_dir());
    let _ = machine
        .run(&[
            "sh",
            "-c",
            script,
            &from,
            to.to_str().expect("the path is UTF-8"),
        ])
        .ok();
}
