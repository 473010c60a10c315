//! Wills on a link to a hub of version 0.2, which does not know whose wills they are.

use hub_engine::{ConnectionId, Grants};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Decoder, Encode};

use super::client::{Client, Mesh, SECOND, mesh, packet, text};
use super::old_hub::link_with;

/// Its clock, a `Hello` with two fields, and a `Barrier`.
const GREETING: &[u8] = b"\x18\x64\x82\0\x82\x01\0\x82\x02\x81\x01";
/// The start of a frame with an item, up to its sequence number.
const ITEM: &[u8] = b"\x82\x03\x82";
/// The start of an item with a will.
const WILL: &[u8] = b"\x82\x07\x81";

/// A will as version 0.2 defines it.
#[derive(Encode, Decode)]
struct Will {
    #[n(0)]
    message: Content,
    #[n(1)]
    delay_s: u32,
}

#[derive(Encode, Decode)]
struct Content {
    #[n(0)]
    topic: String,
    #[n(1)]
    payload: ByteVec,
    #[n(2)]
    properties: ByteVec,
    #[n(3)]
    qos: u8,
    #[n(4)]
    retain: bool,
    #[n(5)]
    expires: Option<u64>,
    #[n(6)]
    will: Option<u64>,
}

#[test]
fn wills_cross_the_link_in_both_directions_and_none_is_suppressed() {
    let mesh = &mut mesh(1, 0);
    let link = link_with(mesh, GREETING);
    let watcher = Client::clean(mesh, 0).request(mesh, "t");
    let device = mesh.connect(0, "node:sensor", Grants::all());
    let (id, topic, payload) = (text("door"), text("t"), text("ours"));
    let connect = [b"\0\x04MQTT\x04\x06\0\0", &id[..], &topic, &payload];
    mesh.send(device, packet(0x10, &connect));
    mesh.run(SECOND);
    let mut will = receive_will(mesh, link).expect("the old hub gets the will");
    assert_eq!((&will.message.payload[..], will.delay_s), (&b"ours"[..], 0));

    will.message.payload = b"theirs".to_vec().into();
    will.message.will = will.message.will.map(|number| number + 1);
    let will = minicbor::to_vec(will).unwrap();
    mesh.send(link, [b"\x18\x64", ITEM, b"\x01", WILL, &will].concat());
    mesh.close(device);
    mesh.run(100 * SECOND);
    assert_eq!(watcher.read(mesh), ["ours", "theirs"]);
}

/// The first will that the hub has sent.
fn receive_will(mesh: &mut Mesh, link: ConnectionId) -> Option<Will> {
    for message in mesh.receive(link) {
        let mut decoder = Decoder::new(&message);
        while decoder.position() < message.len() {
            // A sequence number has nine bytes.
            let item = message[decoder.position()..].strip_prefix(ITEM);
            if let Some(will) = item.and_then(|item| item[9..].strip_prefix(WILL)) {
                return Some(minicbor::decode(will).expect("version 0.2 can read the will"));
            }
            decoder.skip().expect("a message is valid CBOR");
        }
    }
    None
}
