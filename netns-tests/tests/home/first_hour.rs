//! A new user's first hour: the verdict on reachability, a join that fails, and the settings.

use std::net::UdpSocket;
use std::time::Duration;

use netns_tests::{Internet, Lab, Machine, NatKind, Plan, refused, wait_until};
use serde_json::{Value, json};

use super::{Home, PATIENCE, await_health, await_output};

/// The lab has no public DHT, and its routers map no ports.
const WITHOUT_HELP: &str = "[dht]\nenabled = false\n[port_mapping]\nenabled = false\n";
/// Longer than the time for which a join waits for an answer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(90);

/// Waits for a verdict, and checks that the other commands agree. A verdict changes as the
/// machine learns more, so only one that holds before and after those commands counts.
pub(super) fn await_verdict(machine: &Machine, code: &str) -> Value {
    let outside = || machine.status()["outside"].take();
    let (verdict, netcheck, doctor) = wait_until(code, 2 * PATIENCE, || {
        let verdict = Some(outside()).filter(|verdict| verdict["code"] == code)?;
        let netcheck = machine.json(&["netcheck"]);
        let doctor = machine.hopmesh(&["doctor"]).stdout;
        (outside() == verdict).then_some((verdict, netcheck, doctor))
    });
    assert_eq!(netcheck["outside"], verdict);
    let summary = verdict["summary"].as_str().expect("it is text");
    assert!(doctor.contains(summary), "{doctor}");
    verdict
}

#[test]
fn following_the_verdict_makes_a_server_behind_a_nat_reachable() {
    let internet = Internet::new();
    let router = internet.home(Plan::new(NatKind::PortRestricted).subnet(1));
    let cafe = internet.home(Plan::new(NatKind::PortRestricted).subnet(2));
    let (nas, laptop) = (router.machine("nas"), cafe.machine("laptop"));
    nas.configure(WITHOUT_HELP);
    laptop.configure(WITHOUT_HELP);
    let up = nas.up();

    let verdict = await_verdict(&nas, "no-open-port");
    assert_eq!(up.json["outside"], verdict);
    let invite = nas.json(&["invite"]);
    assert_eq!(invite["outside"], verdict);
    assert_eq!(nas.problems(), Vec::<String>::new());

    let join = ["join", invite["invite"].as_str().unwrap()];
    let failed = laptop.launch(&[], &join, None).done(JOIN_TIMEOUT);
    let reply: Value = serde_json::from_str(&failed.stdout).unwrap();
    let error = reply["error"].as_str().unwrap();
    assert!(error.contains("in a local network"), "{error}");
    assert!(!error.contains("firewall"), "{error}");
    assert!(error.len() <= 5 * 75, "{error}");

    let port = verdict["fields"]["port"].as_str().unwrap();
    router.forward_port("udp", port.parse().unwrap(), nas.underlay4().unwrap());
    let address = format!("{}:{port}", router.wan4());
    let set = nas.json(&["set", "addresses.advertise", &address]);
    assert_eq!(set["applied"], "now");
    await_verdict(&nas, "untested");

    laptop.join(&nas.invite(&[]));
    assert_eq!(await_verdict(&nas, "dialled")["verdict"], "reachable");
    // The laptop learns of the open port only if a dial-back has tested it.
    let code = laptop.status()["outside"]["code"].take();
    assert!(code == "maybe-punched" || code == "connected", "{code}");

    // To the server, a laptop without a network looks like one that sleeps.
    cafe.unplug();
    await_verdict(&laptop, "nobody-answers");
    await_verdict(&nas, "untested");
    assert_eq!(nas.problems(), Vec::<String>::new());
}

#[test]
fn a_setting_is_checked_and_applied_and_a_rejected_one_changes_nothing() {
    let home = Home::new();
    let nas = &home.nas;
    let file = "/etc/hopmesh/home.toml";
    // The service must be able to read what a strict umask would hide.
    nas.shell("umask 077; hopmesh set log.level info");
    nas.shell(&format!(
        "printf '# Mine.\\n[lan]\\nenabled = true # why not\\n' >{file}"
    ));

    assert_eq!(
        nas.shell("hopmesh set lan.enabled false").lines().count(),
        1
    );
    assert_eq!(nas.shell("hopmesh get lan.enabled"), "false\n");
    let text = nas.shell(&format!("cat {file}"));
    assert_eq!(text, "# Mine.\n[lan]\nenabled = false # why not\n");
    nas.shell("hopmesh unset lan.enabled");
    assert_eq!(nas.shell("hopmesh get lan.enabled"), "true\n");

    let keys = "lan.enabled hop.enabled dht.enabled";
    nas.shell(&format!(
        "for key in {keys}; do hopmesh set $key false & done; wait"
    ));
    let values = nas.shell(&format!(
        "for key in {keys}; do hopmesh get $key; hopmesh unset $key >/dev/null; done"
    ));
    assert_eq!(values, "false\n".repeat(3), "no change may be lost");

    nas.shell("hopmesh set stream.proxy http://ada:secret@proxy.example.org:3128");
    assert_eq!(
        nas.shell(&format!("stat -c '%G %a' {file}")),
        "hopmesh 640\n"
    );
    nas.shell(&format!("hopmesh unset stream.proxy; ! grep secret {file}"));

    let useless = nas.shell("hopmesh set https.certificates /etc/none.pem");
    assert!(useless.contains("cannot be used"), "{useless}");
    nas.shell("hopmesh unset https.certificates");

    let restarted = nas.shell("hopmesh set listen.port 4000");
    assert!(restarted.contains("has restarted"), "{restarted}");
    await_output(nas, "ss -uln", ":4000 ");

    let before = nas.shell(&format!("cat {file}"));
    let _rival = home.machines[0]
        .enter(|| UdpSocket::bind("0.0.0.0:5000"))
        .unwrap();
    let set = |key, value| nas.run(&["hopmesh", "--json", "set", key, value]);
    refused(
        set("listen.port", "5000"),
        &["was not changed", "did not start"],
    );
    for (key, value) in [("listen.port", "many"), ("listen.prot", "1")] {
        let done = set(key, value);
        assert_eq!(done.code, Some(2), "{}", done.stderr);
        assert!(done.stderr.contains("listen.port"), "{}", done.stderr);
    }
    assert_eq!(nas.shell(&format!("cat {file}")), before);
    await_output(nas, "ss -uln", ":4000 ");
    await_output(nas, "curl -sS -m 3 http://laptop:9000", "hello");
    await_health(nas);
}

#[test]
fn a_desktop_user_chooses_an_exit_but_cannot_change_the_network() {
    let home = Home::new();
    let nas = &home.nas;
    nas.shell("useradd -m ada && hopmesh --network lab up && hopmesh --network lab down");
    home.laptop.shell("hopmesh exit offer");
    let ada = |line: &str| {
        let line = format!("hopmesh --network home --json {line}");
        nas.run(&["su", "-l", "ada", "-c", &line])
    };

    let listed: Value = serde_json::from_str(&ada("network list").ok()).unwrap();
    let state = |at: usize| {
        json!([
            listed["networks"][at]["name"],
            listed["networks"][at]["is_up"]
        ])
    };
    assert_eq!(
        [state(0), state(1)],
        [json!(["home", true]), json!(["lab", false])]
    );
    let _ = ada("get").ok();

    await_output(nas, "hopmesh --network home exit list", "laptop");
    refused(ada("exit use laptop"), &["desktop.users"]);
    nas.shell("hopmesh --network home set desktop.users ada");
    let _ = ada("exit use laptop").ok();
    let _ = ada("exit use none").ok();
    for forbidden in [
        "revoke laptop --yes",
        "leave",
        "down",
        "invite",
        "exit offer",
        "set viewers.enabled false",
    ] {
        refused(ada(forbidden), &["sudo"]);
    }

    nas.shell("systemd-run --uid ada --unit console hopmesh --network home web");
    await_output(nas, "journalctl -u console", "http://");

    // These are the variables that sudo sets.
    nas.shell(
        "cd /home/ada; SUDO_UID=$(id -u ada) SUDO_GID=$(id -g ada) \
         hopmesh --network home bug-report --output report",
    );
    assert_eq!(nas.shell("stat -c '%U %a' /home/ada/report"), "ada 600\n");
}

#[test]
fn a_neighbour_that_is_connected_over_tcp_does_not_count_as_outside() {
    let lab = Lab::new();
    let (a, _, b, joined) = lab.pair();
    b.shell(
        "nft 'table inet mine {
            chain in { type filter hook input priority 0; udp dport 41820 drop; }
        }'",
    );

    a.await_ping(joined.v4.into(), 2 * PATIENCE);
    wait_until("the machines use TCP", 2 * PATIENCE, || {
        (a.json(&["netcheck"])["tcp"] == "works").then_some(())
    });
    assert_ne!(a.status()["outside"]["code"], "connected");
}
