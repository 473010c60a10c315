//! Grants, and clients and hubs that break the rules.

use hub_engine::{Action, Engine, Grants};

use super::client::{Client, Mesh, NOTHING, SECOND, counter, mesh, packet, text};

fn limited() -> Grants {
    Grants(vec![
        (Action::Publish, "out/#".into()),
        (Action::Subscribe, "in/#".into()),
    ])
}

#[test]
fn grants_limit_clients_and_hubs_in_both_directions() {
    let restrictions: [fn(&mut Mesh, Client); 2] = [
        |mesh, client| {
            mesh.with(1, |broker, now| {
                broker.handle_grants(client.0, limited(), now)
            })
        },
        |mesh, _| mesh.set_grants(1, &limited()),
    ];
    for restrict in restrictions {
        let mesh = &mut mesh(2, 0);
        let trusted = Client::clean(mesh, 0)
            .subscribe(mesh, "+/up")
            .subscribe(mesh, "$share/g/+/up");
        let suspect = Client::clean(mesh, 1)
            .subscribe(mesh, "+/down")
            .subscribe(mesh, "$share/g/+/down");
        restrict(mesh, suspect);
        for level in ["in", "out"] {
            trusted.retain(mesh, &format!("{level}/down"), level);
            suspect.retain(mesh, &format!("{level}/up"), level);
        }
        assert_eq!(trusted.collect(mesh), ["out"; 2]);
        assert_eq!(suspect.collect(mesh), ["in"; 2]);
        assert_eq!(suspect.subscribe(mesh, "+/down/#").collect(mesh), ["in"]);
    }
}

#[test]
fn a_change_of_grants_applies_to_retained_and_queued_messages() {
    let mesh = &mut mesh(2, 0);
    let [first, second] = [(0, "up"), (1, "down")]
        .map(|(hub, filter)| Client::clean(mesh, hub).subscribe(mesh, filter));
    mesh.cut(0, 1);
    first.retain(mesh, "down", "down");
    second.retain(mesh, "up", "up");
    mesh.set_grants(1, &limited());
    mesh.heal();
    assert_eq!(
        [first.collect(mesh), second.collect(mesh)].concat(),
        NOTHING
    );
    mesh.set_grants(1, &Grants::all());
    assert_eq!(
        [first.collect(mesh), second.collect(mesh)].concat(),
        ["up", "down"]
    );
    mesh.set_grants(1, &limited());
    assert_eq!(
        Client::clean(mesh, 0).subscribe(mesh, "up").collect(mesh),
        NOTHING
    );
}

#[test]
fn only_the_same_owner_can_take_over_a_session() {
    let mesh = &mut mesh(1, 0);
    let first = Client::connect(mesh, 0, "uid:1", "id").subscribe(mesh, "t");
    first.publish(mesh, "t", "mine", 1);
    assert_eq!(Client::connect(mesh, 0, "uid:2", "id").read(mesh), NOTHING);
    assert!(!mesh.is_closed(first.0));
    assert_eq!(Client::connect(mesh, 0, "uid:1", "id").read(mesh), ["mine"]);
    assert!(mesh.is_closed(first.0));
}

#[test]
fn damaged_input_harms_only_its_sender() {
    let from_client = [
        packet(0x10, &[b"\0\x04MQTT\x05\x0e\0\x09\x03\x21\0\x05", &text("c"), b"\x05\x18\0\0\0\x01\0\x01w\0\x01x"]),
        packet(0x82, &[b"\0\x01\x02\x0b\x01", &text("a/#"), &[2], &text("$share/g/a"), &[1]]),
        packet(0x35, &[&text("a"), b"\0\x01\x0f\x23\0\x01\x02\0\0\0\x09\x26\0\x01k\0\x01vx"]),
        b"\x50\x04\0\x01\0\0\x62\x02\0\x01\x70\x03\0\x01\0\x40\x02\0\x02\xa2\x06\0\x02\0\0\x01a\xe0\x02\x04\0".into(),
    ];
    let from_hub: [&[u8]; _] = [
        b"\0\x82\0\x82\x01\0\x82\0\x82\x02\0\x82\x01\x82\x6a$share/g/a\x82\x01\x01\x82\x02\x81\x01\x82\x04\x81\x01",
        b"\x82\x03\x82\x01\x82\0\x82\x86\x61a\x41x\x42\x01\x01\x01\xf5\x01\x1b\xff\xff\xff\xff\xff\xff\xff\xff",
        b"\x82\x03\x82\x02\x82\x03\x83\x85\x61a\x41x\x40\x01\xf4\x6a$share/g/a\xf5\x82\x03\x82\x03\x82\x04\x82\x01\x01",
    ];
    for seed in 0..30 {
        let mesh = &mut mesh(3, seed);
        let bystander = Client::clean(mesh, 0).subscribe(mesh, "#");
        for round in 0..60 {
            let client = mesh.connect(0, "uid:1", Grants::all());
            let link = mesh.link(0, 1).expect("the link must exist after healing");
            for (id, mut bytes) in [(client, from_client.concat()), (link, from_hub.concat())] {
                for _ in 0..round % 4 {
                    let at = mesh.below(bytes.len());
                    let bound = [4, 256][mesh.below(2)];
                    bytes[at] = mesh.below(bound) as u8;
                }
                mesh.send(id, bytes);
            }
            mesh.run(SECOND);
            assert!(
                round > 0 || counter(mesh, 0, "protocol_errors") == 0,
                "the undamaged input must be accepted"
            );
            mesh.close(client);
            mesh.heal();
        }
        mesh.run(120 * SECOND);
        Client::clean(mesh, 2).retain(mesh, "a", "honest");
        assert_eq!(
            bystander.collect(mesh).pop().as_deref(),
            Some("honest"),
            "seed {seed}"
        );
    }
}

#[test]
fn a_flood_of_greetings_ends_the_link() {
    let mesh = &mut mesh(2, 0);
    let link = mesh.link(0, 1).expect("a new mesh has all links");
    mesh.send(
        link,
        [&b"\0"[..], &b"\x82\0\x82\x01\x01".repeat(100)].concat(),
    );
    assert!(mesh.is_closed(link));
}
