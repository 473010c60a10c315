//! Tests with the real NetworkManager and its dnsmasq.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::store::StateDirectory;
use platform::host::ResolverPlan;
use platform::resolver::{Resolver, ResolverKind, System, restore};
use rustix::process::{Pid, Signal, kill_process};

use super::bus::{Daemon, PATIENCE, add_user, start, start_bus};
use super::machine::{OURS, THEIRS, alone, join_mesh, look_up, plan};
use super::server::{OUR_ANSWER, Server, THEIR_ANSWER};

pub(crate) const PACKAGES: [&str; 2] = ["network-manager", "dnsmasq-base"];
const CONNECTION: &str = "/etc/NetworkManager/system-connections/eth0.nmconnection";
/// Our configuration file for dnsmasq.
pub(crate) const OUR_FILE: &str = "/etc/NetworkManager/dnsmasq.d/hopmesh-hm0.conf";

/// Stops the dnsmasq that NetworkManager leaves running.
pub(crate) struct Dnsmasq;

impl Drop for Dnsmasq {
    fn drop(&mut self) {
        let id = fs::read_to_string("/run/NetworkManager/dnsmasq.pid").ok();
        if let Some(id) = id.and_then(|id| Pid::from_raw(id.trim().parse().ok()?)) {
            let _ = kill_process(id, Signal::TERM);
        }
    }
}

/// Starts NetworkManager on a machine whose network has a DNS server.
pub(crate) async fn start_network_manager(dns: &str) -> (Daemon, Dnsmasq, Daemon) {
    add_user("dnsmasq");
    // eth0 has its address already. Without `[device]`, version 1.52 would leave it alone and
    // ignore our connection.
    let settings = format!(
        "[main]\nplugins=keyfile\ndns={dns}\nrc-manager=symlink\nsystemd-resolved=false\n\
        [device]\nmatch-device=interface-name:eth0\nkeep-configuration=no\n"
    );
    fs::write("/etc/NetworkManager/NetworkManager.conf", settings).unwrap();
    let connection = format!(
        "[connection]\nid=eth0\ntype=ethernet\ninterface-name=eth0\n[ipv4]\nmethod=manual\naddress1={THEIRS}/24\ndns={THEIRS};\ndns-search=lan;\n[ipv6]\nmethod=disabled\n"
    );
    fs::create_dir_all("/etc/NetworkManager/system-connections").unwrap();
    fs::write(CONNECTION, connection).unwrap();
    // NetworkManager ignores connection files that other users can read.
    fs::set_permissions(CONNECTION, fs::Permissions::from_mode(0o600)).unwrap();
    let bus = start_bus();
    let manager = start(
        "/usr/sbin/NetworkManager",
        &["--no-daemon"],
        "org.freedesktop.NetworkManager",
    )
    .await;
    // The values are dropped in this order.
    (manager, Dnsmasq, bus)
}

/// Repeats a lookup until it returns `answer`, because NetworkManager does not report when dnsmasq
/// is ready.
pub(crate) fn await_answer(name: &str, answer: &str) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = look_up(name);
        if found.as_deref() == Some(answer) {
            return;
        }
        assert!(Instant::now() < deadline, "{name}: {found:?}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_metered_flag_of_a_connection_is_read() {
    alone(&PACKAGES, |netlink| async move {
        let _tun = join_mesh(&netlink).await;
        let underlay = platform::open_underlay().unwrap();
        assert_eq!(underlay.metered_interfaces().await.unwrap(), [""; 0]);

        let _daemons = start_network_manager("none").await;
        let deadline = Instant::now() + PATIENCE;
        // NetworkManager has its name on the bus before it answers.
        while let Err(error) = underlay.metered_interfaces().await {
            assert!(Instant::now() < deadline, "{error}");
        }
        assert_eq!(underlay.metered_interfaces().await.unwrap(), [""; 0]);

        // The device gets the flag only once the connection is active.
        let change = ["connection", "modify", "eth0", "connection.metered", "yes"];
        while underlay.metered_interfaces().await.unwrap() != ["eth0"] {
            let outcome = Command::new("nmcli").args(change).output().unwrap();
            assert!(Instant::now() < deadline, "{outcome:?}");
        }
    });
}

#[test]
#[ignore = "needs root"]
fn dnsmasq_sends_mesh_names_only_to_our_server() {
    alone(&PACKAGES, |netlink| async move {
        let tun = join_mesh(&netlink).await;
        let ours = Server::ours(OURS);
        let theirs = Server::theirs(THEIRS);
        let _daemons = start_network_manager("dnsmasq").await;
        await_answer("www.example.org", THEIR_ANSWER);
        let host = System::default();
        let state = StateDirectory::open("/run/state".as_ref()).unwrap();
        let mut resolver = Resolver::detect(host.clone()).await;
        assert_eq!(*resolver.kind(), ResolverKind::NetworkManager);
        resolver
            .apply(&plan(tun.index(), &[OURS]), &state)
            .await
            .unwrap();
        await_answer("a.home.internal", OUR_ANSWER);
        theirs.asked();
        assert_eq!(look_up("b.home.internal").as_deref(), Some(OUR_ANSWER));
        assert_eq!(
            theirs.asked(),
            [""; 0],
            "mesh names must not reach other servers"
        );
        ours.asked();
        // A new dnsmasq reads our file before NetworkManager names the other servers.
        await_answer("mail.example.org", THEIR_ANSWER);
        assert_eq!(
            ours.asked(),
            [""; 0],
            "other names must not reach our server"
        );

        // Simulate the next start after a kill -9.
        drop(resolver);
        assert!(restore(&host, &state).await.unwrap());
        assert!(!Path::new(OUR_FILE).exists());
        await_answer("c.home.internal", THEIR_ANSWER);
        assert!(!restore(&host, &state).await.unwrap());
    });
}

#[test]
#[ignore = "needs root"]
fn dnsmasq_sends_all_names_to_our_server_while_an_exit_is_used() {
    alone(&PACKAGES, |netlink| async move {
        let tun = join_mesh(&netlink).await;
        let ours = Server::of_all_names(OURS);
        let theirs = Server::theirs(THEIRS);
        let _daemons = start_network_manager("dnsmasq").await;
        await_answer("mail.example.org", THEIR_ANSWER);
        // The kill switch blocks queries to the local network's own server.
        drop(theirs);
        let state = StateDirectory::open("/run/state".as_ref()).unwrap();
        let mut resolver = Resolver::detect(System::default()).await;
        let all = ResolverPlan {
            is_everything: true,
            ..plan(tun.index(), &[OURS])
        };
        resolver.apply(&all, &state).await.unwrap();
        await_answer("www.example.org", OUR_ANSWER);
        await_answer("a.home.internal", OUR_ANSWER);
        assert!(ours.asked().contains(&"www.example.org".to_owned()));
        resolver.revert(&state).await.unwrap();
    });
}
