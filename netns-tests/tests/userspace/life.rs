//! A user starts, finds and stops a node.

use netns_tests::{DEADLINE, Lab, as_nobody, refused, wait_until, with_mount};
use serde_json::json;

#[test]
fn a_node_without_privileges_answers_pings_and_names_and_keeps_its_mode() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let b = lab.machine("b");
    let up = a.up();
    let joined = b.join_userspace(&a.invite(&[]));
    a.await_ping(joined.v4.into(), DEADLINE);
    for transport in ["+notcp", "+tcp"] {
        let answer = a
            .run(&[
                "dig",
                "+short",
                transport,
                &format!("@{}", joined.v4),
                "a.home.internal",
            ])
            .ok();
        assert_eq!(answer.trim(), up.v4.to_string());
    }
    b.stop();
    b.run_node(&["up"]);
    a.await_ping(joined.v4.into(), DEADLINE);
    let status = b.status();
    assert_eq!(
        (&status["is_userspace"], &status["problems"]),
        (&json!(true), &json!([]))
    );
}

#[test]
fn a_node_in_userspace_joins_beside_a_member_with_a_tun_device() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    let (joined, _node) = a.run_node_in(
        "home",
        &["join", &a.invite(&[]), "--userspace", "--machine-name", "b"],
    );
    a.await_ping(joined.v4.into(), DEADLINE);
}

#[test]
fn a_node_in_userspace_uses_the_subnets_that_the_machines_own_node_has_routes_to() {
    let lab = Lab::new();
    let (router, _, b, _) = lab.pair();
    router.json(&["route", "advertise", "10.9.9.0/24"]);
    router.json(&["route", "approve", "a", "10.9.9.0/24"]);
    let is_active = |listed: &str| listed.contains("\"active\"").then_some(());
    wait_until("the machine has the route", DEADLINE, || {
        is_active(&b.hopmesh(&["route", "list"]).stdout)
    });
    let (_, _node) = b.run_node_in(
        "home",
        &[
            "join",
            &router.invite(&[]),
            "--userspace",
            "--machine-name",
            "u",
        ],
    );
    let ask = |args: &[&str]| b.launch_in("home", args).done(DEADLINE).ok();
    wait_until("the user has the route", DEADLINE, || {
        is_active(&ask(&["route", "list"]))
    });
    let status = ask(&["status"]);
    assert!(!status.contains("overlaps"), "{status}");
}

#[test]
fn a_switch_to_userspace_needs_an_open_kill_switch_and_leaves_nothing_behind() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let tables = || b.run(&["nft", "list", "tables"]).ok();
    a.json(&["exit", "offer"]);
    wait_until("the exit is known", DEADLINE, || {
        b.hopmesh(&["exit", "use", "a"])
            .code
            .filter(|code| *code == 0)
    });
    b.kill();
    b.refused(&["up", "--userspace"], &["exit use none"]);
    assert!(tables().contains("hopmesh-home-exit"));
    b.json(&["exit", "use", "none"]);
    b.run_node(&["up", "--userspace"]);
    assert_eq!(tables(), "");
    assert_eq!(
        b.run(&["ip", "rule"]).ok().lines().count(),
        3,
        "only the kernel's own rules"
    );
}

#[test]
fn empty_variables_are_ignored() {
    let lab = Lab::new();
    let empty = [
        "env",
        "HOPMESH_NETWORK=",
        "HOPMESH_STATE_DIR=",
        "HOPMESH_CONFIG=",
    ];
    lab.machine("a")
        .refused_under(&empty, &["status"], &["no daemon"]);
}

#[test]
fn a_user_without_a_home_finds_the_node_and_trusts_no_planted_directory() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let shared = a.folder().join("tmp");
    let root = shared.join("hopmesh-65534");
    let _ = a
        .run(&[
            "install",
            "-d",
            "-m",
            "1777",
            &shared.to_string_lossy(),
            &root.to_string_lossy(),
        ])
        .ok();
    let mount = with_mount(&format!("mount --bind {} /var/tmp", shared.display()));
    let mount = mount.each_ref().map(String::as_str);
    let binary = a.public_binary().display().to_string();
    let start =
        |args: &[&str]| a.start(&[&mount[..], &as_nobody(), &[&binary, "--json"], args].concat());
    refused(
        start(&["up", "--userspace"]).done(DEADLINE),
        &["another user", "XDG_STATE_HOME"],
    );
    std::fs::remove_dir(&root).unwrap();
    a.adopt(start(&["--network", "lab", "up", "--userspace"]));
    let doctor = start(&["doctor"]).done(DEADLINE).ok();
    assert!(!doctor.contains("sudo"), "{doctor}");
    let _ = start(&["down"]).done(DEADLINE).ok();
    let _ = a.ended(DEADLINE).ok();
    assert!(
        !refused(start(&["status"]).done(DEADLINE), &["network lab"])
            .stderr
            .contains("sudo")
    );
    assert_eq!(a.adopt(start(&["up"])).json["proxy"], "127.0.0.1:1080");
    let _ = start(&["leave", "--force"]).done(DEADLINE).ok();
    let _ = a.ended(DEADLINE).ok();
}

#[test]
fn auto_falls_back_to_userspace_even_in_a_directory_with_a_long_path() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.become_nobody();
    a.configure("[interface]\nmode = 'auto'\n");
    let state = a.state_dir().join("x".repeat(120));
    let _taken = a.enter(|| std::net::TcpListener::bind("127.0.0.1:1080").unwrap());
    assert_eq!(
        a.adopt(a.launch_at(&state, &["up"])).json["proxy"],
        "127.0.0.1:1081"
    );
    let _ = a
        .launch_at(&state, &["leave", "--force"])
        .done(DEADLINE)
        .ok();
    let _ = a.ended(DEADLINE).ok();
    refused(
        a.launch_at(&state, &["status"]).done(DEADLINE),
        &["no daemon"],
    );
}
