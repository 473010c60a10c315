//! Tests with systemd-resolved. `resolvectl query`, and `getent` through the stub resolver, show
//! which server gets each query.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use crate::dns::{Dns, Domain, Forwarding};
use crate::store::StateDirectory;
use arc_swap::ArcSwap;
use platform::host::{HostState, Interface, ResolverPlan};
use platform::netlink::Netlink;
use platform::resolver::{Obstacle, Resolver, ResolverKind, System, restore};

use super::bus::{Daemon, PATIENCE, start_bus, start_resolved};
use super::machine::{
    INTERFACE, OURS, OURS_ON_LOOPBACK, THEIRS, alone, join_mesh, link_resolv_conf, look_up, plan,
    run,
};
use super::server::{OUR_ANSWER, Server, THEIR_ANSWER};
use crate::dns::world;

pub(crate) const STUB: &str = "../run/systemd/resolve/stub-resolv.conf";
/// The environment variable that tells the child process of `kill_9_leaves_nothing` to apply the
/// plan and wait to be killed.
const TO_BE_KILLED: &str = "HOPMESH_TEST_TO_BE_KILLED";
/// Longer than the host waits for further notifications.
const QUIET: Duration = Duration::from_millis(400);

/// Starts systemd-resolved as on a machine whose network has a DNS server.
async fn start() -> (Daemon, Daemon, Server) {
    let daemons = (start_bus(), start_resolved().await);
    link_resolv_conf(STUB);
    run("resolvectl", &format!("dns eth0 {THEIRS}"));
    run("resolvectl", "default-route eth0 true");
    (daemons.0, daemons.1, Server::theirs(THEIRS))
}

async fn detect() -> Resolver {
    let resolver = Resolver::detect(System::default()).await;
    assert_eq!(*resolver.kind(), ResolverKind::Resolved);
    resolver
}

fn state() -> StateDirectory {
    StateDirectory::open("/run/state".as_ref()).unwrap()
}

/// Queries systemd-resolved for a name, without its cache.
fn query(name: &str) -> String {
    run(
        "resolvectl",
        &format!("query --cache=no --legend=no {name}"),
    )
}

/// Checks that none of our settings are left, and that all queries go to the network's own server.
fn assert_as_found(theirs: &Server) {
    theirs.asked();
    let all = run("resolvectl", "domain") + &run("resolvectl", "dns");
    assert!(
        !all.contains("internal") && !all.contains(OURS) && !all.contains("arpa"),
        "{all}"
    );
    assert_eq!(look_up("b.home.internal").as_deref(), Some(THEIR_ANSWER));
    assert!(theirs.asked().contains(&"b.home.internal".to_owned()));
}

#[test]
#[ignore = "needs root"]
fn only_an_exit_takes_other_names_from_dns_over_tls() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, _resolved, _theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let (mut resolver, state) = (detect().await, state());
        for (mode, yields_to_tls, takes_all) in [
            ("no", true, true),
            ("yes", true, false),
            ("opportunistic", true, false),
            ("yes", false, true),
        ] {
            run("resolvectl", &format!("dnsovertls eth0 {mode}"));
            let plan = ResolverPlan {
                is_everything: true,
                yields_to_tls,
                ..plan(tun.index(), &[OURS])
            };
            resolver.apply(&plan, &state).await.unwrap();
            let domains = run("resolvectl", &format!("domain {INTERFACE}"));
            let has_root = domains.split_whitespace().any(|domain| domain == "~.");
            assert_eq!(has_root, takes_all, "{mode}: {domains}");
            assert_eq!(resolver.describe().starts_with("all names"), takes_all);
        }
    });
}

#[test]
#[ignore = "needs root"]
fn only_mesh_names_are_sent_to_our_server() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, _resolved, theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let mut resolver = detect().await;
        let state = state();
        for address in [OURS, OURS_ON_LOOPBACK] {
            let ours = Server::ours(address);
            resolver
                .apply(&plan(tun.index(), &[address]), &state)
                .await
                .unwrap();
            assert!(
                resolver
                    .describe()
                    .contains("home.internal are resolved by systemd-resolved")
            );
            let domains = run("resolvectl", &format!("domain {INTERFACE}"));
            assert!(
                domains.ends_with(": ~home.internal ~77.10.in-addr.arpa\n"),
                "the domains must be routing-only: {domains}"
            );
            theirs.asked();

            assert!(query("a.home.internal").contains(OUR_ANSWER));
            assert_eq!(look_up("b.home.internal").as_deref(), Some(OUR_ANSWER));
            assert!(
                query(OUR_ANSWER).contains("a.home.internal"),
                "the reverse zone must resolve"
            );
            assert_eq!(
                theirs.asked(),
                [""; 0],
                "mesh names must not reach other servers"
            );
            let asked = ours.asked();
            assert!(
                asked.contains(&"9.0.77.10.in-addr.arpa".to_owned()),
                "{asked:?}"
            );

            assert!(query("www.example.org").contains(THEIR_ANSWER));
            assert_eq!(look_up("mail.example.org").as_deref(), Some(THEIR_ANSWER));
            assert!(
                query("10.78.0.1").contains("host.lan"),
                "addresses of other networks must resolve through their server"
            );
            assert_eq!(
                ours.asked(),
                [""; 0],
                "other names must not reach our server"
            );

            resolver.revert(&state).await.unwrap();
            assert_as_found(&theirs);
        }
    });
}

#[test]
#[ignore = "needs root"]
fn all_names_are_sent_to_our_server_while_an_exit_is_used() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, _resolved, theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let mut resolver = detect().await;
        let state = state();
        let ours = Server::of_all_names(OURS);
        let usual = plan(tun.index(), &[OURS]);
        resolver
            .apply(
                &ResolverPlan {
                    is_everything: true,
                    ..usual.clone()
                },
                &state,
            )
            .await
            .unwrap();
        assert!(
            resolver
                .describe()
                .contains("all names are resolved through the mesh"),
            "{}",
            resolver.describe()
        );
        theirs.asked();
        assert!(query("www.example.org").contains(OUR_ANSWER));
        assert_eq!(look_up("mail.example.org").as_deref(), Some(OUR_ANSWER));
        assert!(query("a.home.internal").contains(OUR_ANSWER));
        assert!(ours.asked().contains(&"mail.example.org".to_owned()));
        assert_eq!(theirs.asked(), [""; 0], "no query may bypass the exit");
        resolver.apply(&usual, &state).await.unwrap();
        assert!(query("www.example.org").contains(THEIR_ANSWER));
        resolver.revert(&state).await.unwrap();
        assert_as_found(&theirs);
    });
}

/// `resolvectl service` does not browse by itself. It queries PTR, SRV and TXT records as RFC 6763
/// defines.
#[test]
#[ignore = "needs root"]
fn the_hosts_dns_sd_client_finds_services() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, _resolved, theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let zone = world::home();
        let (v4, v6) = world::RANGES;
        let domain = Domain::new(
            &zone.network,
            "internal",
            v4.parse().unwrap(),
            v6.parse().unwrap(),
        )
        .unwrap();
        let zone = Arc::new(ArcSwap::from_pointee(zone));
        let mut dns = Dns::start(
            zone,
            domain,
            tokio::sync::mpsc::channel(1).0,
            Forwarding::default(),
        )
        .unwrap();
        dns.rebind([format!("{OURS}:53").parse().unwrap()], false);
        assert!(dns.problems().is_empty());
        detect()
            .await
            .apply(&plan(tun.index(), &[OURS]), &state())
            .await
            .unwrap();
        theirs.asked();

        let all = run("resolvectl", "service --legend=no _web._tcp home.internal");
        assert!(
            all.contains("laptop.home.internal:80") && all.contains("10.77.0.1"),
            "{all}"
        );
        assert!(
            all.contains("server.home.internal:8080") && !all.contains("nas"),
            "only healthy instances may be listed: {all}"
        );
        let output = Command::new("resolvectl")
            .args([
                "service",
                "--legend=no",
                "web 2 on laptop",
                "_http._tcp",
                "home.internal",
            ])
            .output()
            .unwrap();
        let one = String::from_utf8(output.stdout).unwrap();
        assert!(
            output.status.success() && one.contains("laptop.home.internal:80"),
            "{one}"
        );
        assert!(
            one.contains("path=/") && one.contains("version=2"),
            "the instance must have its labels: {one}"
        );
        assert_eq!(
            theirs.asked(),
            [""; 0],
            "mesh services must not be queried at other servers"
        );
    });
}

#[test]
#[ignore = "needs root"]
fn global_dnssec_and_tls_settings_do_not_apply_to_our_link() {
    alone(&["systemd-resolved"], |netlink| async move {
        let settings = "[Resolve]\nDNSSEC=yes\nDNSOverTLS=yes\n";
        std::fs::write("/etc/systemd/resolved.conf", settings).unwrap();
        let (_bus, _resolved, _theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let _ours = Server::ours(OURS);
        detect()
            .await
            .apply(&plan(tun.index(), &[OURS]), &state())
            .await
            .unwrap();
        assert!(query("a.home.internal").contains(OUR_ANSWER));
        let status = run("resolvectl", &format!("status {INTERFACE}"));
        for off in [
            "-LLMNR",
            "-mDNS",
            "-DNSOverTLS",
            "DNSSEC=no",
            "-DefaultRoute",
        ] {
            assert!(status.contains(off), "{off}: {status}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn removing_the_link_removes_its_dns_settings() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, _resolved, theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let mut resolver = detect().await;
        let state = state();
        let _ours = Server::ours(OURS_ON_LOOPBACK);
        resolver
            .apply(&plan(tun.index(), &[OURS_ON_LOOPBACK]), &state)
            .await
            .unwrap();
        assert_eq!(look_up("b.home.internal").as_deref(), Some(OUR_ANSWER));
        drop(tun);
        assert_as_found(&theirs);
        resolver.revert(&state).await.unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn a_restarted_resolver_keeps_the_settings() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, resolved, _theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let _ours = Server::ours(OURS);
        detect()
            .await
            .apply(&plan(tun.index(), &[OURS]), &state())
            .await
            .unwrap();
        drop(resolved);
        let _resolved = start_resolved().await;
        assert!(query("a.home.internal").contains(OUR_ANSWER));
    });
}

#[test]
#[ignore = "needs root"]
fn the_settings_of_the_link_return_when_another_program_removes_them() {
    alone(&["systemd-resolved"], |netlink| async move {
        let (_bus, resolved, _theirs) = start().await;
        let tun = join_mesh(&netlink).await;
        let state = state();
        let interface = Interface {
            name: INTERFACE.into(),
            is_public_member: false,
            mtu: 1420,
            addresses: None,
        };
        let dns = ResolverPlan {
            is_everything: true,
            ..plan(tun.index(), &[OURS])
        };
        let desired = HostState {
            interface: Some(interface),
            dns: Some(dns),
            ..HostState::default()
        };
        let mut host = platform::system_host();
        host.apply(&desired, &state).await.unwrap();
        let settings = || run("resolvectl", &format!("status {INTERFACE}"));
        let is_complete = || {
            ["~home.internal", OURS, "+DefaultRoute", "-LLMNR"]
                .iter()
                .all(|it| settings().contains(it))
        };
        let mut await_repair = async |change: &str| {
            assert!(!is_complete(), "{change} must change something");
            while !is_complete() {
                tokio::time::timeout(PATIENCE, host.changed())
                    .await
                    .expect(change);
                host.repair(&state).await;
            }
            // The repair causes notifications too. They must end.
            while tokio::time::timeout(QUIET, host.changed()).await.is_ok() {
                host.repair(&state).await;
                assert_eq!(host.status().problems, []);
            }
        };
        for change in [
            "revert hm0",
            "dns hm0 192.0.2.9",
            "domain hm0 lan",
            "default-route hm0 no",
        ] {
            run("resolvectl", change);
            await_repair(change).await;
        }
        drop(resolved);
        std::fs::remove_dir_all("/run/systemd/resolve").unwrap();
        let _resolved = start_resolved().await;
        await_repair("a restart without state").await;
    });
}

#[test]
#[ignore = "needs root"]
fn kill_9_leaves_nothing() {
    if std::env::var_os(TO_BE_KILLED).is_some() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        return runtime.block_on(wait_to_be_killed());
    }
    alone(&["systemd-resolved"], |_| async {
        let (_bus, _resolved, theirs) = start().await;
        let _ours = Server::ours(OURS_ON_LOOPBACK);
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "--ignored",
                "--exact",
                "root_tests::resolved::kill_9_leaves_nothing",
                "--nocapture",
            ])
            .env(TO_BE_KILLED, "yes")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(
            lines.any(|line| line.unwrap().contains("applied")),
            "the child must apply the plan before it ends"
        );
        assert_eq!(look_up("b.home.internal").as_deref(), Some(OUR_ANSWER));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_as_found(&theirs);
        assert!(
            !restore(&System::default(), &state()).await.unwrap(),
            "nothing must be left to restore"
        );
    });
}

async fn wait_to_be_killed() {
    let netlink = Netlink::open().unwrap();
    let tun = join_mesh(&netlink).await;
    detect()
        .await
        .apply(&plan(tun.index(), &[OURS_ON_LOOPBACK]), &state())
        .await
        .unwrap();
    println!("applied");
    std::future::pending::<()>().await;
}

#[test]
#[ignore = "needs root"]
fn a_bypassed_or_stopped_resolver_is_reported() {
    alone(&["systemd-resolved"], |_| async {
        let (_bus, resolved, _theirs) = start().await;
        link_resolv_conf("../run/systemd/resolve/resolv.conf");
        let resolver = Resolver::detect(System::default()).await;
        assert_eq!(
            *resolver.kind(),
            ResolverKind::Nothing(Obstacle::ResolvedBypassed)
        );
        assert!(
            resolver.describe().contains("ln -sf"),
            "{}",
            resolver.describe()
        );
        std::fs::write(
            "/etc/nsswitch.conf",
            "hosts: files resolve [!UNAVAIL=return] dns\n",
        )
        .unwrap();
        let _ = detect().await;
        drop(resolved);
        let resolver = Resolver::detect(System::default()).await;
        assert_eq!(
            *resolver.kind(),
            ResolverKind::Nothing(Obstacle::ResolvedSilent)
        );
    });
}
