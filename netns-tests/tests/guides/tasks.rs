//! Runs the README and the guides, with the events around their commands, and checks effects that
//! the pages do not show.

use std::collections::BTreeSet;
use std::fs;

use netns_tests::{Asked, hopmesh};

use super::reader::Reader;
use super::world::{Package, World, address};
use super::{company, page};

type Story = fn(&World, &mut Reader<'_>);

/// The guides build on each other's network. The last one loses its founder.
const GUIDES: [(&str, Story); 9] = [
    ("home-server.md", home_server),
    ("guests.md", phone),
    ("routes.md", office_subnet),
    ("exits.md", exit),
    ("image.md", ci_job),
    ("embedding.md", embedding),
    ("diagnosis.md", troubleshooting),
    ("restricted-networks.md", locked_down_network),
    ("recovery.md", upgrade_and_recovery),
];
/// Its commands need a release build, so the group `platforms` tests the release instead.
const INSTALL: &str = "install.md";
/// Gives the package in the reader's home a later version.
const NEW_PACKAGE: &str = "cd /home/ada && dpkg-deb --raw-extract hopmesh_test.deb tree && sed -i \
    's/^Version: .*/&+later/' tree/DEBIAN/control && dpkg-deb -Znone --build tree \
    hopmesh_test.deb";

#[test]
fn the_commands_of_the_readme_work() {
    let world = World::new(Package::Copied);
    let _port_mapping = world.home.map_ports(Asked::ByPcp);
    Reader::follow(&world, "README.md", |reader| {
        // The phone needs the mapped address.
        reader.through("hopmesh up");
        world.await_output(
            "nas",
            "hopmesh netcheck | grep candidates",
            &world.home.wan4().to_string(),
        );

        let printed = reader.through("hopmesh web");
        let link = printed
            .split_whitespace()
            .find(|word| word.starts_with("http://"))
            .unwrap();
        let console = world
            .system("nas")
            .shell(&format!("curl -fL --cookie-jar /tmp/jar '{link}'"));
        assert!(console.contains("<title>Hopmesh"), "{console}");

        world.scan(&reader.through("guest add"));
        let link = "http://photos.home.internal:3000";
        assert!(page::read("README.md").contains(link));
        world.await_output("phone", &format!("curl -m 2 {link}"), "from 127.0.0.1;");
        exit(&world, reader);
    });
}

#[test]
fn the_commands_of_the_guides_work() {
    let world = World::new(Package::Installed);
    for (name, story) in GUIDES {
        Reader::follow(&world, &format!("docs/guide/{name}"), |reader| {
            story(&world, reader)
        });
    }
}

#[test]
fn every_task_in_the_book_is_followed() {
    let summary = page::read("docs/SUMMARY.md");
    let tasks = summary
        .split("\n# ")
        .find(|part| part.starts_with("Tasks"))
        .unwrap();
    let listed: BTreeSet<&str> = tasks
        .split("(guide/")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
        .collect();
    assert_eq!(
        listed,
        GUIDES
            .iter()
            .map(|(name, _)| *name)
            .chain([INSTALL, company::GUIDE])
            .collect()
    );
}

fn home_server(world: &World, reader: &mut Reader<'_>) {
    reader.through("hopmesh netcheck");
    world
        .home
        .forward_port("udp", 41820, address(world.machine("nas")));
}

fn phone(world: &World, reader: &mut Reader<'_>) {
    world.scan(&reader.through("guest add"));
    reader.through("trust --export");
    world
        .system("phone")
        .put(&world.system("nas").path("home/ada/home.crt"), "home.crt");
    let fetch = "curl -m 2 --cacert /home.crt https://photos.home.internal";
    world.await_output("phone", fetch, "from 127.0.0.1;");
    let ping = format!("ping -c 1 -W 1 {}", world.system("nas").shell("hopmesh ip"));
    world.await_output("phone", &ping, "1 received");
    reader.through("revoke");
    world.await_output("phone", &ping, "0 received");
}

fn office_subnet(world: &World, reader: &mut Reader<'_>) {
    reader.through("curl");
    let router = address(world.machine("office"));
    world.await_output(
        "laptop",
        "curl -m 2 http://printer",
        &format!("from {router};"),
    );
}

fn exit(world: &World, reader: &mut Reader<'_>) {
    reader.through("exit use nas");
    world.await_browsing_from(&world.home);
    reader.through("exit use none");
    world.await_browsing_from(&world.cafe);
}

fn ci_job(world: &World, reader: &mut Reader<'_>) {
    reader.through("curl");
    world.await_output("nas", "hopmesh machines --wide | grep runner", " ci ");
    reader.through("leave");
    world.await_output("nas", "hopmesh machines | grep --count runner", "0");
}

fn embedding(world: &World, _: &mut Reader<'_>) {
    let runner = world.system("runner");
    let folder = "home/ada/target/debug/examples";
    fs::create_dir_all(runner.path(folder)).expect("the system is writable");
    runner.put(
        &hopmesh().with_file_name("examples/http_server"),
        &format!("{folder}/http_server"),
    );
}

fn troubleshooting(world: &World, reader: &mut Reader<'_>) {
    reader.through("bug-report");
    let report = world
        .system("laptop")
        .shell("cat /home/ada/hopmesh-home-report.txt");
    let address = world.home.wan4().to_string();
    for private in ["laptop", "photos", "example.org", &address] {
        assert!(!report.contains(private), "{private} in {report}");
    }
}

fn locked_down_network(world: &World, reader: &mut Reader<'_>) {
    world
        .home
        .forward_port("tcp", 443, address(world.machine("nas")));
    reader.through("netcheck");
    world.machine("laptop").carry_to(&world.hotel);
    reader.through("ssh");
    world.machine("laptop").carry_to(&world.cafe);
    world.await_output(
        "laptop",
        "hopmesh ping nas -c 1",
        &format!("direct {}", world.home.wan4()),
    );
}

fn upgrade_and_recovery(world: &World, reader: &mut Reader<'_>) {
    let nas = world.system("nas");
    let process = || nas.shell("systemctl show --property MainPID hopmesh@home");
    let before = process();
    nas.shell(NEW_PACKAGE);
    reader.through("ssh");
    assert_ne!(process(), before, "the upgrade must restart the node");

    let node = || {
        let status = world.system("laptop").shell("hopmesh status --json");
        serde_json::from_str::<serde_json::Value>(&status).expect("the status is JSON")["node"]
            .take()
    };
    let old = node();
    reader.through("rotate-key");
    reader.through("ssh");
    let new = node();
    assert!(
        new["id"] != old["id"] && new["addresses"] == old["addresses"],
        "{old} became {new}"
    );

    world.await_output("laptop", "hopmesh log", "erased the root key");
    nas.power_off();
    reader.through("revoke");
    assert_eq!(node()["roles"][0], "admin");
    world.await_output("laptop", "hopmesh log", "revoked nas");
}
