//! The package `hopmesh-hub` on a Debian machine that boots.

use netns_tests::package::{build, install, only_the_user_is_left, snapshot};
use netns_tests::{Booted, DEADLINE, Lab, wait_until};

#[test]
fn the_hub_is_installed_runs_and_is_purged() {
    let lab = Lab::new();
    let net = lab.machine("ada");
    let mut ada = Booted::start(&net);
    for package in ["hopmesh", "hopmesh-hub"] {
        ada.put(&build(package), &format!("root/{package}.deb"));
    }
    install(&ada, "hopmesh.deb");
    ada.shell(
        "mkdir -p /etc/hopmesh && echo HOPMESH_HUB_WEBSOCKET_PORT=8099 > /etc/hopmesh/hub-home.env",
    );
    ada.shell("hopmesh up --machine-name ada && systemctl stop hopmesh@home");
    let before = snapshot(&ada);
    ada.shell("systemctl start hopmesh@home");
    install(&ada, "hopmesh-hub.deb");
    assert_eq!(
        ada.shell("systemctl list-units --all --plain --no-legend 'hopmesh-hub*'"),
        ""
    );

    ada.shell("systemctl enable --now hopmesh-hub@home");
    ada.shell("hopmesh topic publish garden/t 21.5 --retain --qos 1");
    assert!(
        ada.shell("hopmesh hub token server")
            .contains("ws://127.0.0.1:8099/")
    );
    ada.reboot();
    let retained = ada.shell("runuser -u nobody -- hopmesh topic subscribe 'garden/#' --count 1");
    assert!(retained.contains("21.5"), "{retained}");
    the_node_reports_on_the_hub(&ada);
    the_hub_outlives_the_node_and_knows_local_users(&ada);
    the_ports_stay_open_during_a_restart(&ada);

    let _command = ada
        .spawn(&[
            "runuser",
            "-u",
            "nobody",
            "--",
            "hopmesh",
            "topic",
            "subscribe",
            "garden/#",
        ])
        .inspect(|command| {
            command
                .wait_stdout(DEADLINE, |text| text.find("21.5"))
                .expect("the subscriber must receive the message");
        });
    ada.shell("apt-get purge --yes hopmesh-hub");
    ada.shell("systemctl stop hopmesh@home hopmesh-killswitch@home");
    only_the_user_is_left(&ada, &before, "hopmesh-hub");
}

/// The node and the hub run as different users, each in its sandbox.
fn the_node_reports_on_the_hub(machine: &Booted) {
    assert!(
        machine
            .shell("hopmesh metrics")
            .contains("\nhopmesh_hub_topics_retained 1\n")
    );
    machine.shell("systemctl stop hopmesh-hub@home");
    assert!(
        machine
            .shell("hopmesh metrics")
            .contains("\nhopmesh_add_on_up{program=\"hub\"} 0\n")
    );
    assert!(
        machine
            .shell("hopmesh status")
            .contains("! hub: the service is enabled, but not running")
    );
    machine.shell("systemctl start hopmesh-hub@home");
}

fn the_hub_outlives_the_node_and_knows_local_users(machine: &Booted) {
    let process = || machine.shell("systemctl show --property MainPID hopmesh-hub@home");
    let before = process();
    machine.shell("systemctl restart hopmesh@home");
    let policy = r#"default = "deny"\n[[allow]]\nfrom = "node:ada uid/65534"\nto = "topic:#"\n"#;
    machine.shell(&format!("printf '{policy}' | hopmesh policy set -"));
    let may_publish = |user| {
        let line = format!("runuser -u {user} -- hopmesh topic publish garden/t 22 --qos 1");
        machine.run(&["sh", "-c", &line]).code == Some(0)
    };
    wait_until("only the user in the policy may publish", DEADLINE, || {
        (["daemon", "nobody"].map(may_publish) == [false, true]).then_some(())
    });
    assert_eq!(process(), before);
}

/// Another user could take a port that is closed for a moment.
fn the_ports_stay_open_during_a_restart(machine: &Booted) {
    // The inodes of the listeners at 127.0.0.1:1883 and 127.0.0.1:8099. The file is no snapshot: it
    // can repeat a line if a socket opens while it is read.
    let inodes = r#"awk '$2 ~ /^0100007F:(075B|1FA3)/ && $4 == "0A" { print $10 }' /proc/net/tcp"#;
    let sockets = || machine.shell(&format!("{inodes} | sort --unique"));
    let before = sockets();
    assert_eq!(before.lines().count(), 2);
    machine.shell("systemctl restart hopmesh-hub@home");
    assert_eq!(sockets(), before);
    machine
        .shell(r"bash -c 'exec 3<>/dev/tcp/127.0.0.1/8099; echo nonsense >&3; timeout 20 cat <&3'");
}
