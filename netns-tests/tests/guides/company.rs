//! Runs the guide for companies, which starts its own network.

use serde_json::json;

use super::reader::Reader;
use super::world::{Package, World, address};

pub(super) const GUIDE: &str = "company.md";
/// Prints the status of the wiki's answer, or 000 without one.
const WIKI: &str = "curl -sk -m 2 -o /dev/null -w '%{http_code}' https://wiki.home.internal";

#[test]
fn an_employee_has_access_from_her_first_day_to_her_last() {
    let world = World::new(Package::Installed);
    let server = address(world.machine("nas"));
    world.home.forward_port("udp", 41820, server);

    Reader::follow(&world, &format!("docs/guide/{GUIDE}"), |reader| {
        world.scan(&reader.through("guest add"));
        await_wiki(&world, "200");
        world.await_output("laptop", "curl -m 2 http://nas || echo closed", "closed");

        reader.through("user list");
        world.await_output("laptop", "curl -m 2 http://nas", "from ");

        reader.through("user suspend");
        await_wiki(&world, "000");
        world.await_output("laptop", "hopmesh status", "suspended");

        reader.through("user resume");
        await_wiki(&world, "200");

        let set_account = |changes| {
            world
                .provider()
                .set_account(world.machine("site"), "ana", &changes)
        };
        set_account(json!({ "groups": ["Operations"] }));
        reader.through("user list");
        await_wiki(&world, "200");

        // An admin checks all accounts when it starts, and otherwise every 20 minutes.
        set_account(json!({ "is_enabled": false }));
        world.system("nas").shell("hopmesh down && hopmesh up");
        world.await_output("laptop", "hopmesh status", "has ended");
        await_wiki(&world, "000");

        reader.through("user remove");
        await_wiki(&world, "000");
    });
}

/// Waits until all of Ana's devices get this status from the wiki.
fn await_wiki(world: &World, status: &str) {
    for device in ["laptop", "office", "phone"] {
        world.await_output(device, WIKI, status);
    }
}
