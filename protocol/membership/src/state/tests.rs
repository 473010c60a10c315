use super::*;
use crate::members::founding::found;
use component::state::decode;
use wire::NoisePublicKey;

fn network() -> (Identity, Network) {
    let identity = Identity::generate([1; 32]);
    let range = "10.7.0.0/16".parse().unwrap();
    let name = "home".parse().unwrap();
    let node = "a".parse().unwrap();
    let network = found(name, node, range, &identity, 1_800_000_000, [2; 32]);
    (identity, network)
}

#[test]
fn identity_and_network_round_trip() {
    let (identity, network) = network();
    let read = Identity::decode(&identity.encode()).unwrap();
    assert_eq!(
        (read.node(), read.noise_key()),
        (identity.node(), identity.noise_key())
    );
    let read = Network::decode(&network.encode(), &identity).unwrap();
    assert_eq!((read.chain, read.name), (network.chain, network.name));
    assert!(read.root.is_some());
}

#[test]
fn the_network_round_trips_with_and_without_earlier_secrets() {
    let (identity, mut network) = network();
    let epochs = |network: &Network| -> Vec<(u32, [u8; 32])> {
        let read = Network::decode(&network.encode(), &identity).unwrap();
        read.secrets
            .all()
            .map(|secret| (secret.epoch(), *secret.bytes()))
            .collect()
    };
    let first = *network.secrets.current().bytes();
    network.entries.clear();
    // An array of six elements is the format from before epochs existed.
    assert_eq!(network.encode()[0], 0x86);
    assert_eq!(epochs(&network), [(1, first)]);
    network.secrets.replace(NetworkSecret::new(2, [2; 32]), 5);
    network.secrets.replace(NetworkSecret::new(3, [3; 32]), 6);
    assert_eq!(epochs(&network), [(3, [3; 32]), (2, [2; 32]), (1, first)]);
    assert_eq!(network.secrets.earlier()[0].until_s, 6);
}

#[test]
fn another_nodes_network_is_refused() {
    let (_, network) = network();
    let stranger = Identity::generate([9; 32]);
    assert_eq!(
        Network::decode(&network.encode(), &stranger).err(),
        Some(StateError::Credential)
    );
    assert_eq!(
        Network::decode(b"", &stranger).err(),
        Some(StateError::Malformed)
    );
}

#[test]
fn invites_and_contacts_round_trip() {
    let invite = IssuedInvite {
        id: InviteId([1; 16]),
        secret: [2; 16].into(),
        expires_s: 3,
        role: InviteRole::Admin,
        name: None,
        ipv4: Some(u32::from(Ipv4Addr::new(10, 7, 0, 9))),
        used_by: Some(NodeId([4; 32])),
        chain: None,
        services: None,
        replaces: None,
        tags: None,
        is_ephemeral: None,
        uses: None,
        is_cancelled: None,
        entry: None,
        owner: None,
        workload: None,
    };
    let read = decode::<IssuedInvite>(&encode(&vec![invite.clone()])).unwrap();
    assert_eq!(read[0].address(), Some(Ipv4Addr::new(10, 7, 0, 9)));
    assert_eq!(read[0].used_by, invite.used_by);
    let contact = Contact {
        node: NodeId([1; 32]),
        noise_key: NoisePublicKey([2; 32]),
        candidates: vec![],
    };
    assert_eq!(
        decode::<Contact>(&encode(&vec![contact.clone()])),
        Ok(vec![contact])
    );
}
