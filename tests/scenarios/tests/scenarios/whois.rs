//! The machine behind an address.

use crate::guest::request;
use crate::lab::Lab;
use node::WhoIs;
use std::net::IpAddr;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

impl Lab {
    fn who_is(&self, at: usize, address: IpAddr) -> Option<WhoIs> {
        self.node(at).naming().who_is(address)
    }
}

#[test]
fn every_machine_resolves_an_address_to_its_owner() {
    let mut lab = Lab::with(&["b", "c"]);
    let delegated = lab.command(0, |node, now| {
        node.membership_mut()
            .delegate("b", vec!["web".parse().unwrap()], now)
    });
    assert!(delegated.is_ok());
    // The guest's address becomes a prefix of its host, but does not identify the host.
    let guest = request("phone", 5, Some("10.7.0.77"));
    lab.command(1, |node, now| node.naming_mut().add_guest(guest, now))
        .unwrap();
    lab.run(3 * SECOND);
    for at in 0..3 {
        for (machine, name) in ["a", "b", "c"].into_iter().enumerate() {
            for address in lab.mesh(machine) {
                let found = lab.who_is(at, address);
                let Some(WhoIs::Node(claims, None)) = found else {
                    panic!("{address} is {found:?}")
                };
                assert_eq!((claims.node, claims.name.as_str()), (lab.id(machine), name));
                assert_eq!(claims.services.len(), usize::from(name == "b"));
            }
        }
        let phone = lab.node(at).naming().guests().remove(0);
        assert_eq!(phone.addresses().len(), 2);
        for address in &phone.addresses() {
            assert_eq!(
                lab.who_is(at, *address),
                Some(WhoIs::Guest(phone.clone(), vec![], None)),
                "{address}"
            );
        }
    }
}

#[test]
fn whois_resolves_ipv4_mapped_addresses_but_not_foreign_or_revoked_ones() {
    let mut lab = Lab::with(&["b"]);
    let [v4, v6] = lab.mesh(1);
    let mapped = format!("::ffff:{v4}").parse().unwrap();
    assert_eq!(lab.who_is(0, mapped), lab.who_is(0, v4));
    assert!(lab.who_is(0, v6).is_some());
    for stranger in [
        "10.7.0.200",
        "192.0.2.1",
        "127.0.0.1",
        "::1",
        "fd00::1",
        "::ffff:192.0.2.1",
    ] {
        assert_eq!(lab.who_is(0, stranger.parse().unwrap()), None, "{stranger}");
    }
    lab.command(0, |node, now| node.membership_mut().revoke("b", now))
        .unwrap();
    lab.run(SECOND);
    assert_eq!((lab.who_is(0, v4), lab.who_is(0, v6)), (None, None));
}
