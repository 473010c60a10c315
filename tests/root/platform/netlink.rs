//! Tests netlink: compares its results with iproute2, and checks the notifications about changes.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use platform::host::Table;
use platform::netlink::Netlink;
use platform::underlay::{DefaultGateway, NetworkChanges, Underlay};
use rustix::thread::CapabilitySet;
use tokio::time::timeout;

use crate::interfaces::{add_interface, alone_with_netlink, drop_capability};
use crate::namespace::ip;

const PATIENCE: Duration = Duration::from_secs(5);
/// Longer than notifications are collected. If none arrives within this time, there is none.
const SILENCE: Duration = Duration::from_millis(400);

fn prefixes<const N: usize>(texts: [&str; N]) -> [IpNet; N] {
    texts.map(|text| text.parse().unwrap())
}

#[test]
fn an_interface_gets_its_mtu_and_addresses() {
    alone_with_netlink(|netlink| async move {
        add_interface("hm-a");
        let addresses = prefixes(["10.77.0.1/16", "fd77::1/48"]);
        for _ in 0..2 {
            assert!(netlink.configure("hm-a", &addresses, 1340).await.unwrap());
        }
        let link = ip("-o address show hm-a");
        assert!(
            link.contains("10.77.0.1/16") && link.contains("fd77::1/48"),
            "{link}"
        );
        assert!(
            !link.contains("tentative") && !link.contains("fe80"),
            "{link}"
        );
        assert!(ip("link show hm-a").contains("mtu 1340"));
    });
}

#[test]
fn replacing_an_address_removes_the_old_one() {
    alone_with_netlink(|netlink| async move {
        add_interface("hm-a");
        netlink
            .configure("hm-a", &prefixes(["10.77.0.1/16", "fd77::1/48"]), 1340)
            .await
            .unwrap();
        // First use the same prefix, where the kernel makes the new address a secondary one that it
        // would remove with the first. Then use another prefix.
        for new in [
            ["10.77.0.2/16", "fd77::2/48"],
            ["10.79.0.1/16", "fd79::1/48"],
        ] {
            assert!(
                netlink
                    .replace_addresses("hm-a", &prefixes(new))
                    .await
                    .unwrap()
            );
            let addresses = ip("-o address show hm-a");
            assert_eq!(addresses.lines().count(), 2, "{addresses}");
            assert!(
                new.iter().all(|address| addresses.contains(address)),
                "{addresses}"
            );
        }
    });
}

#[test]
fn routes_exist_throughout_a_change() {
    alone_with_netlink(|netlink| async move {
        add_interface("hm-a");
        netlink
            .configure("hm-a", &prefixes(["10.77.0.1/16"]), 1340)
            .await
            .unwrap();
        // This is not one of our routes, so it remains only if the kernel never removed it.
        ip("route add 10.91.0.0/16 dev hm-a");
        netlink
            .replace_addresses("hm-a", &prefixes(["10.79.0.1/16"]))
            .await
            .unwrap();
        assert!(
            ip("route show").contains("10.91.0.0/16 dev hm-a"),
            "{}",
            ip("route show")
        );
        assert!(!ip("route show").contains("10.77"));
    });
}

#[test]
fn where_ipv6_is_switched_off_ipv4_works() {
    alone_with_netlink(|netlink| async move {
        std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1").unwrap();
        std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").unwrap();
        add_interface("hm-a");
        let addresses = prefixes(["10.77.0.1/16", "fd77::1/48"]);
        assert!(!netlink.configure("hm-a", &addresses, 1340).await.unwrap());
        assert!(ip("-o address show hm-a").contains("10.77.0.1/16"));
        let routes = prefixes(["10.78.0.0/16", "fd78::/48"]);
        netlink
            .fill_table(7, "hm-a", &through(&routes))
            .await
            .unwrap();
        assert!(ip("route show table 7").contains("10.78.0.0/16 dev hm-a"));
    });
}

#[test]
fn routes_lists_every_prefix_that_could_conflict_with_a_network() {
    alone_with_netlink(|netlink| async move {
        add_interface("eth7");
        ip("address add 192.168.5.7/24 dev eth7");
        ip("address add fd05::7/64 dev eth7 nodad noprefixroute");
        ip("link set eth7 up");
        ip("route add default via 192.168.5.1");
        ip("route add 10.1.0.0/16 via 192.168.5.1");
        ip("route add 10.2.0.0/16 via 192.168.5.1 table 52");
        ip("route add unreachable 10.3.0.0/16");
        let routes = netlink.routes().await.unwrap();
        let expected = prefixes([
            "10.1.0.0/16",
            "10.2.0.0/16",
            "10.3.0.0/16",
            "192.168.5.0/24",
            "192.168.5.7/32",
            "fd05::/64",
            "fd05::7/128",
        ]);
        assert_eq!(routes, expected);
    });
}

#[test]
fn local_addresses_are_those_that_others_can_dial() {
    alone_with_netlink(|netlink| async move {
        for (interface, addresses) in [
            (
                "eth7",
                [
                    "192.168.5.7/24 scope global",
                    "fd05::7/64 nodad",
                    "169.254.3.3/16 scope global",
                ]
                .as_slice(),
            ),
            ("eth8", &["192.168.8.7/24"]),
            ("hm-a", &["10.77.0.1/16"]),
        ] {
            add_interface(interface);
            for address in addresses {
                ip(&format!("address add dev {interface} {address}"));
            }
        }
        ip("address add fd05::8/64 dev eth7 nodad preferred_lft 0");
        ip("address add 192.168.6.9/24 dev eth7 scope host");
        ip("link set eth7 up");
        ip("link set hm-a up");
        let addresses = netlink.local_addresses("hm-a").await.unwrap();
        let addresses: Vec<IpAddr> = addresses.into_iter().map(|address| address.ip).collect();
        assert_eq!(
            addresses,
            ["192.168.5.7", "fd05::7"].map(|text| text.parse::<IpAddr>().unwrap())
        );
        assert_eq!(netlink.local_addresses("hm-none").await.unwrap().len(), 3);
    });
}

#[test]
fn a_tentative_address_is_not_dialable() {
    alone_with_netlink(|netlink| async move {
        // The other end stays down, so duplicate address detection cannot start.
        ip("link add eth7 type veth peer name eth8");
        ip("link set eth7 up");
        ip("address add fd05::7/64 dev eth7");
        assert!(
            ip("-o -6 address show eth7").contains("tentative"),
            "the address must still be tentative"
        );
        assert!(netlink.local_addresses("hm-a").await.unwrap().is_empty());
    });
}

#[test]
fn the_default_gateway_is_that_of_the_best_route() {
    alone_with_netlink(|netlink| async move {
        let expect = async |step: &str, expected: Option<[&str; 2]>| {
            let expected = expected
                .map(|[gateway, local]| [gateway, local].map(|text| text.parse().unwrap()))
                .map(|[gateway, local]| DefaultGateway { gateway, local });
            assert_eq!(netlink.default_gateway().await.unwrap(), expected, "{step}");
        };
        for (interface, addresses) in [
            ("eth7", ["10.9.9.9/24", "192.168.5.7/24"].as_slice()),
            ("eth8", &["192.168.8.7/24"]),
        ] {
            add_interface(interface);
            for address in addresses {
                ip(&format!("address add {address} dev {interface}"));
            }
            ip(&format!("link set {interface} up"));
        }
        ip("route add 10.1.0.0/16 via 192.168.5.1");
        ip("route add default via 192.168.5.1 table 52");
        expect("no default route in the main table", None).await;
        ip("route add default dev eth8 metric 500");
        expect("a default route without a gateway", None).await;
        ip("route add default via 192.168.5.1 metric 100");
        expect(
            "the address in the gateway's network",
            Some(["192.168.5.1", "192.168.5.7"]),
        )
        .await;
        ip("route add default via 192.168.8.1 metric 50");
        expect("the lower metric", Some(["192.168.8.1", "192.168.8.7"])).await;
        ip("route add default via 192.168.5.254 src 10.9.9.9 metric 20");
        expect(
            "the source that the route prefers",
            Some(["192.168.5.254", "10.9.9.9"]),
        )
        .await;
        ip("link set eth7 down");
        expect(
            "the routes of a link that is down are gone",
            Some(["192.168.8.1", "192.168.8.7"]),
        )
        .await;
        ip("-6 route add default dev eth8 metric 10");
        expect(
            "an IPv6 route does not count",
            Some(["192.168.8.1", "192.168.8.7"]),
        )
        .await;
        ip("route add default dev eth8 metric 5");
        expect("what is sent goes past the router", None).await;
    });
}

async fn is_notified(changes: &mut Box<dyn NetworkChanges>) -> bool {
    timeout(PATIENCE, changes.next())
        .await
        .is_ok_and(|told| told.is_ok())
}

#[test]
fn each_kind_of_change_is_reported_once() {
    alone_with_netlink(|netlink| async move {
        let mut changes = netlink.changes().unwrap();
        // Start with loopback, because other interfaces cause additional notifications for several
        // seconds.
        for change in [
            "address add 192.168.5.7/24 dev lo",
            "address add fd05::7/64 dev lo nodad",
            "route add 10.1.0.0/16 dev lo",
            "-6 route add fd06::/64 dev lo",
            "-6 route del fd06::/64 dev lo",
            "address del 192.168.5.7/24 dev lo",
            "link add eth7 type veth",
            "link set eth7 up",
            "link del eth7",
        ] {
            ip(change);
            assert!(
                is_notified(&mut changes).await,
                "`ip {change}` must be reported"
            );
        }
    });
}

#[test]
fn a_burst_of_changes_is_reported_once() {
    alone_with_netlink(|netlink| async move {
        let mut changes = netlink.changes().unwrap();
        for n in 1..50 {
            ip(&format!("address add 192.168.5.{n}/24 dev lo"));
        }
        assert!(is_notified(&mut changes).await);
        assert!(
            timeout(SILENCE, changes.next()).await.is_err(),
            "a burst must be reported only once"
        );
    });
}

#[test]
fn a_cancelled_wait_loses_no_change() {
    alone_with_netlink(|netlink| async move {
        let mut changes = netlink.changes().unwrap();
        add_interface("eth7");
        assert!(
            timeout(Duration::from_millis(20), changes.next())
                .await
                .is_err(),
            "the wait must still be collecting changes"
        );
        assert!(is_notified(&mut changes).await);
    });
}

#[test]
fn repeatedly_cancelled_waits_lose_no_notification() {
    alone_with_netlink(|netlink| async move {
        let mut changes = netlink.changes().unwrap();
        add_interface("eth7");
        let mut is_notified = false;
        for _ in 0..200 {
            is_notified |= timeout(Duration::from_millis(20), changes.next())
                .await
                .is_ok();
        }
        assert!(
            is_notified,
            "cancelled waits must not delay the notification for ever"
        );
    });
}

fn through(prefixes: &[IpNet]) -> Table {
    Table {
        through: prefixes.to_vec(),
        ..Table::default()
    }
}

/// Whether packets to an address are rejected as unreachable.
fn is_unreachable(to: &str) -> bool {
    let family = if to.contains(':') { "-6" } else { "-4" };
    let asked = std::process::Command::new("ip")
        .args([family, "route", "get", to])
        .output()
        .unwrap();
    !asked.status.success() || String::from_utf8_lossy(&asked.stdout).contains("unreachable")
}

#[test]
fn a_table_blocks_packets_without_its_interface_until_it_is_removed() {
    const TABLE: u32 = 4_800_001;
    alone_with_netlink(|netlink| async move {
        ip("link set lo up");
        add_interface("eth7");
        ip("address add 192.0.2.1/24 dev eth7");
        ip("address add 2001:db8::1/64 dev eth7 nodad");
        ip("link set eth7 up");
        ip("route add default via 192.0.2.254");
        ip("-6 route add default via 2001:db8::fe");
        let before = [ip("route show table all"), ip("-6 route show table all")];
        add_interface("hm-a");
        let mesh = prefixes(["10.77.0.0/16", "fd77::/48"]);
        let own = prefixes(["10.77.0.1/16", "fd77::1/48"]);
        assert!(netlink.configure("hm-a", &own, 1400).await.is_ok());
        assert!(
            !ip("route show").contains("dev hm-a"),
            "the main table must have no route to the mesh"
        );
        let content = Table {
            blocked: prefixes(["192.168.9.0/24"]).to_vec(),
            beside: prefixes(["192.168.9.128/25"]).to_vec(),
            mesh: mesh.to_vec(),
            ..Table::default()
        };
        for _ in 0..2 {
            netlink.fill_table(TABLE, "hm-a", &content).await.unwrap();
            netlink.divert(TABLE, 7).await.unwrap();
        }
        assert!(is_unreachable("192.168.9.5") && !is_unreachable("192.168.9.200"));
        // This must also apply without the rule, and to the mesh's own datagrams.
        for family in ["-4", "-6"] {
            ip(&format!("{family} rule del pref 30000"));
        }
        assert!(is_unreachable("10.77.0.2") && is_unreachable("fd77::2"));
        netlink.divert(TABLE, 7).await.unwrap();
        // The machine joins a local network with the same addresses.
        let attached = Table {
            beside: mesh.to_vec(),
            mesh: vec![],
            ..content.clone()
        };
        netlink.fill_table(TABLE, "hm-a", &attached).await.unwrap();
        assert!(!is_unreachable("10.77.0.2") && !is_unreachable("fd77::2"));
        netlink.fill_table(TABLE, "hm-a", &content).await.unwrap();
        // A DHCP server offers these routes.
        ip("route add 10.77.0.0/17 via 192.0.2.254");
        ip("route add 10.77.0.2/32 via 192.0.2.254");
        assert!(
            ip("route get 10.77.0.2").contains("dev hm-a")
                && ip("-6 route get fd77::2").contains("dev hm-a")
        );
        let reached = netlink.reached_beside("hm-a").await.unwrap();
        assert!(reached.routes.contains(&"10.77.0.0/17".parse().unwrap()));
        assert_eq!(
            reached.attached,
            prefixes(["192.0.2.0/24", "2001:db8::/64"])
        );
        // Another program removes our settings.
        for change in ["address flush dev hm-a", "link set hm-a down"] {
            ip(change);
            assert!(
                netlink
                    .hold_interface("hm-a", &own)
                    .await
                    .unwrap()
                    .is_restored,
                "{change}"
            );
            assert!(
                !netlink
                    .hold_interface("hm-a", &own)
                    .await
                    .unwrap()
                    .is_restored,
                "{change}"
            );
            netlink.fill_table(TABLE, "hm-a", &content).await.unwrap();
            assert!(ip("route get 10.77.0.2").contains("dev hm-a"), "{change}");
            assert!(ip("-6 route get fd77::2").contains("dev hm-a"), "{change}");
        }
        ip("link del hm-a");
        assert!(is_unreachable("10.77.0.2") && is_unreachable("fd77::2"));
        ip("route del 10.77.0.0/17");
        ip("route del 10.77.0.2/32");
        netlink.undivert(TABLE).await.unwrap();
        assert_eq!(
            [ip("route show table all"), ip("-6 route show table all")],
            before
        );
    });
}

#[test]
fn a_strangers_mesh_yields_to_other_meshes_and_none_is_dialable() {
    alone_with_netlink(|netlink| async move {
        let meshes = [
            ("first", "10.1.0.1/16", true),
            ("second", "10.2.0.1/16", true),
            ("home", "10.3.0.1/16", false),
        ];
        for (interface, address, is_public) in meshes {
            add_interface(interface);
            netlink.label(interface, is_public).await.unwrap();
            netlink
                .configure(interface, &prefixes([address]), 1400)
                .await
                .unwrap();
        }
        let seen_by = async |interface| netlink.reached_beside(interface).await.unwrap();
        let ranges = |attached: Vec<IpNet>| {
            attached
                .into_iter()
                .filter(|it| it.prefix_len() == 16)
                .collect::<Vec<_>>()
        };
        assert_eq!(ranges(seen_by("home").await.attached), []);
        assert_eq!(
            ranges(seen_by("first").await.attached),
            prefixes(["10.3.0.0/16"])
        );
        assert_eq!(
            ranges(seen_by("second").await.attached),
            prefixes(["10.1.0.0/16", "10.3.0.0/16"])
        );
        assert_eq!(netlink.local_addresses("first").await.unwrap(), []);

        // A subnet without a router stays its network's, unless that network has left it to
        // another.
        let table = u32::from_be_bytes(*b"HM12");
        let [lost, left] = prefixes(["192.168.8.0/24", "192.168.9.0/24"]);
        let content = Table {
            blocked: vec![lost, left],
            beside: vec![left],
            ..Table::default()
        };
        netlink.fill_table(table, "home", &content).await.unwrap();
        assert_eq!(seen_by("first").await.held, [(table, lost)]);

        // A mesh that has ceded its range does not remove the fallback route of the mesh that has
        // it.
        let range = prefixes(["10.3.0.0/16"]).to_vec();
        let kept = Table {
            mesh: range.clone(),
            ..Table::default()
        };
        netlink.fill_table(table, "home", &kept).await.unwrap();
        netlink
            .fill_table(
                table + 1,
                "first",
                &Table {
                    beside: range,
                    ..Table::default()
                },
            )
            .await
            .unwrap();
        assert!(!netlink.fill_table(table, "home", &kept).await.unwrap());
    });
}

#[test]
fn unmarked_packets_are_diverted_to_a_table_until_the_diversion_ends() {
    const TABLE: u32 = 4_800_000;
    alone_with_netlink(|netlink| async move {
        ip("link set lo up");
        add_interface("eth7");
        ip("address add 192.0.2.1/24 dev eth7");
        ip("link set eth7 up");
        add_interface("hm-a");
        let configured = netlink
            .configure("hm-a", &prefixes(["10.7.0.1/16"]), 1400)
            .await;
        assert!(configured.is_ok());
        let rules = || [ip("-4 rule"), ip("-6 rule")];
        let before = rules();
        let office = prefixes(["192.168.9.0/24", "fd09::/64", "192.0.2.128/25"]);
        netlink
            .fill_table(TABLE, "hm-a", &through(&office))
            .await
            .unwrap();
        for _ in 0..2 {
            netlink.divert(TABLE, 7).await.unwrap();
        }
        for to in ["192.168.9.5", "192.0.2.200"] {
            assert!(ip(&format!("route get {to}")).contains("dev hm-a"), "{to}");
        }
        assert!(ip("-6 route get fd09::5").contains("dev hm-a"));
        assert!(
            ip("route get 192.0.2.200 mark 7").contains("dev eth7"),
            "marked packets must not be diverted"
        );
        assert!(
            !netlink
                .reached_beside("hm-a")
                .await
                .unwrap()
                .routes
                .contains(&office[0])
        );
        assert!(
            netlink
                .reached_beside("eth7")
                .await
                .unwrap()
                .routes
                .contains(&office[0])
        );
        netlink
            .fill_table(TABLE, "hm-a", &through(&office[..1]))
            .await
            .unwrap();
        assert!(
            ip("route get 192.0.2.200").contains("dev eth7"),
            "the other routes must be removed"
        );
        assert!(
            ip("route get 192.168.9.5").contains("dev hm-a"),
            "this route must remain"
        );
        let everything = prefixes(["0.0.0.0/0", "::/0"]);
        let beside = Table {
            beside: prefixes(["192.0.2.0/24"]).to_vec(),
            ..through(&everything)
        };
        for _ in 0..2 {
            netlink.fill_table(TABLE, "hm-a", &beside).await.unwrap();
            assert!(ip("route get 11.1.1.1").contains("dev hm-a"));
            assert!(ip("-6 route get 2a00::1").contains("dev hm-a"));
            assert!(
                ip("route get 192.0.2.200").contains("dev eth7"),
                "excepted prefixes must not be diverted"
            );
        }
        netlink
            .fill_table(TABLE, "hm-a", &through(&everything))
            .await
            .unwrap();
        assert!(ip("route get 192.0.2.200").contains("dev hm-a"));
        netlink
            .fill_table(TABLE, "hm-a", &Table::default())
            .await
            .unwrap();
        assert!(ip("route get 192.0.2.200").contains("dev eth7"));
        for _ in 0..2 {
            netlink.undivert(TABLE).await.unwrap();
        }
        assert_eq!(rules(), before);
    });
}

#[test]
fn missing_privileges_suggest_sudo() {
    alone_with_netlink(|_| async move {
        add_interface("hm-a");
        drop_capability(CapabilitySet::NET_ADMIN);
        let netlink = Netlink::open().unwrap();
        let error = netlink.configure("hm-a", &[], 1340).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PermissionDenied, "{error}");
        assert!(
            error.to_string().contains("hm-a") && error.to_string().contains("sudo"),
            "{error}"
        );
        let error = netlink.configure("hm-none", &[], 1340).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    });
}
