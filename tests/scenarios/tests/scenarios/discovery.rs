//! Discovery by address records alone, and the limits of their effect.

use super::lab::Store;
use crate::lab::{Flight, GROUP, Lab, enter_dht, entered, tell};
use dht::session::{Event as DhtEvent, Request as DhtRequest};
use keys::Identity;
use nat::Remote;
use node::DropReason;
use overlay::Carriers;
use overlay::fixture::{self, AddressRecordSource};
use overlay::limits::{
    ADDRESS_ONLY_PEER_LIFE, ADDRESS_ONLY_PEERS_MAX, ADDRESS_RECORD_LIMITS,
    ADDRESS_RECORD_URGENT_TIME, BEACON_INTERVAL, BEACON_INTERVAL_IDLE, DHT_LOOKUPS_MAX,
};
use std::net::SocketAddr;
use std::time::Duration;
use wire::address_record::{AddressRecord, AddressRecordBody, SealKey};
use wire::datagram::{
    ADDRESS_RECORD_LENGTH, ASK_LENGTH, AddressRecordStage, Datagram, write_address_record,
};
use wire::rendezvous::{self, Slot};
use wire::{Candidate, NoisePublicKey};

const SECOND: Duration = Duration::from_secs(1);
pub(super) const LAN: Carriers = Carriers {
    lan: true,
    dht: false,
};

fn stage(flight: &Flight) -> Option<AddressRecordStage> {
    match Datagram::parse(&flight.bytes) {
        Some(Datagram::AddressRecord(message)) => Some(message.stage),
        _ => None,
    }
}

fn count(lab: &Lab, wanted: AddressRecordStage) -> usize {
    lab.sent()
        .iter()
        .filter(|flight| stage(flight) == Some(wanted))
        .count()
}

fn initiations_to(lab: &Lab, to: SocketAddr) -> usize {
    let is_match = |f: &&Flight| {
        f.to == Remote::udp(to)
            && matches!(Datagram::parse(&f.bytes), Some(Datagram::Initiation(_)))
    };
    lab.sent().iter().filter(is_match).count()
}

pub(super) fn carriers(lab: &mut Lab, carriers: Carriers) {
    for at in 0..lab.machines().len() {
        lab.command(at, |node, now| {
            node.peering_mut().handle_carriers(carriers, now)
        });
    }
}

/// Machines that knew each other, all restarted at addresses that the others do not know.
fn scattered(names: &[&str]) -> Lab {
    let mut lab = Lab::with(names);
    lab.run(SECOND);
    for at in 0..lab.machines().len() {
        lab.pause(at);
    }
    for at in 0..lab.machines().len() {
        lab.carry(at, 100 + at);
        lab.restart(at);
    }
    lab.forget_sent();
    lab
}

fn body(lab: &Lab, of: usize, addresses: &[&str], unix_s: u64) -> AddressRecordBody {
    let candidate = |text: &&str| Candidate::new(text.parse().unwrap()).unwrap();
    AddressRecordBody {
        node: lab.id(of),
        noise_key: lab[of].identity.noise_key(),
        candidates: addresses.iter().map(candidate).collect(),
        unix_s,
        stream: None,
    }
}

/// An address record signed by machine `of`.
fn address_record(lab: &Lab, of: usize, addresses: &[&str], unix_s: u64) -> AddressRecord {
    signed(
        lab,
        &body(lab, of, addresses, unix_s),
        &lab[of].identity.clone(),
    )
}

fn signed(lab: &Lab, body: &AddressRecordBody, identity: &Identity) -> AddressRecord {
    AddressRecord::sign(body, &lab.network(0).id(), &identity.signing).unwrap()
}

fn take(lab: &mut Lab, at: usize, address_record: &AddressRecord, source: AddressRecordSource) {
    lab.command(at, |node, now| {
        fixture::receive(&mut node.peering_mut(), address_record, source, now)
    });
}

/// Delivers another machine's address record with this address and creation time.
fn told(
    lab: &mut Lab,
    at: usize,
    of: usize,
    address: &str,
    unix_s: u64,
    source: AddressRecordSource,
) {
    let address_record = address_record(lab, of, &[address], unix_s);
    take(lab, at, &address_record, source);
}

fn beacon(lab: &Lab, address_record: &AddressRecord) -> Vec<u8> {
    let key = SealKey::lan(lab.network(0).secrets.current());
    write_address_record(
        AddressRecordStage::Beacon,
        1,
        &address_record.seal(&key, [7; 12]),
    )
}

fn hear(lab: &mut Lab, at: usize, bytes: &[u8], from: &str) {
    lab.command(at, |node, now| {
        node.handle_group(bytes, from.parse().unwrap(), now)
    });
}

#[test]
fn beacons_alone_find_a_node_with_stale_addresses() {
    let mut lab = scattered(&["b", "c"]);
    lab.run(20 * SECOND);
    assert!(
        !lab.connected(0, 1),
        "the nodes must not meet without beacons"
    );
    carriers(&mut lab, LAN);
    lab.run(2 * SECOND);
    for (a, b) in [(0, 1), (1, 2), (2, 0)] {
        assert!(lab.connected(a, b) && lab.connected(b, a), "{a} {b}");
    }
}

#[test]
fn netcheck_counts_the_beacons_of_other_members() {
    let mut lab = Lab::with(&["b"]);
    let beacons = |lab: &mut Lab| lab.command(0, |node, now| node.peering().netcheck(now).beacons);
    assert_eq!(beacons(&mut lab), None);
    carriers(&mut lab, LAN);
    lab.run(12 * SECOND);
    assert_eq!(beacons(&mut lab), Some(3));
}

#[test]
fn no_discovery_traffic_is_sent_with_lan_and_dht_disabled() {
    let mut lab = scattered(&["b"]);
    lab.command(0, |node, now| {
        node.handle_dht(DhtEvent::State(entered()), now);
    });
    lab.run(600 * SECOND);
    assert!(lab.sent().iter().all(|flight| stage(flight).is_none()));
    assert!(
        lab.machines()
            .iter()
            .all(|machine| machine.outputs.dht.is_empty())
    );
}

#[test]
fn beacons_are_rare_while_all_peers_are_connected() {
    let mut lab = Lab::with(&["b"]);
    carriers(&mut lab, LAN);
    lab.run(12 * SECOND);
    assert_eq!(
        count(&lab, AddressRecordStage::Beacon),
        6,
        "each node must send three initial beacons"
    );
    lab.forget_sent();
    lab.run(4 * BEACON_INTERVAL_IDLE);
    let few = count(&lab, AddressRecordStage::Beacon);
    assert!((6..=8).contains(&few), "{few}");
    lab.pause(1);
    lab.run(40 * SECOND);
    lab.forget_sent();
    for _ in 0..10 {
        // Without packets for it, the peer would soon count as absent.
        lab.send(0, 1, b"hello");
        lab.run(BEACON_INTERVAL);
    }
    let many = count(&lab, AddressRecordStage::Beacon);
    assert!((8..=10).contains(&many), "{many}");
    lab.forget_sent();
    lab.carry(0, 77);
    lab.run(SECOND);
    assert_eq!(
        count(&lab, AddressRecordStage::Beacon),
        1,
        "an address change must trigger a beacon at once"
    );
}

#[test]
fn beacons_of_non_members_are_counted_and_dropped() {
    let mut lab = scattered(&["b"]);
    let address_record = address_record(&lab, 1, &["192.0.2.101:7000"], 1);
    let other = SealKey::lan(&wire::NetworkSecret::new(1, [9; 32]));
    let strange = write_address_record(
        AddressRecordStage::Beacon,
        1,
        &address_record.seal(&other, [7; 12]),
    );
    for bytes in [&strange[..], b"", b"d1:ad2:id", &strange[..100]] {
        hear(&mut lab, 0, bytes, "192.0.2.99:41819");
    }
    assert_eq!(lab.drops(0, DropReason::BadMac1), 1);
    assert_eq!(lab.drops(0, DropReason::Unknown), 3);
    lab.run(5 * SECOND);
    assert_eq!(initiations_to(&lab, "192.0.2.101:7000".parse().unwrap()), 0);
    let bytes = beacon(&lab, &address_record);
    hear(&mut lab, 0, &bytes, "192.0.2.99:41819");
    lab.run(5 * SECOND);
    assert!(lab.connected(0, 1), "a member's beacon must be accepted");
}

#[test]
fn a_flood_of_a_members_beacons_is_bounded() {
    let mut lab = scattered(&["b"]);
    let bytes = beacon(&lab, &address_record(&lab, 1, &["192.0.2.55:7000"], 1));
    for _ in 0..1000 {
        hear(&mut lab, 0, &bytes, "192.0.2.99:41819");
    }
    assert_eq!(
        lab.drops(0, DropReason::AddressRecordFlood),
        1000 - u64::from(ADDRESS_RECORD_LIMITS.per_block)
    );
    lab.run(ADDRESS_RECORD_URGENT_TIME);
    assert!(initiations_to(&lab, "192.0.2.55:7000".parse().unwrap()) <= 16);
}

#[test]
fn an_urgent_attempt_that_can_send_nothing_is_not_repeated_at_every_poll() {
    let mut lab = Lab::with(&[]);
    let stranger = Identity::generate([7; 32]);
    let body = AddressRecordBody {
        node: stranger.node(),
        ..body(&lab, 0, &[], 1)
    };
    let without_addresses = signed(&lab, &body, &stranger);
    take(&mut lab, 0, &without_addresses, AddressRecordSource::Dht);

    for _ in 0..100 {
        lab.run(SECOND / 1000);
        lab.command(0, |_node, _now| ());
    }

    let peers = lab.node(0).components().peering.peers();
    assert_eq!(peers.get(&stranger.node()).unwrap().unanswered(), Some(1));
}

#[test]
fn a_stale_address_record_does_not_win() {
    let mut lab = scattered(&["b"]);
    told(
        &mut lab,
        0,
        1,
        "192.0.2.50:7000",
        100,
        AddressRecordSource::Dht,
    );
    told(
        &mut lab,
        0,
        1,
        "192.0.2.51:7000",
        99,
        AddressRecordSource::Dht,
    );
    assert_eq!(lab.drops(0, DropReason::AddressRecord), 1);
    lab.run(5 * SECOND);
    assert!(initiations_to(&lab, "192.0.2.50:7000".parse().unwrap()) > 0);
    assert_eq!(initiations_to(&lab, "192.0.2.51:7000".parse().unwrap()), 0);
    // A record dated far in the future must not block later ones.
    told(
        &mut lab,
        0,
        1,
        "192.0.2.52:7000",
        u64::MAX,
        AddressRecordSource::Dht,
    );
    told(
        &mut lab,
        0,
        1,
        "192.0.2.101:7000",
        101,
        AddressRecordSource::Dht,
    );
    lab.run(10 * SECOND);
    assert!(lab.connected(0, 1));
}

#[test]
fn revoked_own_and_wrongly_keyed_address_records_are_ignored() {
    let mut lab = Lab::with(&["b", "c"]);
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    lab.forget_sent();
    told(
        &mut lab,
        0,
        1,
        "192.0.2.50:7000",
        1,
        AddressRecordSource::Lan,
    );
    assert!(lab.drops(0, DropReason::Revoked) > 0);
    told(
        &mut lab,
        0,
        0,
        "192.0.2.51:7000",
        1,
        AddressRecordSource::Lan,
    );
    lab.pause(2);
    lab.run(40 * SECOND);
    let wrong = AddressRecordBody {
        noise_key: NoisePublicKey([9; 32]),
        ..body(&lab, 2, &["192.0.2.52:7000"], 1)
    };
    let wrong = signed(&lab, &wrong, &lab[2].identity.clone());
    take(&mut lab, 0, &wrong, AddressRecordSource::Dht);
    lab.run(20 * SECOND);
    for host in [50, 51, 52] {
        assert_eq!(
            initiations_to(&lab, SocketAddr::from(([192, 0, 2, host], 7000))),
            0,
            "{host}"
        );
    }
}

/// Any member can make up nodes.
#[test]
fn invented_nodes_are_limited_and_expire() {
    let mut lab = Lab::new();
    let made_up = |n: u8| {
        let identity = Identity::generate([n; 32]);
        let node = identity.node();
        let noise_key = identity.noise_key();
        (
            AddressRecordBody {
                node,
                noise_key,
                ..body(&Lab::new(), 0, &["192.0.2.50:7000"], 1)
            },
            identity,
        )
    };
    for n in 100..200 {
        let (body, identity) = made_up(n);
        let address_record = signed(&lab, &body, &identity);
        take(&mut lab, 0, &address_record, AddressRecordSource::Lan);
    }
    let there = "192.0.2.50:7000".parse().unwrap();
    lab.run(SECOND / 2);
    assert_eq!(initiations_to(&lab, there), ADDRESS_ONLY_PEERS_MAX);
    lab.run(ADDRESS_ONLY_PEER_LIFE);
    lab.forget_sent();
    lab.run(ADDRESS_ONLY_PEER_LIFE);
    assert_eq!(initiations_to(&lab, there), 0);
}

#[test]
fn an_address_record_causes_half_a_minute_of_attempts_and_moves_no_path() {
    let mut lab = scattered(&["b"]);
    lab.run(60 * SECOND);
    let there: SocketAddr = "192.0.2.50:7000".parse().unwrap();
    told(
        &mut lab,
        0,
        1,
        "192.0.2.50:7000",
        1,
        AddressRecordSource::Dht,
    );
    lab.forget_sent();
    lab.run(ADDRESS_RECORD_URGENT_TIME);
    let asked = initiations_to(&lab, there);
    // Every fourth attempt also uses the permanent secret.
    assert!((16..=22).contains(&asked), "{asked}");
    lab.forget_sent();
    lab.run(ADDRESS_RECORD_URGENT_TIME);
    assert!(
        initiations_to(&lab, there) <= 6,
        "attempts must return to their normal rate"
    );
    let mut lab = Lab::with(&["b"]);
    let before = lab.peer(0, 1).unwrap().remote;
    told(
        &mut lab,
        0,
        1,
        "192.0.2.50:7000",
        1,
        AddressRecordSource::Lan,
    );
    lab.run(60 * SECOND);
    assert_eq!(lab.peer(0, 1).unwrap().remote, before);
}

#[test]
fn a_seed_identifies_itself_in_an_answer_half_as_long_as_the_query() {
    let mut lab = scattered(&["b"]);
    let seeds: Vec<SocketAddr> = vec![
        ([192, 0, 2, 101], 7000).into(),
        ([192, 0, 2, 60], 7000).into(),
    ];
    lab.command(0, |node, now| node.peering_mut().handle_seed(&seeds, now));
    lab.run(3 * SECOND);
    assert!(lab.connected(0, 1));
    let of = |wanted| {
        lab.sent()
            .iter()
            .filter(move |f| stage(f) == Some(wanted))
            .map(|f| f.bytes.len())
    };
    assert_eq!(
        of(AddressRecordStage::Ask).collect::<Vec<_>>(),
        [ASK_LENGTH; 2]
    );
    assert_eq!(
        of(AddressRecordStage::Answer).collect::<Vec<_>>(),
        [ADDRESS_RECORD_LENGTH]
    );
    const { assert!(ADDRESS_RECORD_LENGTH * 2 <= ASK_LENGTH) };
    lab.forget_sent();
    lab.run(600 * SECOND);
    assert_eq!(
        count(&lab, AddressRecordStage::Ask),
        0,
        "seed queries must stop once a peer is connected"
    );
}

#[test]
fn queries_to_silent_seeds_back_off() {
    let mut lab = scattered(&["b"]);
    lab.command(0, |node, now| {
        node.peering_mut()
            .handle_seed(&[([192, 0, 2, 60], 7000).into()], now)
    });
    lab.run(60 * SECOND);
    let first = count(&lab, AddressRecordStage::Ask);
    assert!((3..=5).contains(&first), "{first}");
    lab.run(3600 * SECOND);
    let all = count(&lab, AddressRecordStage::Ask);
    assert!((first + 9..=first + 14).contains(&all), "{all}");
}

#[test]
fn seed_queries_are_rate_limited_and_ignored_from_revoked_nodes() {
    let mut lab = scattered(&["b"]);
    lab.command(0, |node, now| {
        node.peering_mut()
            .handle_seed(&[([192, 0, 2, 101], 7000).into()], now)
    });
    let ask = lab
        .sent()
        .iter()
        .find(|flight| stage(flight) == Some(AddressRecordStage::Ask))
        .unwrap()
        .clone();
    lab.lose(|_| true);
    lab.forget_sent();
    // An attacker has captured it, and replays it from another address.
    let copy = Flight {
        from: Remote::udp("198.51.100.7:9".parse().unwrap()),
        ..ask
    };
    for _ in 0..1000 {
        lab.arrive(&copy);
    }
    assert_eq!(
        count(&lab, AddressRecordStage::Answer),
        ADDRESS_RECORD_LIMITS.per_block as usize
    );
    assert_eq!(
        lab.drops(1, DropReason::AddressRecordFlood),
        1000 - u64::from(ADDRESS_RECORD_LIMITS.per_block)
    );

    let mut lab = Lab::with(&["b", "c"]);
    let key = SealKey::who(lab.network(0).secrets.current());
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    let ask = address_record(&lab, 1, &["192.0.2.50:7000"], 1).seal_ask(&key, [7; 12]);
    let bytes = write_address_record(AddressRecordStage::Ask, 1, &ask);
    lab.forget_sent();
    lab.arrive(&Flight {
        from: lab.remote(1),
        to: lab.remote(0),
        bytes,
        ttl: None,
    });
    assert_eq!(count(&lab, AddressRecordStage::Answer), 0);
    assert_eq!(lab.drops(0, DropReason::AddressRecord), 1);
}

#[test]
fn unsolicited_answers_are_dropped_early() {
    let mut lab = Lab::with(&["b"]);
    let key = SealKey::who(lab.network(0).secrets.current());
    let address_record = address_record(&lab, 1, &["192.0.2.50:7000"], 1);
    let beaconed = beacon(&lab, &address_record);
    let answer = write_address_record(
        AddressRecordStage::Answer,
        1,
        &address_record.seal(&key.answer_to(&[1; 12]), [7; 12]),
    );
    for bytes in [answer, beaconed] {
        lab.arrive(&Flight {
            from: lab.remote(1),
            to: lab.remote(0),
            bytes,
            ttl: None,
        });
    }
    assert_eq!(lab.drops(0, DropReason::BadMac1), 2);
}

#[test]
fn the_dht_alone_finds_a_node_with_stale_addresses() {
    let mut lab = scattered(&["b", "c"]);
    enter_dht(&mut lab);
    Store::default().run(&mut lab, 20);
    for (a, b) in [(0, 1), (1, 2), (2, 0)] {
        assert!(lab.connected(a, b) && lab.connected(b, a), "{a} {b}");
    }
}

#[test]
fn a_node_without_records_finds_the_others_at_the_rendezvous() {
    let mut lab = scattered(&["b", "c"]);
    // They know only the founder, which stays offline.
    for at in [1, 2] {
        lab.pause(at);
        if at == 1 {
            lab[at]
                .disk
                .files
                .remove(&component::state::StateFile::Ledger);
        }
        lab[at]
            .disk
            .files
            .remove(&component::state::StateFile::Records);
        lab[at]
            .disk
            .files
            .remove(&component::state::StateFile::Contacts);
        lab.restart(at);
    }
    lab.pause(0);
    enter_dht(&mut lab);
    assert_eq!(lab.view(1).peers.len(), 0);
    Store::default().run(&mut lab, 30);
    assert!(lab.connected(1, 2) && lab.connected(2, 1));
}

#[test]
fn our_address_record_is_published_on_change_and_every_half_hour() {
    let mut lab = Lab::with(&["b"]);
    let puts = |lab: &mut Lab, seconds: u32| {
        lab[0].outputs.dht.clear();
        lab.run(seconds * SECOND);
        let is_put = |request: &&DhtRequest| matches!(request, DhtRequest::Put { .. });
        lab[0].outputs.dht.iter().filter(is_put).count()
    };
    enter_dht(&mut lab);
    let own = Slot::of_address_record(
        lab.network(0).secrets.current(),
        rendezvous::day(crate::lab::UNIX_S),
        &lab.id(0),
    );
    let first = lab[0].outputs.dht.iter().find_map(|request| {
        let DhtRequest::Put { seed, value, .. } = request else {
            return None;
        };
        (seed == own.seed()).then(|| value.clone())
    });
    let network = lab.network(0).id();
    let address_record = AddressRecord::open(own.seal_key(), &network, &first.unwrap()).unwrap();
    assert_eq!(address_record.body().node, lab.id(0));
    assert_eq!(puts(&mut lab, 1700), 0);
    assert_eq!(puts(&mut lab, 200), 1);
    lab.carry(0, 70);
    assert_eq!(
        puts(&mut lab, 30),
        0,
        "the record must not be published twice in a minute"
    );
    lab.carry(0, 71);
    lab.carry(0, 72);
    assert_eq!(puts(&mut lab, 60), 1);
    tell(
        &mut lab,
        0,
        DhtEvent::Put {
            seed: *own.seed(),
            nodes: 0,
        },
    );
    assert_eq!(puts(&mut lab, 70), 1, "a failed put must be retried");
}

#[test]
fn lookups_for_missing_peers_back_off_and_have_a_concurrency_limit() {
    let mut lab = Lab::with(&["b"]);
    lab.pause(1);
    lab.run(40 * SECOND);
    assert!(!lab.connected(0, 1));
    enter_dht(&mut lab);
    let mut store = Store::default();
    store.run(&mut lab, 4);
    assert_eq!(store.gets.len(), 0, "lookups must not start immediately");
    store.run(&mut lab, 56);
    assert!((2..=4).contains(&store.gets.len()), "{}", store.gets.len());
    store.gets.clear();
    store.run(&mut lab, 3600);
    // Each search now uses two keys: that of the day, and the undated one.
    assert!(
        (14..=20).contains(&store.gets.len()),
        "{}",
        store.gets.len()
    );
    store.gets.clear();
    store.run(&mut lab, 3600);
    assert_eq!(store.gets.len(), 2, "a peer that returns calls us");

    let mut lab = Lab::with(&["b", "c", "d", "e", "f", "g"]);
    (1..7).for_each(|at| lab.pause(at));
    lab.run(40 * SECOND);
    enter_dht(&mut lab);
    lab.run(20 * SECOND);
    let gets = lab[0]
        .outputs
        .dht
        .iter()
        .filter(|r| matches!(r, DhtRequest::Get { .. }))
        .count();
    assert_eq!(
        gets, DHT_LOOKUPS_MAX,
        "unanswered lookups must stay within the limit"
    );
}

#[test]
fn foreign_values_in_a_slot_are_ignored() {
    let mut lab = scattered(&["b", "c"]);
    enter_dht(&mut lab);
    lab.run(8 * SECOND);
    let secrets = lab.network(0).secrets;
    let secret = secrets.current();
    let slot = Slot::of_address_record(secret, rendezvous::day(crate::lab::UNIX_S), &lab.id(1));
    // Any member could write there: its own address record, or garbage.
    let foreign = address_record(&lab, 2, &["192.0.2.50:7000"], 1).seal(slot.seal_key(), [1; 12]);
    for bytes in [foreign, vec![], vec![7; 352]] {
        tell(
            &mut lab,
            0,
            DhtEvent::Value {
                seed: *slot.seed(),
                bytes,
            },
        );
    }
    assert_eq!(lab.drops(0, DropReason::AddressRecord), 3);
    lab.run(10 * SECOND);
    assert_eq!(initiations_to(&lab, "192.0.2.50:7000".parse().unwrap()), 0);
}

#[test]
fn dht_nodes_are_asked_for_our_address_and_report_it() {
    let mut lab = Lab::new();
    enter_dht(&mut lab);
    lab.run(SECOND);
    assert!(lab[0].outputs.dht.contains(&DhtRequest::Ping));

    let address = "55.1.2.3:7000".parse().unwrap();
    for &node in &entered().contacts[..2] {
        tell(&mut lab, 0, DhtEvent::Observed { node, address });
    }
    let seen = lab.view(0).candidates;
    assert!(
        seen.iter().any(|c| c.to_string() == "55.1.2.3:7000"),
        "{seen:?}"
    );
}

#[test]
fn a_joiner_finds_its_issuer_on_the_lan() {
    let mut lab = Lab::new();
    let invite = lab.invite(0, &crate::lab::any_member());
    // All addresses of the invite are dead.
    lab.carry(0, 100);
    let applicant = lab.apply(&invite, "b");
    lab.run(5 * SECOND);
    assert!(lab[applicant].joined.is_none());
    lab.world.joiners_multicast = true;
    lab.run(SECOND);
    lab.move_in(applicant);
    lab.run(SECOND);
    assert!(lab.connected(0, 1));
    let first = lab
        .sent()
        .iter()
        .find(|flight| flight.to == Remote::udp(GROUP))
        .unwrap();
    let mut bytes = first.bytes.clone();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    let bad_macs = lab.drops(0, DropReason::BadMac1);
    hear(&mut lab, 0, &bytes, "192.0.2.10:7000");
    assert_eq!(
        lab.drops(0, DropReason::BadMac1),
        bad_macs + 1,
        "a message without the invite's secret must be dropped"
    );
}
