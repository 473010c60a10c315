//! Short names with our real DNS server, each real resolver, and programs that use glibc and musl.

use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Instant;

use crate::dns::{Dns, Domain, Forwarding};
use crate::store::StateDirectory;
use arc_swap::ArcSwap;
use platform::host::{ResolverPlan, Zone};
use platform::resolver::{Resolver, System};

use super::bus::{PATIENCE, start_bus, start_resolved};
use super::machine::{
    OURS, THEIRS, alone, join_mesh, link_resolv_conf, look_up, plan, put_resolv_conf, run,
};
use super::network_manager::{PACKAGES, await_answer, start_network_manager};
use super::resolvconf::{add, start_debian, start_openresolv};
use super::resolved::STUB;
use super::server::THEIR_ANSWER;
use crate::dns::world;

const LOOPBACK: &str = "127.77.0.1";
const NAS: &str = "10.77.0.3";

/// The DNS server of the local network, which has `printer.lan`, `nas.lan`, `wiki.lan`, the bare
/// names `desktop` and `nas`, and `www.example.org`.
struct Lan(Child);

impl Lan {
    /// It never answers for the mesh: musl takes the first response, and this server is as near as
    /// ours.
    fn start() -> Self {
        let mut dnsmasq = Command::new("dnsmasq");
        dnsmasq.args([
            "-k",
            "-u",
            "root",
            "--pid-file=",
            "-C",
            "/dev/null",
            "--no-resolv",
            "--no-hosts",
            "--bind-interfaces",
        ]);
        dnsmasq.args([
            "--local=/#/",
            "--server=/internal/192.0.2.77",
            &format!("--listen-address={THEIRS}"),
        ]);
        dnsmasq.arg(format!(
            "--host-record=printer.lan,nas.lan,wiki.lan,desktop,nas,www.example.org,{THEIR_ANSWER}"
        ));
        let lan = Self(dnsmasq.spawn().unwrap());
        let deadline = Instant::now() + PATIENCE;
        while !run("ss", "-Hlun").contains(&format!("{THEIRS}:53")) {
            assert!(Instant::now() < deadline, "dnsmasq must start");
        }
        lan
    }

    /// Replaces the server with a socket that never answers.
    fn silence(self) -> UdpSocket {
        drop(self);
        UdpSocket::bind((THEIRS, 53)).unwrap()
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A node's DNS server, and its settings in the host's resolver.
struct Network {
    _dns: Dns,
    resolver: Resolver,
    plan: ResolverPlan,
    state: StateDirectory,
}

impl Network {
    /// The test network with a hostile service `com`. `printer` is a user's device.
    async fn home(index: u32) -> Self {
        let mut zone = world::home();
        world::add_service(&mut zone, "com", [world::instance("nas", 80)]);
        zone.user_devices = Arc::new([wire::NodeId([4; 32])].into());
        Self::start(zone, plan(index, &[OURS, LOOPBACK])).await
    }

    async fn start(zone: node::Zone, mut plan: ResolverPlan) -> Self {
        let (v4, v6) = world::RANGES;
        let domain = Domain::new(
            &zone.network,
            "internal",
            v4.parse().unwrap(),
            v6.parse().unwrap(),
        )
        .unwrap();
        plan.zones = Vec::from_iter(Zone::new(&domain.name()));
        plan.search = Zone::new(&format!("short-names.{}", domain.name()));
        let state = StateDirectory::open(format!("/run/{}", plan.interface).as_ref()).unwrap();
        let forwarding = Forwarding::default();
        let zone = Arc::new(ArcSwap::from_pointee(zone));
        let mut dns = Dns::start(
            zone,
            domain,
            tokio::sync::mpsc::channel(1).0,
            forwarding.clone(),
        )
        .unwrap();
        dns.rebind(
            plan.servers
                .iter()
                .map(|server| SocketAddr::new(*server, 53)),
            false,
        );
        assert!(dns.problems().is_empty(), "{:?}", dns.problems());
        let mut resolver = Resolver::detect(System::default()).await;
        resolver.apply(&plan, &state).await.unwrap();
        forwarding.serve_host(resolver.sends_all_queries());
        Self {
            _dns: dns,
            resolver,
            plan,
            state,
        }
    }

    async fn stop(mut self) {
        self.resolver.revert(&self.state).await.unwrap();
    }
}

fn build_programs() {
    fs::write(
        "/run/look-up.c",
        include_str!("../../netns-tests/look-up.c"),
    )
    .unwrap();
    run("gcc", "-o /run/glibc /run/look-up.c");
    run("musl-gcc", "-static -o /run/musl /run/look-up.c");
}

#[track_caller]
fn assert_resolves(name: &str, address: &str) {
    for program in ["/run/glibc", "/run/musl"] {
        assert_eq!(
            run(program, name),
            address,
            "{program} {name} with\n{}",
            resolv_conf()
        );
    }
}

fn assert_short_names() {
    assert_resolves("nas", NAS);
    assert_resolves("wiki", "10.77.0.2");
    assert_resolves("nas.lan", THEIR_ANSWER);
    assert_resolves("printer", THEIR_ANSWER);
    assert_resolves("printer.home.internal", "10.77.0.4");
    assert_resolves("www.example.org", THEIR_ANSWER);
    assert_resolves("example.com", "");
}

fn resolv_conf() -> String {
    fs::read_to_string("/etc/resolv.conf").unwrap()
}

/// Checks a resolver that lists our server first in resolv.conf.
async fn check(index: u32, lan: Lan) {
    build_programs();
    let found = resolv_conf();
    let network = Network::home(index).await;
    await_answer("www.example.org", THEIR_ANSWER);
    assert!(
        resolv_conf().contains("search short-names.home.internal"),
        "ours must be first: {}",
        resolv_conf()
    );
    assert_short_names();
    assert_resolves("wpad", "");
    assert_resolves("nobody", "");
    let _silent = lan.silence();
    assert_resolves("server", "10.77.0.2");
    network.stop().await;
    assert_eq!(resolv_conf(), found);
}

#[test]
#[ignore = "needs root"]
fn work_with_a_plain_file() {
    alone(&[], |netlink| async move {
        put_resolv_conf(&format!("domain lan\nnameserver {THEIRS}\n"));
        let tun = join_mesh(&netlink).await;
        check(tun.index(), Lan::start()).await;
    });
}

#[test]
#[ignore = "needs root"]
fn a_bare_local_name_wins_over_a_users_device_on_a_host_without_a_search_domain() {
    alone(&[], |netlink| async move {
        build_programs();
        put_resolv_conf(&format!("search .\nnameserver {THEIRS}\n"));
        let tun = join_mesh(&netlink).await;
        let _lan = Lan::start();
        let mut zone = world::home();
        world::add_node(&mut zone, "desktop", 7);
        zone.user_devices = Arc::new([wire::NodeId([7; 32])].into());
        let network = Network::start(zone, plan(tun.index(), &[OURS, LOOPBACK])).await;
        assert_eq!(run("/run/glibc", "desktop"), THEIR_ANSWER);
        assert_resolves("desktop.home.internal", "10.77.0.7");
        assert_resolves("nas", NAS);
        network.stop().await;
    });
}

#[test]
#[ignore = "needs root"]
fn work_with_both_versions_of_resolvconf() {
    for (package, start) in [
        ("resolvconf", start_debian as fn()),
        ("openresolv", start_openresolv),
    ] {
        alone(&[package], |netlink| async move {
            start();
            add("wlan0.dhclient", "search wifi.example\n");
            let tun = join_mesh(&netlink).await;
            check(tun.index(), Lan::start()).await;
        });
    }
}

#[test]
#[ignore = "needs root"]
fn work_with_network_manager() {
    alone(&PACKAGES, |netlink| async move {
        let tun = join_mesh(&netlink).await;
        let lan = Lan::start();
        let _daemons = start_network_manager("dnsmasq").await;
        await_answer("printer", THEIR_ANSWER);

        let generated = resolv_conf();
        let mut network = Network::home(tun.index()).await;
        assert!(!network.resolver.is_lost());
        put_resolv_conf(&generated);
        assert!(network.resolver.is_lost());
        network
            .resolver
            .apply(&network.plan, &network.state)
            .await
            .unwrap();
        assert_eq!(look_up("nas").as_deref(), Some(NAS));
        network.stop().await;

        check(tun.index(), lan).await;
    });
}

#[test]
#[ignore = "needs root"]
fn work_with_network_manager_without_dnsmasq() {
    alone(&PACKAGES, |netlink| async move {
        let tun = join_mesh(&netlink).await;
        let lan = Lan::start();
        link_resolv_conf("/run/NetworkManager/resolv.conf");
        let _daemons = start_network_manager("default").await;
        await_answer("printer", THEIR_ANSWER);

        let mut network = Network::home(tun.index()).await;
        let manager = "org.freedesktop.NetworkManager";
        let reload = format!("/org/freedesktop/NetworkManager {manager}.Reload uint32:2");
        run(
            "dbus-send",
            &format!("--system --print-reply --dest={manager} {reload}"),
        );
        assert!(
            network.resolver.is_lost(),
            "NetworkManager must write the file again"
        );
        network
            .resolver
            .apply(&network.plan, &network.state)
            .await
            .unwrap();
        assert_eq!(look_up("nas").as_deref(), Some(NAS));
        network.stop().await;

        check(tun.index(), lan).await;
    });
}

/// A restart of systemd-resolved or a change of a link can give its links' domains either order.
#[test]
#[ignore = "needs root"]
fn work_with_systemd_resolved_in_any_order() {
    alone(&["systemd-resolved"], |netlink| async move {
        build_programs();
        let lan = Lan::start();
        let _bus = start_bus();
        let _resolved = start_resolved().await;
        link_resolv_conf(STUB);
        run("resolvectl", &format!("dns eth0 {THEIRS}"));
        run("resolvectl", "domain eth0 lan");
        run("resolvectl", "llmnr eth0 no");
        run("resolvectl", "default-route eth0 true");
        let tun = join_mesh(&netlink).await;
        let network = Network::home(tun.index()).await;
        for order in [
            "lan short-names.home.internal",
            "short-names.home.internal lan",
        ] {
            let generated = format!("nameserver 127.0.0.53\nsearch {order}\n");
            fs::write("/etc/resolv.conf", generated).unwrap();
            network.resolver.order_search_domains(&network.state).await;
            assert_short_names();
        }
        // The NSS module makes this call, which searches all links at once.
        let query = |name: &str| {
            run(
                "resolvectl",
                &format!("query -4 --cache=no --legend=no {name}"),
            )
        };
        assert!(query("printer").contains(THEIR_ANSWER) && query("laptop").contains(OURS));

        let _silent = lan.silence();
        assert!(query("server").contains("10.77.0.2"));
        assert_resolves("laptop", OURS);
        network.stop().await;
        assert!(!run("resolvectl", "domain hm0").contains("internal"));
    });
}

#[test]
#[ignore = "needs root"]
fn two_networks_both_have_their_names() {
    alone(&[], |netlink| async move {
        build_programs();
        let found = format!("search lan\nnameserver {THEIRS}\n");
        put_resolv_conf(&found);
        let tun = join_mesh(&netlink).await;
        let lan = Lan::start();
        let home = Network::home(tun.index()).await;
        let mut zone = node::Zone::empty("work".parse().unwrap(), wire::NodeId([1; 32]));
        world::add_node(&mut zone, "desk", 7);
        let work = Network::start(
            zone,
            ResolverPlan {
                interface: "hm1".into(),
                ..plan(8, &["127.77.0.2"])
            },
        )
        .await;
        assert!(!home.resolver.is_lost() && !work.resolver.is_lost());
        assert_short_names();
        assert_resolves("desk", "10.77.0.7");

        let _silent = lan.silence();
        assert_resolves("nas", NAS);
        assert_resolves("desk", "10.77.0.7");
        home.stop().await;
        assert_resolves("desk.work.internal", "10.77.0.7");
        work.stop().await;
        assert_eq!(resolv_conf(), found);
    });
}
