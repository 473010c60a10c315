//! Two Debian machines that boot, install the package and purge it, with the real systemd, polkit
//! and systemd-resolved.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use netns_tests::package::{HOST, build, install, only_the_user_is_left, snapshot};
use netns_tests::{Booted, DEADLINE, Lab, wait_until};
use wire::SplitMix64;

/// Maximum time until a node has its sessions again after its unit has been started, on a busy
/// machine. `paths::faults` checks the guaranteed time, with little other load.
const BACK: Duration = Duration::from_secs(10);
/// Number of kills at random moments, unless `HOPMESH_KILLS` is set. Each takes about two seconds.
const KILLS: usize = 8;
/// Maximum pause before the next kill in milliseconds. The unit waits one second before a restart,
/// so the kill hits a node that is waiting, starting or running.
const LIFE_MAX_MS: usize = 1600;

/// Two packages with the binary under test, the second with a later version number.
fn packages(folder: &Path) -> [PathBuf; 2] {
    let first = build("hopmesh");
    let later = folder.join("later.deb");
    let script = r#"dpkg-deb --raw-extract "$1" "$3/tree" && sed -i 's/^Version: .*/&+later/' "$3/tree/DEBIAN/control" \
        && dpkg-deb --root-owner-group -Zgzip -z1 --build "$3/tree" "$2" && rm -r "$3/tree""#;
    let mut rename = Command::new("sh");
    let renamed = rename
        .args(["-c", script, "sh"])
        .args([&first, &later])
        .arg(folder)
        .output();
    assert!(
        renamed.is_ok_and(|output| output.status.success()),
        "dpkg-deb must repack the package with another version"
    );
    [first, later]
}

/// Waits until `machine` can fetch the service's page by name, using the host's own resolver.
/// Returns how long that took.
fn reaches(machine: &Booted, after: &str, patience: Duration) -> Duration {
    let begun = Instant::now();
    let page = [
        "curl",
        "--silent",
        "--max-time",
        "1",
        "http://web.home.internal:8080/page",
    ];
    wait_until(
        &format!("web is reached by name after {after}"),
        patience,
        || (machine.run(&page).stdout == "here").then_some(()),
    );
    begun.elapsed()
}

fn status(machine: &Booted) -> serde_json::Value {
    serde_json::from_str(&machine.shell("hopmesh status --json")).expect("status is JSON")
}

fn id(machine: &Booted) -> String {
    status(machine)["node"]["id"]
        .as_str()
        .map(str::to_owned)
        .expect("a node has an id")
}

fn invite(machine: &Booted) -> String {
    let told: serde_json::Value =
        serde_json::from_str(&machine.shell("hopmesh invite --json")).expect("an invite is JSON");
    told["invite"]
        .as_str()
        .expect("an invite is text")
        .to_owned()
}

#[test]
fn two_machines_work_unattended_after_installation() {
    let lab = Lab::new();
    let net_a = lab.machine("ada");
    let net_b = lab.machine("bob");
    let files = packages(net_a.folder());
    let mut machines = [&net_a, &net_b].map(Booted::start);
    let before = machines.each_ref().map(snapshot);
    for machine in &machines {
        machine.put(&files[0], "root/first.deb");
        machine.put(&files[1], "root/later.deb");
        install(machine, "first.deb");
    }
    let [ada, bob] = &mut machines;
    installing_starts_nothing(ada, &before[0]);

    let _ = ada.shell("hopmesh up --machine-name ada");
    let invite = invite(ada);
    for changed in [true, false] {
        let joined = bob
            .run(&[
                "hopmesh",
                "join",
                &invite,
                "--machine-name",
                "bob",
                "--json",
            ])
            .ok();
        assert!(
            joined.contains(&format!("\"changed\":{changed}")),
            "{joined}"
        );
    }
    std::fs::write(net_b.folder().join("page"), "here").expect("the lab's folder is ours");
    let folder = net_b
        .folder()
        .to_str()
        .expect("the path must be UTF-8")
        .to_owned();
    let server = net_b.start(&[
        "python3",
        "-m",
        "http.server",
        "8080",
        "--directory",
        &folder,
    ]);
    let _ = bob.shell("hopmesh publish web --port 8080");
    reaches(ada, "publishing", DEADLINE);
    others_may_only_look(ada);
    it_comes_back(ada, bob);
    it_survives_being_killed(ada, bob);
    drop(server);
    a_router_is_one_again_after_a_crash(ada);
    only_the_user_or_the_package_opens_the_kill_switch(ada, bob);

    for machine in &machines {
        let _ = machine.shell("apt-get purge --yes hopmesh");
    }
    for (machine, before) in machines.iter().zip(&before) {
        only_the_user_is_left(machine, before, "hopmesh");
    }
}

#[test]
fn the_service_runs_an_open_network() {
    let lab = Lab::new();
    let net = lab.machine("ada");
    let stranger = lab.machine("bob");
    let ada = Booted::start(&net);
    ada.put(&build("hopmesh"), "root/hopmesh.deb");
    install(&ada, "hopmesh.deb");
    let printed = ada.shell("hopmesh up --network garden --open");
    assert!(
        printed.contains("does not expire") && printed.contains("hopmesh@garden"),
        "{printed}"
    );
    stranger.join(
        printed
            .lines()
            .find(|line| line.starts_with("hopmesh1"))
            .expect("the output must contain a link"),
    );
}

/// Sets up a typical home server: nginx, dnsmasq on port 53 of every address, and a container
/// bridge that systemd-networkd configures.
const HOME_SERVER: &str = "systemctl disable --quiet --now systemd-resolved && rm /etc/resolv.conf
    echo 'nameserver 127.0.0.1' > /etc/resolv.conf
    printf 'no-resolv\\naddress=/printer.lan/192.0.2.9\\n' > /etc/dnsmasq.d/house.conf
    printf '[NetDev]\\nName=docker0\\nKind=bridge\\n' > /etc/systemd/network/docker0.netdev
    printf '[Match]\\nName=docker0\\n[Network]\\nAddress=172.17.0.1/16\\nConfigureWithoutCarrier=yes\\n' > /etc/systemd/network/docker0.network
    # The lab's own interface is nobody's to configure, and would be waited for.
    systemctl mask --quiet systemd-networkd-wait-online
    systemctl enable --quiet --now dnsmasq nginx systemd-networkd";

#[test]
fn other_services_of_a_home_server_keep_working() {
    let lab = Lab::new();
    let net_server = lab.machine("server");
    let net_laptop = lab.machine("laptop");
    let files = packages(net_server.folder());
    let [mut server, laptop] = [&net_server, &net_laptop].map(Booted::start);
    let _ = server.shell(HOME_SERVER);
    for machine in [&server, &laptop] {
        machine.put(&files[0], "root/first.deb");
        install(machine, "first.deb");
    }
    let before = server.shell("cat /etc/resolv.conf");
    let _ = server.shell("hopmesh up --machine-name server");
    let invite = invite(&server);
    let _ = laptop
        .run(&["hopmesh", "join", &invite, "--machine-name", "laptop"])
        .ok();
    for (when, must_reboot) in [("at first", false), ("after a reboot", true)] {
        if must_reboot {
            server.reboot();
        }
        for (machine, line, answer) in [
            (&server, "getent ahostsv4 printer.lan", "192.0.2.9"),
            (
                &server,
                "ip -4 -brief address show docker0",
                "172.17.0.1/16",
            ),
            (
                &server,
                "curl --silent --max-time 2 http://127.0.0.1/",
                "nginx",
            ),
            (
                &server,
                "getent ahostsv4 laptop.home.internal",
                "STREAM laptop.home.internal",
            ),
            (
                &laptop,
                "curl --silent --max-time 2 http://server.home.internal/",
                "nginx",
            ),
        ] {
            wait_until(
                &format!("{when}, `{line}` prints {answer}"),
                DEADLINE,
                || {
                    machine
                        .run(&["sh", "-c", line])
                        .stdout
                        .contains(answer)
                        .then_some(())
                },
            );
        }
        let failed = server.shell(
            "systemctl list-units --failed --plain --no-legend dnsmasq nginx systemd-networkd \
             'hopmesh*'",
        );
        assert_eq!(failed, "", "{when}");
        assert_eq!(status(&server)["problems"], serde_json::json!([]), "{when}");
    }
    let _ = server.shell("hopmesh down");
    assert_eq!(
        server.shell("cat /etc/resolv.conf"),
        before,
        "resolv.conf must be unchanged"
    );
    the_fence_lasts_until_leave(&mut server);
}

/// Checks that a node can also enable forwarding when it runs as a service. The final snapshot
/// shows whether the package disables it again.
fn a_router_is_one_again_after_a_crash(machine: &Booted) {
    // systemd-nspawn makes /proc/sys read-only if it uses an existing network namespace.
    let _ = machine.shell("mount -o remount,bind,rw /proc/sys");
    let forwards = || {
        let told = machine
            .shell("cat /proc/sys/net/ipv4/ip_forward; nft list tables; hopmesh status --json");
        (told.starts_with("1\n") && told.contains("inet hopmesh-home")).then_some(())
    };
    let _ = machine.shell("systemctl restart hopmesh@home");
    let _ = machine.shell("hopmesh route advertise 192.168.9.0/24");
    let _ = machine.shell("hopmesh route approve ada 192.168.9.0/24");
    wait_until("the service forwards", DEADLINE, forwards);
    let _ = machine.shell("systemctl kill --signal=KILL hopmesh@home");
    wait_until("the node is back", BACK, || {
        (machine.run(&["hopmesh", "status", "--json"]).code == Some(0)).then_some(())
    });
    wait_until("the service forwards again", DEADLINE, forwards);
}

/// Checks the kill switch of the service. The service's user enables it, root can open it while the
/// service is stopped, and purging the package removes it.
fn only_the_user_or_the_package_opens_the_kill_switch(ada: &Booted, bob: &mut Booted) {
    let use_exit = |bob: &Booted| bob.shell("hopmesh exit use ada");
    let is_closed = |bob: &Booted| {
        bob.shell("nft list tables")
            .contains("inet hopmesh-home-exit")
    };
    let runs = |bob: &Booted| {
        wait_until("the node is back", DEADLINE, || {
            (bob.run(&["hopmesh", "status", "--json"]).code == Some(0)).then_some(())
        });
    };
    let _ = ada.shell("hopmesh exit offer");
    wait_until("the offer is known", DEADLINE, || {
        bob.run(&["hopmesh", "exit", "list"])
            .stdout
            .contains("ada")
            .then_some(())
    });
    let _ = use_exit(bob);
    assert!(is_closed(bob));
    let domains = bob.shell("resolvectl domain hm-home");
    let has = |domain| domains.split_whitespace().any(|word| word == domain);
    assert!(
        has("~."),
        "all names must be resolved through the exit: {domains}"
    );
    assert!(
        has("short-names.home.internal"),
        "short names must keep working: {domains}"
    );
    let _ = bob.shell("systemctl stop hopmesh@home");
    assert!(
        is_closed(bob),
        "the kill switch must stay closed while the service is stopped"
    );
    let _ = bob.shell("hopmesh exit use none");
    assert!(!is_closed(bob));
    let _ = bob.shell("systemctl start hopmesh@home");
    runs(bob);
    let _ = use_exit(bob);
    assert!(is_closed(bob));
    it_is_closed_before_there_is_a_network(bob);
    runs(bob);
    assert!(is_closed(bob));
}

/// A unit that records the nftables rules while the network starts.
const WITNESS: &str = "[Unit]\nDefaultDependencies=no\nAfter=network-pre.target\nBefore=network.target\n\
    [Service]\nType=oneshot\nExecStart=/usr/sbin/nft list \
    ruleset\nStandardOutput=file:/run/witness\n\
    [Install]\nWantedBy=sysinit.target\n";

/// Checks that the kill switch is closed before the network starts. Rebooting does not reset the
/// lab's network namespace, so the rules are flushed first.
fn it_is_closed_before_there_is_a_network(bob: &mut Booted) {
    let _ = bob.shell(&format!(
        "printf '{WITNESS}' > /etc/systemd/system/witness.service"
    ));
    let _ = bob.shell(
        "systemctl enable --quiet witness && systemctl stop hopmesh@home && nft flush ruleset",
    );
    // A damaged state file must not leave the kill switch open.
    let _ = bob.shell("truncate --size 10 /var/lib/hopmesh/home/exit.state");
    bob.reboot();
    let seen = bob.shell("cat /run/witness");
    assert!(
        seen.contains("chain output") && seen.contains("drop"),
        "the kill switch must be closed before the network starts: {seen}"
    );
    assert!(
        !seen.contains("hm-home\""),
        "the snapshot must precede the start of the node: {seen}"
    );
    let _ =
        bob.shell("systemctl disable --quiet witness && rm /etc/systemd/system/witness.service");
}

/// Checks that the installation has created only the user and the package's files.
fn installing_starts_nothing(machine: &Booted, before: &[String]) {
    let after = snapshot(machine);
    for ((line, before), after) in HOST.iter().zip(before).zip(&after) {
        if !line.contains("passwd") && !line.starts_with("find") {
            assert_eq!(before, after, "the installation must not change `{line}`");
        }
    }
}

/// Checks that users outside the group cannot control the daemon.
fn others_may_only_look(machine: &Booted) {
    let _ = machine.shell(
        "for look in status peers services; do runuser -u nobody -- hopmesh $look || exit; done",
    );
    for command in ["down --json", "invite --json"] {
        let refused = machine.run(&[
            "runuser",
            "-u",
            "nobody",
            "--",
            "sh",
            "-c",
            &format!("hopmesh {command}"),
        ]);
        assert_eq!(refused.code, Some(1), "{refused:?}");
        assert!(
            refused.stderr.contains("join the group hopmesh"),
            "{refused:?}"
        );
    }
    assert_eq!(
        machine.shell("systemctl is-active hopmesh@home").trim(),
        "active"
    );
    let _ = machine.shell("useradd --system --gid hopmesh eve");
    assert!(
        machine
            .run(&["runuser", "-u", "eve", "--", "hopmesh", "metrics"])
            .code
            == Some(0)
    );
    let _ = machine.shell("userdel eve");
}

fn the_fence_lasts_until_leave(server: &mut Booted) {
    server.reboot();
    assert_eq!(
        server.shell("nft list tables | grep hopmesh"),
        "table inet hopmesh-home_fence\n"
    );
    let _ = server.shell("hopmesh leave --force");
    let left = server.shell("nft list tables; ls /etc/systemd/system/*.wants");
    assert!(!left.contains("hopmesh"), "{left}");
}

/// Checks that the other machine reaches the service by name again after each event on its
/// publisher.
fn it_comes_back(ada: &Booted, bob: &mut Booted) {
    let before = id(bob);
    for (event, line) in [
        ("a restart", "systemctl restart hopmesh@home"),
        (
            "kill -9",
            "kill -KILL $(systemctl show --property=MainPID --value hopmesh@home)",
        ),
        ("an upgrade", "apt-get install --yes /root/later.deb"),
        (
            "a downgrade",
            "apt-get install --yes --allow-downgrades /root/first.deb",
        ),
    ] {
        let _ = bob.shell(line);
        // The host must resolve its own names regardless of the node's state.
        assert!(
            bob.run(&["getent", "hosts", "localhost"]).code == Some(0),
            "names must resolve after {event}"
        );
        println!(
            "reached again {:.2?} after {event}",
            reaches(ada, event, BACK)
        );
        assert_eq!(
            id(bob),
            before,
            "the node must keep its identity after {event}"
        );
    }
    bob.reboot();
    reaches(ada, "a boot", DEADLINE);
}

/// Kills the node at random moments. It must return quickly with the same identity, and the host
/// must always resolve its own names.
fn it_survives_being_killed(ada: &Booted, bob: &Booted) {
    let kills = std::env::var("HOPMESH_KILLS").ok().map_or(KILLS, |kills| {
        kills.parse().expect("HOPMESH_KILLS must be a number")
    });
    let before = id(bob);
    let mut rng = SplitMix64::new(7);
    let mut slowest = Duration::ZERO;
    for kill in 1..=kills {
        std::thread::sleep(Duration::from_millis(rng.below(LIFE_MAX_MS) as u64));
        // If the unit is waiting for its next start, there is no process to kill.
        let _nobody = bob.run(&["systemctl", "kill", "--signal=KILL", "hopmesh@home"]);
        assert_eq!(
            bob.run(&["getent", "hosts", "localhost"]).code,
            Some(0),
            "names must resolve after kill {kill}"
        );
        let killed = Instant::now();
        wait_until(&format!("the node is back after kill {kill}"), BACK, || {
            (bob.run(&["hopmesh", "status", "--json"]).code == Some(0)).then_some(())
        });
        slowest = slowest.max(killed.elapsed());
    }
    assert_eq!(id(bob), before, "the node must keep its identity");
    reaches(ada, "so many kills", BACK);
    println!("{kills} kills, back after {slowest:.1?} at most");
}
