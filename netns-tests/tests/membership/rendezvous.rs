//! A machine joins while it and the issuer are behind NATs, and only a DHT is available.

use std::time::Duration;

use netns_tests::{Internet, Machine, NatKind, OwnDht, PathKind, await_path, peer, wait_until};

/// A path between two members must be found within this time.
const FOUND: Duration = Duration::from_secs(20);
/// Timeout until a node has learnt its public address from the DHT, which usually takes a second or
/// two.
const SEEN: Duration = Duration::from_secs(30);

/// Lets a machine behind a NAT of this kind join with the invite, and checks that it gets a direct
/// path to the issuer.
fn join_behind(internet: &Internet, dht: &OwnDht, issuer: &Machine, invite: &str, kind: NatKind) {
    let home = internet.home(kind);
    let joiner = home.machine("b");
    joiner.configure(&dht.toml());
    let joined = joiner.join(invite);
    issuer.must_ping(joined.v4.into());
    for (machine, other) in [(issuer, "b"), (&joiner, "a")] {
        await_path(machine, other, FOUND, PathKind::is_direct);
    }
    assert_eq!(peer(&issuer.status(), "b")["state"], "connected");
}

#[test]
fn a_machine_joins_through_the_dht_when_the_addresses_of_its_invite_are_dead() {
    let internet = Internet::new();
    let dht = OwnDht::new(&internet);
    let issuer = internet.public("a");
    issuer.configure(&dht.toml());
    issuer.up();
    let invite = issuer.invite(&[]);
    issuer.stop();
    let home = internet.home(NatKind::PortRestricted);
    issuer.carry_to(&home);
    issuer.up();
    join_behind(&internet, &dht, &issuer, &invite, NatKind::PortRestricted);
}

/// The invite contains the issuer's public address. The joiner's first datagrams arrive there too
/// early, and some NATs then change the port.
#[test]
fn a_machine_joins_through_the_dht_after_probing_the_issuers_nat() {
    for (issuers, joiners) in [
        (NatKind::PortRestricted, NatKind::AddrRestrictedX),
        (NatKind::PortRestrictedX, NatKind::PortRestrictedX),
        (NatKind::LinuxOpenInput, NatKind::LinuxOpenInput),
    ] {
        let internet = Internet::new();
        let dht = OwnDht::new(&internet);
        let home = internet.home(issuers);
        let issuer = home.machine("a");
        issuer.configure(&dht.toml());
        issuer.up();
        let wan = format!("{}:", home.wan4());
        wait_until("a knows its external address", SEEN, || {
            issuer
                .json(&["netcheck"])
                .to_string()
                .contains(&wan)
                .then_some(())
        });
        let invite = issuer.invite(&[]);
        join_behind(&internet, &dht, &issuer, &invite, joiners);
    }
}
