//! Tests with Debian's resolvconf and with openresolv, from their packages.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use crate::store::StateDirectory;
use platform::resolver::{Resolver, ResolverKind, System, restore};

use super::machine::{
    OURS, OURS_ON_LOOPBACK, THEIRS, alone, link_resolv_conf, look_up, plan, put_resolv_conf,
};
use super::server::{OUR_ANSWER, Server, THEIR_ANSWER};

/// Starts Debian's resolvconf as during boot.
pub(crate) fn start_debian() {
    fs::create_dir_all("/run/resolvconf/interface").unwrap();
    fs::write("/run/resolvconf/enable-updates", "").unwrap();
    link_resolv_conf("/run/resolvconf/resolv.conf");
    add(
        "eth0.dhclient",
        &format!("nameserver {THEIRS}\nsearch lan\n"),
    );
}

/// Sets up openresolv as after a run of the DHCP client.
pub(crate) fn start_openresolv() {
    put_resolv_conf("");
    add(
        "eth0.dhclient",
        &format!("nameserver {THEIRS}\nsearch lan\n"),
    );
}

/// Adds a record to resolvconf, like a DHCP client or a resolver.
pub(crate) fn add(record: &str, text: &str) {
    let mut child = Command::new("/sbin/resolvconf")
        .args(["-a", record])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    assert!(child.wait().unwrap().success());
}

fn resolv_conf() -> String {
    fs::read_to_string("/etc/resolv.conf").unwrap()
}

fn servers() -> Vec<String> {
    resolv_conf()
        .lines()
        .filter_map(|line| Some(line.strip_prefix("nameserver ")?.to_owned()))
        .collect()
}

async fn check_apply_and_revert() {
    let found = resolv_conf();
    assert_eq!(servers(), [THEIRS]);
    let host = System::default();
    let state = StateDirectory::open("/run/state".as_ref()).unwrap();
    let mut resolver = Resolver::detect(host.clone()).await;
    assert_eq!(*resolver.kind(), ResolverKind::Resolvconf);
    let both = plan(7, &[OURS_ON_LOOPBACK, OURS]);
    resolver.apply(&both, &state).await.unwrap();
    assert_eq!(servers(), [OURS, THEIRS]);
    assert!(resolv_conf().contains("search lan\n"), "{}", resolv_conf());
    assert!(resolver.is_in_effect());
    resolver.revert(&state).await.unwrap();
    assert_eq!(resolv_conf(), found);

    // A killed run leaves its record for the next run to remove.
    resolver.apply(&both, &state).await.unwrap();
    drop(resolver);
    assert!(restore(&host, &state).await.unwrap());
    assert_eq!(resolv_conf(), found);
    assert!(!restore(&host, &state).await.unwrap());

    // With only our loopback address, resolvconf would remove the other servers.
    let mut resolver = Resolver::detect(host).await;
    let error = resolver
        .apply(&plan(7, &[OURS_ON_LOOPBACK]), &state)
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("has no address that resolvconf can use"),
        "{error}"
    );
    assert_eq!(resolv_conf(), found);
}

#[test]
#[ignore = "needs root"]
fn debian_resolvconf_lists_our_server_first() {
    alone(&["resolvconf"], |_| async {
        start_debian();
        check_apply_and_revert().await;
    });
}

#[test]
#[ignore = "needs root"]
fn openresolv_lists_our_server_first() {
    alone(&["openresolv"], |_| async {
        start_openresolv();
        check_apply_and_revert().await;
    });
}

#[test]
#[ignore = "needs root"]
fn names_are_resolved_by_either_server() {
    alone(&["openresolv"], |netlink| async move {
        start_openresolv();
        let _tun = super::machine::join_mesh(&netlink).await;
        let ours = Server::ours(OURS);
        let theirs = Server::theirs(THEIRS);
        let state = StateDirectory::open("/run/state".as_ref()).unwrap();
        let mut resolver = Resolver::detect(System::default()).await;
        resolver.apply(&plan(7, &[OURS]), &state).await.unwrap();
        assert_eq!(look_up("a.home.internal").as_deref(), Some(OUR_ANSWER));
        assert_eq!(
            theirs.asked(),
            [""; 0],
            "mesh names must not reach other servers"
        );
        assert_eq!(look_up("www.example.org").as_deref(), Some(THEIR_ANSWER));
        assert!(
            ours.asked().contains(&"www.example.org".to_owned()),
            "our server must be queried first"
        );
    });
}

#[test]
#[ignore = "needs root"]
fn a_resolver_on_the_machine_keeps_its_place() {
    for (package, start) in [
        ("resolvconf", start_debian as fn()),
        ("openresolv", start_openresolv),
    ] {
        alone(&[package], |_| async move {
            start();
            add("lo.dnsmasq", "nameserver 127.0.0.1\n");
            let found = resolv_conf();
            let state = StateDirectory::open("/run/state".as_ref()).unwrap();
            let mut resolver = Resolver::detect(System::default()).await;
            let error = resolver.apply(&plan(7, &[OURS]), &state).await.unwrap_err();
            assert!(
                error.to_string().contains("does not list our server first"),
                "{package}: {error}"
            );
            assert_eq!(resolv_conf(), found, "{package}");
            assert!(
                !restore(&System::default(), &state).await.unwrap(),
                "{package}: nothing must be left to restore"
            );
        });
    }
}
