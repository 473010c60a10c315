//! `hopmesh dns` with the real daemon, the C library, dig, and dnsmasq as the name servers.

use netns_tests::{
    DEADLINE, Echo, Lab, Machine, OwnEtc, Process, await_output, wait_until, with_mount,
};
use rustix::fs::{XattrFlags, getxattr, setxattr};

/// Starts dnsmasq at all addresses of a machine. It resolves the names below `domain` to `address`.
fn dnsmasq(machine: &Machine, etc: &[&str], domain: &str, address: &str) -> Process {
    let rule = format!("--address=/{domain}/{address}");
    let server = machine.start(
        &[
            etc,
            &[
                "dnsmasq",
                "-d",
                "-u",
                "root",
                "-C",
                "/dev/null",
                "--no-hosts",
                &rule,
            ],
        ]
        .concat(),
    );
    server
        .wait_stderr(DEADLINE, |text| text.contains("started").then_some(()))
        .expect("dnsmasq must start");
    server
}

/// Waits until a command prints the word `expected`.
fn await_answer(machine: &Machine, etc: &OwnEtc, command: &str, expected: &str) {
    let words: Vec<&str> = etc.wrap().into_iter().chain(command.split(' ')).collect();
    wait_until(
        &format!("`{command}` on {} prints {expected}", machine.name()),
        DEADLINE,
        || {
            machine
                .run(&words)
                .stdout
                .split_whitespace()
                .any(|word| word == expected)
                .then_some(())
        },
    );
}

#[test]
fn records_and_name_servers_apply_until_the_owner_refuses_them() {
    let lab = Lab::new();
    let [admin, laptop, pihole, provider] =
        ["admin", "laptop", "pihole", "provider"].map(|name| lab.machine(name));
    let resolv_conf = format!(
        "nameserver {}\n",
        provider.underlay4().expect("the lab has IPv4")
    );
    let _provider = dnsmasq(
        &provider,
        &OwnEtc::new(&provider, "").wrap(),
        "example",
        "203.0.113.1",
    );
    admin.up();
    let [etc, pihole_etc] = [&laptop, &pihole].map(|machine| {
        let etc = OwnEtc::new(machine, &resolv_conf);
        let join = ["join", &admin.invite(&[]), "--machine-name", machine.name()];
        machine.adopt(machine.launch(&etc.wrap(), &join, None));
        etc
    });
    // Its upstream is its host's resolver, which is the node.
    let filter = dnsmasq(&pihole, &pihole_etc.wrap(), "ads.example", "203.0.113.2");
    let office = lab.office("office", [192, 168, 9]);
    office.plug(&admin);
    let server = office.machine("server");
    let _office = dnsmasq(
        &server,
        &OwnEtc::new(&server, "").wrap(),
        "corp.example",
        "192.168.9.77",
    );
    admin.json(&["route", "advertise", "192.168.9.0/24"]);
    admin.json(&["route", "approve", "admin", "192.168.9.0/24"]);

    let address = server.underlay4().expect("the office has IPv4").to_string();
    for change in [
        &["add", "printer", "A", "192.168.9.20"][..],
        &["add", "printer", "AAAA", "fd09::20"],
        &["add", "printer", "TXT", "upstairs"],
        &["add", "docs", "CNAME", "www.example"],
        &["add", "print.example", "CNAME", "printer"],
        &["forward", "corp.example", &address],
        &["forward", "everything", "pihole"],
    ] {
        admin.json(&[&["dns"], change].concat());
    }
    for (command, expected) in [
        ("getent ahostsv4 ads.example", "203.0.113.2"),
        ("getent ahostsv4 www.example", "203.0.113.1"),
        ("getent ahostsv4 pc.corp.example", "192.168.9.77"),
        ("getent ahostsv4 printer", "192.168.9.20"),
        ("getent ahostsv4 print.example", "192.168.9.20"),
        ("getent ahostsv4 docs", "203.0.113.1"),
        ("dig +short printer.home.internal AAAA", "fd09::20"),
        ("dig +short +tcp printer.home.internal TXT", "\"upstairs\""),
    ] {
        await_answer(&laptop, &etc, command, expected);
    }
    let listed = pihole.json(&["dns"]).to_string();
    assert!(
        listed.contains("this machine is the name server"),
        "{listed}"
    );
    assert!(
        laptop
            .hopmesh(&["dns", "remove", "printer"])
            .stdout
            .contains("only an admin")
    );

    admin.stop();
    laptop.configure_resolver("[dns]\naccept = 'zone'\n");
    laptop.json(&["reload"]);
    await_answer(&laptop, &etc, "dig +short ads.example", "203.0.113.1");
    await_answer(&laptop, &etc, "getent ahostsv4 printer", "192.168.9.20");
    let status = laptop.status()["dns"].to_string();
    assert!(status.contains("4 of 7 entries"), "{status}");

    laptop.configure_resolver("");
    laptop.json(&["reload"]);
    await_answer(&laptop, &etc, "dig +short ads.example", "203.0.113.2");
    drop(filter);
    await_answer(&laptop, &etc, "dig +short ads.example", "203.0.113.1");
    laptop.stop();
    assert_eq!(etc.resolv_conf(), resolv_conf);
}

#[test]
fn an_alias_without_a_target_is_reported_until_an_admin_delegates_the_name() {
    let lab = Lab::new();
    let [admin, nas] = ["admin", "nas"].map(|name| lab.machine(name));
    let server = format!("@{}", admin.up().v4);
    let address = nas.join(&admin.invite(&[])).v4;
    let _media = Echo::start(&nas, 8096);

    let added = admin.json(&["dns", "add", "films", "CNAME", "media"]);
    let obstacle = added["entries"][0]["obstacle"].to_string();
    assert!(obstacle.contains("media does not exist"), "{added}");

    admin.json(&["delegate", "nas", "media"]);
    await_output(&nas, "publish media --port 8096", "media");
    wait_until("films leads to nas", DEADLINE, || {
        let answer = admin.run(&["dig", "+short", &server, "films.home.internal"]);
        answer.stdout.find(&address.to_string())
    });

    let listed = admin.json(&["dns"]);
    assert_eq!(listed["entries"][0]["name"], "films.home.internal");
    assert!(listed["entries"][0]["obstacle"].is_null(), "{listed}");
}

#[test]
fn short_names_of_admins_beat_local_names_and_overtake_a_fast_nxdomain() {
    let lab = Lab::new();
    let [nas, router] = ["nas", "router"].map(|name| lab.machine(name));
    let options = [
        "-d",
        "-u",
        "root",
        "-C",
        "/dev/null",
        "--no-hosts",
        "--no-resolv",
        "--local=/#/",
    ];
    let record = "--host-record=desktop,desktop.lan,tv,office.home.internal,203.0.113.9";
    let server = router.start(&[&["dnsmasq", record], &options[..]].concat());
    server
        .wait_stderr(DEADLINE, |text| text.contains("started").then_some(()))
        .expect("dnsmasq must start");
    let local_server = router.underlay4().expect("the lab has IPv4");
    let etc = OwnEtc::new(&nas, &format!("search lan\nnameserver {local_server}\n"));
    nas.adopt(nas.launch(&etc.wrap(), &["up", "--machine-name", "nas"], None));
    nas.json(&["dns", "add", "desktop", "A", "192.168.9.20"]);
    nas.json(&["dns", "add", "printer", "A", "192.168.9.21"]);
    await_answer(&nas, &etc, "getent ahostsv4 printer", "192.168.9.21");

    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/look-up.c");
    let program = nas.folder().join("look-up").display().to_string();
    for compiler in [&["gcc"][..], &["musl-gcc", "-static"]] {
        let _ = nas
            .run(&[compiler, &["-o", &program, source]].concat())
            .ok();
        for (name, address) in [
            ("printer", "192.168.9.21"),
            ("desktop", "192.168.9.20"),
            ("desktop.lan", "203.0.113.9"),
            ("tv", "203.0.113.9"),
            ("nobody", ""),
            ("printer.home.internal", "192.168.9.21"),
        ] {
            let found = nas.run(&[&etc.wrap()[..], &[&program, name]].concat());
            assert_eq!(found.stdout, address, "{name} with {compiler:?}");
        }
    }
    // A program that chooses its server reaches it.
    await_answer(
        &nas,
        &etc,
        &format!("host -t A office.home.internal {local_server}"),
        "203.0.113.9",
    );
}

#[test]
fn the_other_rules_apply_if_nft_rejects_those_for_musl() {
    let lab = Lab::new();
    let nas = lab.machine("nas");
    let etc = OwnEtc::new(&nas, "nameserver 192.0.2.53\n");
    let folder = nas.folder().display().to_string();
    let script = format!("#!/bin/sh\nsed s/@askers/@unknown/ | {folder}/nft \"$@\"\n");
    std::fs::write(nas.folder().join("old-nft"), script).unwrap();
    let old_nft = with_mount(&format!(
        "cp /usr/sbin/nft {folder} && chmod +x {folder}/old-nft && mount --bind {folder}/old-nft \
         /usr/sbin/nft"
    ));
    let wrap: Vec<&str> = old_nft
        .iter()
        .map(String::as_str)
        .chain(etc.wrap())
        .collect();
    nas.adopt(nas.launch(&wrap, &["up", "--machine-name", "nas"], None));
    nas.json(&["dns", "add", "printer", "A", "192.168.9.21"]);
    await_answer(
        &nas,
        &etc,
        "getent ahostsv4 printer.home.internal",
        "192.168.9.21",
    );
    let rules = nas.run(&["nft", "list", "ruleset"]).stdout;
    assert!(
        rules.contains("chain asked") && !rules.contains("chain names"),
        "{rules}"
    );
    let problems = &nas.status()["problems"];
    assert!(
        problems[0].to_string().contains("Programs with musl") && problems[1].is_null(),
        "{problems}"
    );
}

#[test]
fn a_killed_node_refuses_queries_so_that_programs_try_the_next_server_at_once() {
    let lab = Lab::new();
    let nas = lab.machine("nas");
    let etc = OwnEtc::new(&nas, "nameserver 192.0.2.53\n");
    nas.adopt(nas.launch(&etc.wrap(), &["up", "--machine-name", "nas"], None));
    wait_until("the node sets its rules", DEADLINE, || {
        nas.run(&["nft", "list", "ruleset"])
            .stdout
            .contains("chain names")
            .then_some(())
    });
    nas.kill();
    await_answer(&nas, &etc, "dig +time=1 +tries=1 www.example", "refused");
}

#[test]
fn resolv_conf_keeps_its_selinux_label() {
    const LABEL: &[u8] = b"system_u:object_r:net_conf_t:s0\0";
    let lab = Lab::new();
    let nas = lab.machine("nas");
    let etc = OwnEtc::new(&nas, "nameserver 192.0.2.53\n");
    let path = nas.folder().join("etc/resolv.conf");
    setxattr(&path, "security.selinux", LABEL, XattrFlags::empty()).unwrap();
    nas.adopt(nas.launch(&etc.wrap(), &["up", "--machine-name", "nas"], None));
    wait_until("the node adds its lines", DEADLINE, || {
        etc.resolv_conf().contains("hopmesh").then_some(())
    });
    let mut label = [0; LABEL.len()];
    getxattr(&path, "security.selinux", &mut label).unwrap();
    assert_eq!(label, LABEL);
}

#[test]
fn an_open_network_gets_no_search_domain_and_no_entries() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let etc = OwnEtc::new(&a, "nameserver 192.0.2.53\n");
    a.adopt(a.launch(&etc.wrap(), &["up", "--open", "--machine-name", "a"], None));
    assert!(
        etc.resolv_conf().contains("nameserver 127.77.") && !etc.resolv_conf().contains("search")
    );
    let added = a
        .json(&["dns", "add", "bank.example", "A", "192.0.2.9"])
        .to_string();
    assert!(added.contains("an open network needs"), "{added}");
}
