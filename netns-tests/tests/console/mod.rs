//! The console in Chromium, with real daemons. Each test builds a network, and then runs the script
//! of its name in this folder. With `SCREENSHOTS=FOLDER`, the scripts save pictures there.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hub_netns_tests::Hub;
use netns_tests::{
    AddOn, Crowd, DEADLINE, Echo, Guest, Internet, Lab, LinkConditions, Machine, NatKind, Plan,
    Process, await_output, hopmesh, npm, wait_until,
};
use nsm_netns_tests::Nsm;
use serde_json::{Map, Value, json};
use share_netns_tests::Share;

/// Maximum duration of a script. Each of its steps has a deadline of its own.
const SCRIPT_DEADLINE: Duration = Duration::from_secs(800);
const WEB: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../programs/cli/src/web");

#[test]
fn an_admin_does_the_main_tasks_with_the_keyboard_alone() {
    let lab = Lab::new();
    let [desk, nas, phone] = ["desk", "nas", "phone"].map(|name| lab.machine(name));
    let office = lab.office("office", [192, 168, 9]);
    let _addresses = office.plug(&nas);
    let founder = desk.up();
    let _server = Echo::start(&desk, 8080);
    let script = start_script("tasks", &[&desk, &nas]);
    nas.run_node(&["join", &await_message(&script, "invite")]);
    let _tunnel = Guest::up(&phone, &await_message(&script, "scanned"));
    phone.await_ping(founder.v4.into(), DEADLINE);
    await_message(&script, "stop the daemon");
    desk.stop();
    await_message(&script, "start the daemon");
    desk.up();
    let _ = script.done(SCRIPT_DEADLINE).ok();
}

#[test]
fn every_page_is_accessible_and_fits_both_screens() {
    let internet = Internet::new();
    let site = |kind, subnet, delay_ms| {
        internet.home(
            Plan::new(kind)
                .subnet(subnet)
                .wire(LinkConditions::delay_ms(delay_ms)),
        )
    };
    let home = site(NatKind::PortRestricted, 1, 4);
    let office = site(NatKind::PortRestricted, 9, 7);
    let hotel = site(NatKind::UdpBlocked, 3, 15);
    let [desk, nas, printer] = ["desk", "nas", "print-server"].map(|name| home.machine(name));
    let [gateway, phone] = ["gateway", "phone"].map(|name| internet.public(name));
    let (workshop, laptop) = (office.machine("workshop"), hotel.machine("laptop"));
    gateway.configure("[stream]\nlisten = 443\n");
    gateway.up();
    desk.join(&gateway.invite(&["--role", "admin", "--tag", "it"]));
    for (machine, tag) in [
        (&nas, "server"),
        (&printer, "server"),
        (&workshop, "office"),
        (&laptop, "staff"),
    ] {
        let joined = machine.join(&gateway.invite(&["--tag", tag]));
        desk.await_ping(joined.v4.into(), DEADLINE);
    }
    printer.stop();
    let guest = gateway.json(&["guest", "add", "ana-phone"]);
    let _tunnel = Guest::up(&phone, guest["configuration"].as_str().unwrap());
    let _servers = [
        Echo::start(&nas, 8096),
        Echo::start(&nas, 5432),
        Echo::start(&desk, 8080),
    ];
    let _add_ons = (
        Hub::start(&desk),
        Nsm::start(&desk),
        Share::start(&desk, &[], &[]),
    );
    let _agent = AddOn::start(&desk, &[], &["work", "agent"]);
    let [server, client] = ["server", "client"].map(|name| desk.container(name));
    let offer = desk.launch(
        &[],
        &[
            "wire",
            "offer",
            "database",
            "--foreground",
            "--netns",
            server.namespace(),
        ],
        None,
    );
    offer
        .wait_stdout(DEADLINE, |text| text.find('\n'))
        .expect("the offer must start");
    let _wire = desk.launch(
        &[],
        &[
            "wire",
            "connect",
            "database",
            "--foreground",
            "--netns",
            client.namespace(),
        ],
        None,
    );
    let _ = start_script("pages", &[&desk, &nas, &gateway, &workshop, &laptop])
        .done(SCRIPT_DEADLINE)
        .ok();
}

#[test]
fn a_thousand_machines_are_searched_and_paged() {
    let lab = Lab::new();
    let desk = lab.machine("desk");
    let _network = desk.found_with(Crowd {
        members: 999,
        revoked: 0,
    });
    desk.up();
    let _ = start_script("crowd", &[&desk]).done(SCRIPT_DEADLINE).ok();
}

#[test]
fn an_open_network_offers_only_the_actions_that_suit_it() {
    let lab = Lab::new();
    let [desk, visitor] = ["desk", "visitor"].map(|name| lab.machine(name));
    visitor.join(&desk.run_node(&["up", "--open"]).invite.unwrap());
    let _ = start_script("open", &[&desk, &visitor])
        .done(SCRIPT_DEADLINE)
        .ok();
}

#[test]
fn an_admin_settles_the_decisions_that_do_not_hold() {
    let lab = Lab::new();
    let [desk, deputy] = ["desk", "deputy"].map(|name| lab.machine(name));
    let members = ["nas", "printer", "camera"].map(|name| lab.machine(name));
    let [a, b, ..] = desk.up().v4.octets();
    deputy.join(&desk.invite(&["--role", "admin"]));
    for member in &members {
        member.join(&desk.invite(&[]));
        await_output(&deputy, "machines", member.name());
    }

    // Two admins that do not see each other give away the same name and the same address.
    let address = format!("{a}.{b}.0.50");
    desk.unplug();
    desk.json(&["rename", "nas", "web"]);
    desk.json(&["assign", "web", &address]);
    deputy.json(&["rename", "printer", "web"]);
    deputy.json(&["assign", "camera", &address]);
    desk.plug();
    desk.await_problem("were given the name");
    desk.await_problem("were given the address");

    // One of them is demoted, and its concurrent revocation becomes void.
    let stolen = lab.machine("stolen");
    stolen.join(&desk.invite(&[]));
    await_output(&deputy, "machines", "stolen");
    desk.unplug();
    desk.json(&["demote", "deputy"]);
    deputy.json(&["revoke", "stolen"]);
    desk.plug();
    desk.await_problem("revoked stolen");

    let _ = start_script("setbacks", &[&desk])
        .done(SCRIPT_DEADLINE)
        .ok();
}

#[test]
fn an_admin_follows_a_user_from_her_invite_to_her_removal() {
    let lab = Lab::new();
    let [desk, laptop] = ["desk", "laptop"].map(|name| lab.machine(name));
    desk.up();
    laptop.join(&desk.invite(&[]));

    let _ = start_script("users", &[&desk]).done(SCRIPT_DEADLINE).ok();
}

#[test]
fn changes_of_machines_and_users_are_whole_and_offered_only_if_they_can_work() {
    let lab = Lab::new();
    let [desk, laptop, tower, nas, stranger] =
        ["desk", "laptop", "tower", "nas", "stranger"].map(|name| lab.machine(name));
    desk.up();
    for member in [&laptop, &tower, &nas] {
        member.join(&desk.invite(&[]));
    }

    let script = start_script("changes", &[&desk, &laptop, &tower, &nas]);
    // A machine joins through a member, with an invite that the admin has cancelled meanwhile.
    await_message(&script, "let a stranger join");
    let invite = desk.json(&["invite"]);
    await_output(&nas, "invite list", invite["id"].as_str().unwrap());
    desk.unplug();
    desk.json(&["invite", "remove", invite["id"].as_str().unwrap()]);
    stranger.join(invite["invite"].as_str().unwrap());
    desk.plug();

    await_message(&script, "stop the daemon");
    desk.stop();
    let _ = script.done(SCRIPT_DEADLINE).ok();
}

#[test]
fn access_names_and_routes_show_only_what_is_true() {
    let lab = Lab::new();
    let [desk, deputy, office] = ["desk", "deputy", "office"].map(|name| lab.machine(name));
    let subnet = lab.office("subnet", [192, 168, 9]);
    let _addresses = subnet.plug(&office);
    desk.up();
    deputy.join(&desk.invite(&["--role", "admin"]));
    office.join(&desk.invite(&[]));

    let _ = start_script("evidence", &[&desk, &deputy, &office])
        .done(SCRIPT_DEADLINE)
        .ok();
}

#[test]
fn status_names_the_members_that_run_a_newer_version() {
    let lab = Lab::new();
    let [a, b] = ["a", "b"].map(|name| lab.machine(name));
    // The same programs, with another first digit in their version.
    let own = env!("CARGO_PKG_VERSION");
    let newer = format!("9{}", &own[1..]);
    for program in ["hopmesh", "hopmeshd"] {
        let copy = b.folder().join(program);
        fs::copy(hopmesh().with_file_name(program), &copy).unwrap();
        let _ = b
            .run(&[
                "perl",
                "-pi",
                "-e",
                &format!(r"s/\Q{own}\E/{newer}/g"),
                copy.to_str().unwrap(),
            ])
            .ok();
    }
    b.install(&[], &b.folder().join("hopmesh"));
    a.up();
    b.join(&a.invite(&[]));
    let (program, state_dir) = (
        hopmesh().display().to_string(),
        a.state_dir().display().to_string(),
    );
    let status = || a.run(&[&program, "--state-dir", &state_dir, "status"]).ok();
    let row = format!("{own}; the newer {newer} runs on b");
    wait_until("the status has the row", DEADLINE, || status().find(&row));
    assert_eq!(b.status()["newer_version"], Value::Null);
    let _ = a.json(&["revoke", "b"]);
    assert!(!status().contains(&row), "a former member must not count");
}

#[test]
fn the_committed_libraries_are_those_of_the_lock_file() {
    let vendor = Path::new(WEB).join("vendor");
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("console-libraries");
    let _absent = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    for input in [".npmrc", "exports.js", "package.json", "package-lock.json"] {
        fs::copy(vendor.join(input), folder.join(input)).unwrap();
    }
    let build = "npm ci --no-audit && npm run build";
    assert!(
        Command::new("sh")
            .args(["-c", build])
            .current_dir(&folder)
            .status()
            .unwrap()
            .success()
    );
    for output in ["LICENSES.txt", "libraries.css", "libraries.js"] {
        let is_same =
            fs::read(vendor.join(output)).unwrap() == fs::read(folder.join(output)).unwrap();
        assert!(
            is_same,
            "{output} is out of date: run `{build}` in programs/cli/src/web/vendor"
        );
    }
    fs::remove_dir_all(&folder).unwrap();
}

/// Starts a script on the first machine. `browser.mjs` reads its argument.
fn start_script(name: &str, machines: &[&Machine]) -> Process {
    let describe = |it: &&Machine| {
        (
            it.name().to_owned(),
            json!({ "namespace": it.namespace(), "stateDir": it.state_dir(), "config": it.folder().join("hopmesh.toml") }),
        )
    };
    let lab = json!({
        "npm": npm("console", include_str!("console.package.json")).expect("the packages must install"),
        "hopmesh": hopmesh(),
        "folder": machines[0].folder(),
        "machines": Map::from_iter(machines.iter().map(describe)),
    });
    let script = format!("{}/tests/console/{name}.mjs", env!("CARGO_MANIFEST_DIR"));
    machines[0].await_stable_addresses();
    machines[0].start(&["node", &script, &lab.to_string()])
}

/// Waits until the script calls `tell` with this subject, and returns the text.
fn await_message(script: &Process, subject: &str) -> String {
    let text = |line: &str| Some(line.parse::<Value>().ok()?[subject].as_str()?.to_owned());
    let found = script.wait_stdout(SCRIPT_DEADLINE, |output| output.lines().find_map(text));
    found.unwrap_or_else(|| {
        panic!(
            "the script has failed before `{subject}`:\n{}",
            script.stderr()
        )
    })
}
