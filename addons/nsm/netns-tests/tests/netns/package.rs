//! The package `hopmesh-nsm` on a machine that boots, with the first example and the unit from
//! addons/nsm/README.md, permanent wires, and grants in Rego.

use std::io::{Read, Write};
use std::net::TcpListener;

use netns_tests::package::{build, install, only_the_user_is_left, snapshot};
use netns_tests::{Booted, DEADLINE, Lab, as_nobody, wait_until};
use nsm_netns_tests::Nsm;
use serde_json::Value;

const PAGE: &str = include_str!("../../../README.md");
/// Sends back everything that it receives from the endpoint.
const ECHO: &str = "systemd-run --collect --unit echo -p NetworkNamespacePath=/run/netns/app bash \
    -c 'exec cat <>/dev/tcp/172.20.0.1/7 >&0'";
/// Sends SIGHUP to a command that waits for its agent, and checks that its socket is gone.
const HANG_UP: &str = "waits() { find /run/hopmesh-wire -name '*.report' | grep -q .; }
    hopmesh wire connect missing --netns app --permanent &
    until waits || ! kill -0 $!; do :; done; kill -HUP $!; wait; ! waits";
/// A label with the characters that have a meaning in a unit.
const LABEL: &str = r#"%H $HOME " ; \"#;
/// Lets `nas` offer the service `db`, and machines with the tag `blue` connect to it.
const GRANTS: &str = r#"package hopmesh
grants contains "offer:db" if input.from.name == "nas"
grants contains "wire:db" if "blue" in input.from.tags"#;

#[test]
fn the_readmes_example_works_and_rego_decides_about_its_wire() {
    let lab = Lab::new();
    let networks = ["nas", "laptop"].map(|name| lab.machine(name));
    // Only a desktop has `ping`.
    let [nas, laptop] = networks.each_ref().map(Booted::desktop);
    for package in ["hopmesh", "hopmesh-nsm"] {
        let file = build(package);
        for machine in [&nas, &laptop] {
            machine.put(&file, &format!("root/{package}.deb"));
            install(machine, &format!("{package}.deb"));
        }
    }
    nas.shell("hopmesh up --machine-name nas");
    let invite: Value = nas.shell("hopmesh invite --json").parse().unwrap();
    let invite = &invite["invite"];
    laptop.shell(&format!("hopmesh join {invite} --machine-name laptop"));

    follow_the_first_example(&nas, "nas");
    follow_the_first_example(&laptop, "laptop");
    grant_the_wire_in_rego(&nas, &laptop);
}

/// Runs the commands that the README has for this machine, before its first section.
fn follow_the_first_example(machine: &Booted, name: &str) {
    let (introduction, _) = PAGE.split_once("\n## ").expect("the page has sections");
    let prompt = format!("{name}$ ");
    for line in introduction.lines() {
        let line = line.trim().trim_start_matches(&prompt);
        if let Some(command) = line.strip_prefix("sudo ") {
            await_success(machine, &command.replace(" ping ", " ping -c1 "));
        }
    }
}

/// Checks that the packaged nodes evaluate Rego within their units' sandbox, also after an upgrade.
fn grant_the_wire_in_rego(nas: &Booted, laptop: &Booted) {
    let connect = "hopmesh wire connect db --netns test";
    laptop.shell("hopmesh wire remove db");
    for (name, text) in [("db.rego", GRANTS), ("access.toml", r#"default = "deny""#)] {
        nas.shell(&format!(
            "echo '{text}' >/root/{name} && hopmesh policy set /root/{name}"
        ));
    }
    await_success(laptop, "! hopmesh can laptop wire:db");
    wait_until("the policy refuses the wire", DEADLINE, || {
        refusal(laptop, connect).find("wire:db")
    });

    laptop.shell("dpkg --install /root/hopmesh.deb");
    nas.shell("hopmesh tag laptop blue");
    await_success(laptop, "hopmesh can laptop wire:db | grep db.rego");
    await_success(laptop, connect);
    await_success(laptop, "ip netns exec test ping -c1 10.9.0.1");
}

/// Repeats a line of shell until it succeeds.
fn await_success(machine: &Booted, line: &str) {
    wait_until(line, DEADLINE, || {
        (machine.run(&["sh", "-c", line]).code == Some(0)).then_some(())
    });
}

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

    let mut ada = Booted::start(&net);
    for package in ["hopmesh", "hopmesh-nsm"] {
        ada.put(&build(package), &format!("root/{package}.deb"));
    }
    install(&ada, "hopmesh.deb");
    ada.shell(&format!(
        "hopmesh join {} && systemctl stop hopmesh@home",
        server.invite(&[])
    ));
    let before = snapshot(&ada);
    install(&ada, "hopmesh-nsm.deb");
    let unit = PAGE
        .split("```")
        .find_map(|block| block.strip_prefix("ini"))
        .expect("the page has a unit");
    ada.shell(&format!(
        "echo '{unit}' >/run/systemd/system/db-wire.service"
    ));
    ada.shell("systemctl start hopmesh@home && systemctl enable --now hopmesh-nsm@home");
    wait_until("the wire is up", DEADLINE, || {
        ada.run(&["systemctl", "start", "db-wire"])
            .code
            .filter(|code| *code == 0)
    });

    let listener = database
        .enter(|| TcpListener::bind("172.20.0.1:7"))
        .unwrap();
    listener.set_nonblocking(true).unwrap();
    ada.shell(ECHO);
    let (mut stream, _) = wait_until("the client connects", DEADLINE, || listener.accept().ok());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let first = device(&ada);
    for (round, unit) in (1..).zip([
        "hopmesh@home",
        "hopmesh-nsm@home",
        "hopmesh-wire-helper",
        "hopmesh@home",
    ]) {
        ada.shell(&format!("systemctl kill --signal KILL {unit}"));
        let mut echoed = [0; 10_000];
        stream
            .write_all(&[round; 10_000])
            .and_then(|()| stream.read_exact(&mut echoed))
            .expect(unit);
        assert_eq!(echoed, [round; 10_000]);
        wait_until("the manager lists the wire", DEADLINE, || {
            ada.run(&["hopmesh", "wire", "list"])
                .stdout
                .find("172.20.0.2")
        });
        assert_eq!(device(&ada), first, "{unit}");
    }

    stop_the_unit(&ada);
    make_permanent(&ada);
    keep_permanent(&ada);
    reboot_and_close(&mut ada);
    fail_to_take_over(&ada);

    // These agents run outside any unit. The exit's agent has an interface and rules on the host,
    // and enables forwarding there.
    ada.shell("mount -o remount,bind,rw /proc/sys");
    use_the_hosts_namespace(&ada);
    for command in [
        "offer internet --exit",
        "connect db --netns app --interface db",
    ] {
        wait_until(command, DEADLINE, || {
            ada.run(&["sh", "-c", &format!("hopmesh wire {command}")])
                .code
                .filter(|code| *code == 0)
        });
    }
    ada.shell("apt-get purge --yes hopmesh-nsm");
    assert_eq!(device(&ada), "");
    ada.shell("systemctl stop hopmesh@home hopmesh-killswitch@home");
    only_the_user_is_left(&ada, &before, "hopmesh-nsm");
}

/// The README's unit cannot be taken over, and its device ends with it or with the node.
fn stop_the_unit(ada: &Booted) {
    let error = refusal(
        ada,
        "hopmesh wire connect db --netns app --interface db --permanent",
    );
    assert!(error.contains("or in a unit"), "{error}");
    ada.shell("systemctl stop echo db-wire");
    wait_until("systemd has dropped the device", DEADLINE, || {
        device(ada).is_empty().then_some(())
    });
    ada.shell("systemctl start db-wire && systemctl stop hopmesh@home");
    wait_until("a stopped node keeps no device", DEADLINE, || {
        device(ada).is_empty().then_some(())
    });
    ada.shell(
        "systemctl stop db-wire && rm /run/systemd/system/db-wire.service && systemctl start \
         hopmesh@home",
    );
}

/// The index and addresses of the interface `db` in the namespace `app`.
fn device(ada: &Booted) -> String {
    ada.run(&[
        "ip", "netns", "exec", "app", "ip", "-oneline", "address", "show", "db",
    ])
    .stdout
}

/// Has only the permanent wires and offers while the manager does not run.
fn list(ada: &Booted) -> Value {
    ada.run(&["hopmesh", "wire", "list", "--json"])
        .stdout
        .parse()
        .unwrap_or_default()
}

/// The state of each permanent wire and offer.
fn states(ada: &Booted) -> Vec<Value> {
    list(ada)["permanent"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|one| one["state"].clone())
        .collect()
}

fn refusal(ada: &Booted, line: &str) -> String {
    let done = ada.run(&["sh", "-c", line]);
    assert_eq!(done.code, Some(1), "{line}: {}{}", done.stdout, done.stderr);
    done.stderr
}

/// Adds a permanent wire and a permanent offer.
fn make_permanent(ada: &Booted) {
    let connect = "hopmesh wire connect db --netns app --interface db --permanent";
    wait_until("the wire is up", DEADLINE, || {
        ada.run(&["sh", "-c", connect.trim_end_matches("--permanent")])
            .code
            .filter(|code| *code == 0)
    });
    let before = device(ada);
    let error = refusal(ada, &format!("{connect} --exclude 10.0.0.0/8"));
    assert!(error.contains("runs with other arguments"), "{error}");
    let output = ada.shell(connect);
    assert_eq!(device(ada), before, "the running wire becomes permanent");
    assert!(
        output.contains("Connected to db") && output.contains("after a reboot"),
        "{output}"
    );
    ada.shell(&format!(
        "ip netns add site && hopmesh wire offer web --netns site --label 'k={LABEL}' --permanent"
    ));

    let nobody = as_nobody().join(" ");
    let id = list(ada)["wires"][0]["id"]
        .as_str()
        .expect("the wire has an ID")
        .to_owned();
    for (line, reason) in [
        (connect, "already permanent"),
        (
            "hopmesh wire offer other --netns=app --permanent",
            "is permanent in this namespace",
        ),
        (
            "hopmesh wire connect db --netns site --permanent",
            "is permanent in this namespace",
        ),
        (
            &format!("{connect} --resolv-conf /dev/shm/resolv.conf"),
            "can change /dev/shm",
        ),
        (
            &format!("ln -s /dev/shm /run/link && {connect} --resolv-conf /run/link/file"),
            "can change /dev/shm",
        ),
        (
            "hopmesh wire connect missing --netns app --permanent",
            "no endpoint offers",
        ),
        (
            "hopmesh wire connect db --netns typo --permanent",
            "cannot find the network namespace",
        ),
        (
            "ip netns exec site hopmesh wire offer db --host --permanent",
            "name this namespace",
        ),
        (&format!("{nobody} {connect}"), "use sudo"),
        (
            &format!("{nobody} hopmesh wire remove {id}"),
            "close it with sudo",
        ),
    ] {
        let error = refusal(ada, line);
        assert!(error.contains(reason), "{line}: {error}");
    }
    ada.shell(HANG_UP);
    assert_eq!(states(ada), ["up", "up"]);

    let unit = format!("hopmesh-wire@home-{id}");
    ada.shell(&format!("systemctl kill --signal KILL {unit}"));
    wait_until("the agent is ready again", DEADLINE, || {
        ada.shell(&format!("journalctl --unit {unit}"))
            .matches("Connected to db")
            .nth(1)
            .map(drop)
    });
    assert_eq!(device(ada), before, "a restarted agent keeps its wire");
    // The units of permanent wires start the manager.
    ada.shell("systemctl disable hopmesh-nsm@home");
}

/// Checks that a member of the group closes only its own wire, and that an upgrade restarts the
/// agents.
fn keep_permanent(ada: &Booted) {
    let member = "setpriv --reuid 65534 --regid hopmesh --clear-groups env \
        XDG_RUNTIME_DIR=/dev/shm/member hopmesh wire";
    ada.shell(&format!(
        "{member} connect db --netns site && {member} remove db && rm -r /dev/shm/member"
    ));
    assert_eq!(states(ada), ["up", "up"]);
    assert_eq!(list(ada)["wires"].as_array().map(Vec::len), Some(1));

    let agents = || ada.shell("systemctl show --property InvocationID --value 'hopmesh-wire@*'");
    let connections = || {
        ada.shell("journalctl --unit 'hopmesh-wire@*'")
            .matches("Connected to db")
            .count()
    };
    let before = agents();
    let connections_before = connections();
    let device_before = device(ada);
    ada.shell("dpkg --install /root/hopmesh-nsm.deb");
    wait_until("the wire's agent is ready", DEADLINE, || {
        (connections() > connections_before).then_some(())
    });
    assert_eq!(device(ada), device_before, "an upgrade keeps the wire");
    wait_until("both are up again", 2 * DEADLINE, || {
        (states(ada) == ["up", "up"]).then_some(())
    });
    assert!(
        before.split_whitespace().all(|id| !agents().contains(id)),
        "{before}"
    );
}

/// Checks that both return after a reboot, and closes the wire. The offer remains for the purge.
fn reboot_and_close(ada: &mut Booted) {
    let addresses = list(ada)["wires"][0]["addresses"].clone();
    ada.reboot();
    wait_until("the offer waits for its namespace", 2 * DEADLINE, || {
        (states(ada) == ["up", "down"]).then_some(())
    });
    let status = ada.run(&["hopmesh", "status"]).stdout;
    assert!(
        status.contains("permanent offer web-") && !status.contains("permanent wire"),
        "{status}"
    );
    ada.shell("ip netns add site");
    wait_until("both have returned", 2 * DEADLINE, || {
        (states(ada) == ["up", "up"]).then_some(())
    });
    assert_eq!(list(ada)["wires"][0]["addresses"], addresses);
    ada.shell("ip netns exec app bash -c 'exec <>/dev/tcp/172.20.0.1/7'");
    assert_eq!(list(ada)["services"][1]["labels"]["k"], LABEL);
    print!("{}", ada.shell("hopmesh wire list"));
    ada.shell("hopmesh wire remove db");
    assert_eq!(states(ada), ["up"]);
    let files = ada.shell(
        "find /etc/systemd /var/lib/hopmesh-wire -name 'hopmesh-wire@*' -o -name '*.addresses'",
    );
    assert_eq!(
        files.lines().count(),
        2,
        "only the offer's unit and its link remain: {files}"
    );
    wait_until("the closed wire has ended", DEADLINE, || {
        device(ada).is_empty().then_some(())
    });
    ada.shell("systemctl stop 'hopmesh-wire@*' hopmesh-nsm@home");
    assert_eq!(states(ada), ["down"], "the list needs no manager");
    ada.shell("systemctl start --all 'hopmesh-wire@*'");
    wait_until("the offer is up again", DEADLINE, || {
        (states(ada) == ["up"]).then_some(())
    });
}

/// Checks that the takeover finds the second of two equal wires, and reports its end if the unit
/// cannot start.
fn fail_to_take_over(ada: &Booted) {
    let connect = "hopmesh wire connect db --netns app --json";
    let [first, second] = [(); 2].map(|()| {
        ada.shell(connect)
            .parse::<Value>()
            .expect("the output is JSON")["id"]
            .clone()
    });
    let folder = "/run/systemd/system/hopmesh-wire@.service.d";
    ada.shell(&format!("hopmesh wire remove {first} && mkdir {folder}"));
    ada.shell(&format!(
        "printf '[Service]\\nExecStartPre=false\\n' >{folder}/fail.conf"
    ));
    let error = refusal(ada, &format!("{connect} --permanent >&2"));
    assert!(error.contains("the running wire has ended"), "{error}");
    ada.shell(&format!(
        "rm -r {folder} && systemctl daemon-reload && hopmesh wire remove {second}"
    ));
}

/// Adds a permanent exit and a permanent wire without `--netns`, and closes both.
fn use_the_hosts_namespace(ada: &Booted) {
    for command in ["offer out --exit", "connect db --host"] {
        ada.shell(&format!("hopmesh wire {command} --permanent"));
    }
    assert_eq!(states(ada), ["up"; 3]);

    // Version 0.3 has stored such a wire without the option.
    ada.shell(
        r#"cd /etc/systemd/system; unit=$(grep -l -e --host hopmesh-wire@*)
        systemctl stop $unit && sed -i 's/[ ,]"--host"//' $unit && ! grep -e --host $unit &&
        systemctl daemon-reload && systemctl start $unit"#,
    );
    wait_until("the stored wire is up again", 2 * DEADLINE, || {
        (states(ada) == ["up"; 3]).then_some(())
    });
    let error = refusal(ada, "hopmesh wire connect db --host --permanent");
    assert!(error.contains("already permanent"), "{error}");
    ada.shell(
        "bash -c 'exec <>/dev/tcp/172.20.0.1/7' && hopmesh wire remove out && hopmesh wire remove db",
    );
}
