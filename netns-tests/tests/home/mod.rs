//! A home server that boots Debian, with other people's programs beside the node.

mod certificates;
mod docker;
mod first_hour;
mod kubernetes;
mod names;
mod outside;
mod shares;

use std::time::Duration;

use netns_tests::debian::{debian, layer};
use netns_tests::package::{build, install};
use netns_tests::{Booted, DEADLINE, Lab, Machine, Process, wait_until};
use serde_json::Value;

/// Timeout for a step that starts programs, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// The web site `example.org` answers with the address of its client.
const SITE: &str = r#"dnsmasq --keep-in-foreground --no-resolv --no-hosts --user=root --pid-file= \
    --host-record=example.org,$0 --local=/#/ &
exec /usr/bin/python3 -c '
import socket
server = socket.create_server(("", 80))
while True:
    client, (address, _) = server.accept()
    client.recv(4096)
    client.sendall(f"HTTP/1.0 200 OK\r\n\r\n{address}".encode())
    client.close()'"#;

/// The admin `nas` and the member `laptop`, which serves `hello` at port 9000.
struct Home {
    nas: Booted,
    laptop: Booted,
    /// The networks of these two.
    machines: [Machine; 2],
    _site: (Process, Machine),
    lab: Lab,
}

impl Home {
    fn new() -> Self {
        let lab = Lab::new();
        let machines = ["nas", "laptop"].map(|name| lab.machine(name));
        let site = lab.machine("site");
        site.roam();
        let name_server = site.underlay4().expect("IPv4").to_string();
        let serving = site.start(&[
            "unshare",
            "--pid",
            "--kill-child",
            "sh",
            "-c",
            SITE,
            &name_server,
        ]);

        let layers = [layer("server", include_str!("server.sh")), debian()];
        let package = build("hopmesh");
        let launch = |machine| Booted::launch(machine, &[&layers[0], &layers[1]], true);
        let [nas, laptop] = machines.each_ref().map(launch);
        for booted in [&nas, &laptop] {
            booted.await_boot();
            booted.put(&package, "root/hopmesh.deb");
            install(booted, "hopmesh.deb");
            // With LLMNR, short names would lead past the mesh.
            booted.shell(&format!(
                "printf 'DNS={name_server}\\nLLMNR=no\\n' >>/etc/systemd/resolved.conf
                systemctl restart systemd-resolved"
            ));
        }

        nas.shell("hopmesh up");
        laptop.shell(&format!("hopmesh join {}", invite(&nas)));
        laptop.shell(
            "mkdir /www; echo hello >/www/index.html; systemd-run busybox httpd -f -p 9000 -h /www",
        );
        Self {
            nas,
            laptop,
            machines,
            _site: (serving, site),
            lab,
        }
    }

    /// Starts Docker on `nas`, with the images `busybox:1.37` and `localhost/hopmesh`.
    fn start_docker(&self) {
        self.nas.shell("systemctl enable --now docker");
        let _ = self.nas.run(&["sh", "-ec", include_str!("images.sh")]).ok();
    }
}

fn invite(admin: &Booted) -> String {
    let reply: Value = serde_json::from_str(&admin.shell("hopmesh invite --json")).expect("JSON");
    reply["invite"].as_str().expect("it is text").to_owned()
}

/// Repeats a line of shell until it prints a text.
fn await_output(machine: &Booted, line: &str, text: &str) {
    let run = || machine.run(&["sh", "-c", line]);
    let printed = netns_tests::wait_for(PATIENCE, || run().stdout.find(text));
    if printed.is_none() {
        let done = run();
        panic!(
            "`{line}` must print {text:?}: {}{}",
            done.stdout, done.stderr
        );
    }
}

/// Waits until `hopmesh status` reports no problem.
fn await_health(machine: &Booted) {
    wait_until("the node has no problem", 3 * DEADLINE, || {
        let status: Value = serde_json::from_str(&machine.shell("hopmesh status --json")).ok()?;
        status["problems"].as_array()?.is_empty().then_some(())
    });
}
