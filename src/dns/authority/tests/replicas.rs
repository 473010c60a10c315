//! The names of the replicas of workloads.

use super::*;

/// A replica at `10.77.1.NUMBER`.
fn replica(host: &str, number: u8, labels: &[&str]) -> Instance {
    let keys = ["hopmesh.guest", "hopmesh.host"].iter().chain(labels);
    Instance {
        version: number.to_string().parse().ok(),
        labels: keys.map(|key| ((*key).into(), host.into())).collect(),
        v4: Ipv4Addr::new(10, 77, 1, number),
        ..world::instance("nas", 80)
    }
}

fn addresses(authority: &Authority, name: &str) -> Vec<String> {
    let answer = ask_of(authority, &format!("{name}.home.internal"), RecordType::A);
    answer
        .answers
        .iter()
        .map(|record| record.data.to_string())
        .collect()
}

#[test]
fn a_host_name_resolves_to_that_replica_and_never_to_another() {
    let mut zone = world::home();
    world::add_service(
        &mut zone,
        "peers",
        [replica("store-0", 0, &[]), replica("store-1", 1, &[])],
    );
    let authority = authority(zone);
    assert_eq!(addresses(&authority, "store-1.peers"), ["10.77.1.1"]);
    assert!(!exists(&authority, "store-7.peers"));
    assert_eq!(addresses(&authority, "www.peers").len(), 2);
}

#[test]
fn a_service_with_the_name_of_a_workload_resolves_to_the_replicas_that_it_selects() {
    let mut zone = world::home();
    let instances = [
        replica("shop-0", 0, &[]),
        replica("green-0", 1, &["hopmesh.endpoint"]),
    ];
    world::add_service(&mut zone, "shop", instances);
    let authority = authority(zone);
    assert_eq!(addresses(&authority, "shop"), ["10.77.1.1"]);
    assert_eq!(addresses(&authority, "0.shop"), ["10.77.1.0"]);
}

#[test]
fn the_name_of_a_replica_leaves_a_silent_machine() {
    let mut zone = world::home();
    let twins = zone.guests[&"phone".parse().unwrap()].clone();
    zone.silent_hosts.insert(twins[0].host);
    zone.guests.insert("db-0".parse().unwrap(), twins);
    assert_eq!(addresses(&authority(zone.clone()), "db-0"), [""; 0]);
    let successor = Instance {
        node_name: "server".parse().unwrap(),
        ..replica("db-0", 0, &[])
    };
    world::add_service(&mut zone, "db", [successor]);
    assert_eq!(addresses(&authority(zone), "db-0"), ["10.77.0.10"]);
}

#[test]
fn a_member_captures_no_internet_name_from_a_replica() {
    let mut zone = world::home();
    world::add_service(&mut zone, "app", [replica("app-0", 0, &[])]);
    let authority = authority(zone);
    let is_hidden =
        |name| authority.may_capture(&named(&format!("{name}.home.internal")), Search::First);
    assert_eq!(
        ["nas.app", "0.app", "app", "web.nas"].map(is_hidden),
        [true, false, false, false]
    );
}

#[test]
fn a_kubernetes_service_has_no_wildcard_for_replicas() {
    let mut zone = world::home();
    world::add_service(
        &mut zone,
        "peers",
        [replica("first", 0, &["hopmesh.endpoint"])],
    );
    world::add_service(&mut zone, "sites", [replica("sites-0", 0, &[])]);
    let authority = authority(zone);
    let is_hidden =
        |name| authority.may_capture(&named(&format!("{name}.home.internal")), Search::First);
    let names = ["second.peers", "first.peers", "nas.peers", "www.sites"];
    assert_eq!(names.map(is_hidden), [true, false, false, false]);
}
