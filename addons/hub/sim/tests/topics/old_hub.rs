//! A link to a hub of commit 3b3775b, whose messages are written out here. The real program runs in
//! `netns-tests/tests/compatibility`.

use hub_engine::{ConnectionId, Engine, Grants, Identity};

use super::client::{Client, Mesh, SECOND, fetch, mesh, reported};

/// Its clock, a `Hello` with one field, a filter `t` with two, and a `Barrier`.
const GREETING: &[u8] = b"\x18\x64\x82\0\x81\x01\x82\x01\x82\x61t\x82\x01\0\x82\x02\x81\x01";

fn link(mesh: &mut Mesh) -> ConnectionId {
    link_with(mesh, GREETING)
}

/// Opens a link from a hub whose messages the test writes.
pub(super) fn link_with(mesh: &mut Mesh, greeting: &'static [u8]) -> ConnectionId {
    let id = mesh.connect(0, "unused", Grants::all());
    mesh.with(0, |broker, now| {
        broker.handle_close(id, now);
        while !matches!(broker.poll_output(now), hub_engine::Output::Wait(_)) {}
        broker.handle_open(id, Identity::Hub("old".into()), Grants::all(), now);
    });
    mesh.send(id, greeting);
    id
}

/// The variant numbers of the frames that the hub has sent, and of their items.
fn variants(mesh: &mut Mesh, link: ConnectionId) -> Vec<(u8, Option<u8>)> {
    let mut variants = vec![];
    for message in mesh.receive(link) {
        let mut decoder = minicbor::Decoder::new(&message);
        decoder.skip().expect("a message starts with the clock");
        while decoder.position() < message.len() {
            let frame = &message[decoder.position()..];
            // The variant of an item follows a sequence number of nine bytes.
            variants.push((frame[1], (frame[1] == 3).then(|| frame[13])));
            decoder.skip().expect("a frame is valid CBOR");
        }
    }
    variants
}

#[test]
fn an_old_hub_gets_only_messages_that_it_can_read() {
    let mesh = &mut mesh(1, 0);
    let sensor = Client::with_will(mesh, 0, "t", "gone", 0);
    sensor.retain(mesh, "t", "requested");
    sensor.retain(mesh, "other", "not requested");
    let link = link(mesh);
    sensor.publish(mesh, "t", &"x".repeat(1_200_000), 1);
    mesh.set_clock(0, hub_sim::UNIX * 2);
    mesh.run(100 * SECOND);
    mesh.close(sensor.0);
    mesh.run(SECOND);
    // Hello, Barrier, Retained, Confirm and Publish.
    assert_eq!(
        variants(mesh, link),
        [
            (0, None),
            (2, None),
            (3, Some(1)),
            (3, Some(2)),
            (3, Some(0))
        ]
    );
    assert_eq!(reported(mesh, 0, "update hopmesh-hub there"), 1);
    assert_eq!(super::client::counter(mesh, 0, "queued_bytes"), 0);
}

#[test]
fn the_later_value_of_an_old_hub_wins_although_its_clock_is_behind() {
    let mesh = &mut mesh(1, 0);
    Client::clean(mesh, 0).retain(mesh, "t", "earlier");
    mesh.run(SECOND);
    let link = link(mesh);
    mesh.send(
        link,
        &b"\x18\x64\x82\x03\x82\x02\x82\0\x82\x85\x61t\x45later\x40\x01\xf5\x18\x64"[..],
    );
    assert_eq!(fetch(mesh, 0), ["later"]);
}

#[test]
fn a_jump_of_the_mesh_clock_does_not_renew_the_value_of_an_old_hub() {
    let mesh = &mut mesh(1, 0);
    Client::clean(mesh, 0).retain(mesh, "t", "lock");
    mesh.set_clock(0, hub_sim::UNIX + 86_400 * SECOND);
    mesh.set_clock(0, hub_sim::UNIX);
    let link = link(mesh);
    // The clock reads 100 s, and the value is from 0 s.
    let scanned =
        b"\x1a\x05\xf5\xe1\0\x82\x03\x82\x02\x82\x01\x82\x85\x61t\x46unlock\x40\x01\xf5\0";
    mesh.send(link, &scanned[..]);
    assert_eq!(fetch(mesh, 0), ["lock"]);
}
