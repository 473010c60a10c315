//! A home behind a router with port mapping, and a machine outside.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use crate::reach::port_mapping::{
    Event, GatewayLink, Mapping, MappingOutcome, Params, PortMapping, Protocol, Report,
};
use netns_tests::{Lab, Machine, Process, Underlay};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

/// Timeout for everything, on a busy machine. The miniupnpd of Debian 13 extends a lease of PCP to
/// at least 120 s.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
/// The port of the data socket.
pub(crate) const PORT: u16 = 41_000;
/// The router's external address. It is not a documentation address, because miniupnpd does not map
/// ports for those.
pub(crate) const OUTSIDE: Ipv4Addr = Ipv4Addr::new(45, 83, 7, 1);
pub(crate) const GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 1);
pub(crate) const HOME: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 7);
/// A short lease in seconds: it is renewed every 2 s, and an abandoned mapping expires during the
/// test.
pub(crate) const SHORT_S: u64 = 4;

/// A symmetric NAT that rejects unsolicited traffic, with the chains that miniupnpd fills.
const RULES: &str = r#"
table ip natlab {
  chain pre { type nat hook prerouting priority dstnat; policy accept; }
  chain post {
    type nat hook postrouting priority srcnat; policy accept;
    oifname "eth0" meta l4proto { tcp, udp } masquerade to :1024-65535 fully-random
  }
  chain input {
    type filter hook input priority filter; policy accept;
    iifname "eth0" ct state established,related accept
    iifname "eth0" drop
  }
  chain forward {
    type filter hook forward priority filter; policy accept;
    iifname "eth0" ct state established,related accept
    iifname "eth0" ct status dnat accept
    iifname "eth0" drop
  }
}
table inet mini {
  chain forward { type filter hook forward priority filter; policy accept; }
  chain prerouting { type nat hook prerouting priority dstnat; policy accept; }
  chain postrouting { type nat hook postrouting priority srcnat; policy accept; }
}
"#;

/// The common configuration of miniupnpd.
const CONFIGURATION: &str = "\
ext_ifname=eth0
listening_ip=lan
min_lifetime=2
max_lifetime=86400
uuid=78a7ab2c-8d63-4d8c-8bde-3a5b7d2f7b7b
upnp_table_name=mini
upnp_nat_table_name=mini
upnp_forward_chain=forward
upnp_nat_chain=prerouting
upnp_nat_postrouting_chain=postrouting
";
pub(crate) const ADDRESS: &str = "ext_ip=45.83.7.1\n";
pub(crate) const ALL_PROTOCOLS: &str = "enable_upnp=yes\nenable_natpmp=yes\n";
pub(crate) const ALLOW: &str =
    "allow 1024-65535 192.168.1.0/24 1024-65535\ndeny 0-65535 0.0.0.0/0 0-65535\n";
pub(crate) const DENY: &str = "deny 0-65535 0.0.0.0/0 0-65535\n";

/// A home. The thread of the test runs in its namespace.
pub(crate) struct House {
    pub(crate) runtime: Runtime,
    /// The data socket.
    socket: UdpSocket,
    pub(crate) daemon: Option<Process>,
    pub(crate) router: Machine,
    outside: Machine,
    pub(crate) home: Machine,
    _lab: Lab,
}

impl House {
    pub(crate) fn new() -> Self {
        let lab = Lab::new();
        let [router, outside, home] =
            ["router", "outside", "home"].map(|name| lab.machine_on(name, Underlay::V4));
        router.ip(&format!("addr add {OUTSIDE}/32 dev eth0"));
        outside.ip(&format!("route add {OUTSIDE}/32 dev eth0"));
        home.ip("link del eth0");
        router.ip(&format!(
            "link add lan type veth peer name eth0 netns {}\naddr add {GATEWAY}/24 dev lan\nlink \
             set lan up",
            home.namespace()
        ));
        home.ip(&format!(
            "addr add {HOME}/24 dev eth0\nlink set eth0 up\nroute add default via {GATEWAY}"
        ));
        let _set = router
            .run(&["sysctl", "-q", "-w", "net.ipv4.ip_forward=1"])
            .ok();
        let rules = file(&router, "rules.nft", RULES);
        let _set = router
            .run(&["nft", "-f", rules.to_str().expect("the path must be UTF-8")])
            .ok();
        let namespace = File::open(format!("/run/netns/{}", home.namespace())).unwrap();
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let socket = UdpSocket::bind(("0.0.0.0", PORT)).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Self {
            runtime,
            socket,
            daemon: None,
            router,
            outside,
            home,
            _lab: lab,
        }
    }

    /// Starts miniupnpd on the router and waits until it listens.
    pub(crate) fn serve(&mut self, parts: &[&str]) {
        let configuration = file(
            &self.router,
            "miniupnpd.conf",
            &(CONFIGURATION.to_owned() + &parts.concat()),
        );
        let pid = self.router.folder().join("miniupnpd.pid");
        let [configuration, pid] =
            [&configuration, &pid].map(|path| path.to_str().expect("the path must be UTF-8"));
        let daemon = self
            .router
            .start(&["miniupnpd", "-d", "-f", configuration, "-P", pid]);
        for line in [
            "HTTP listening on port",
            "Listening for NAT-PMP/PCP traffic",
        ] {
            let speaks = line.starts_with("HTTP") || parts.contains(&ALL_PROTOCOLS);
            let said = |text: &str| text.contains(line).then_some(());
            assert!(
                !speaks || daemon.wait_stderr(PATIENCE, said).is_some(),
                "{}",
                daemon.stderr()
            );
        }
        self.daemon = Some(daemon);
    }

    pub(crate) fn actor(
        &self,
        lease_s: u64,
        protocols: &[Protocol],
        local: Ipv4Addr,
    ) -> PortMapping {
        let port = PORT.try_into().expect("PORT is not zero");
        let lease = Duration::from_secs(lease_s);
        let _runtime = self.runtime.enter();
        let actor = PortMapping::start(Params {
            port,
            lease,
            protocols: protocols.to_vec(),
        });
        actor.set_network(Some(GatewayLink {
            gateway: GATEWAY,
            local,
        }));
        actor
    }

    pub(crate) fn event(&self, actor: &mut PortMapping) -> Event {
        let next = async { timeout(PATIENCE, actor.next_event()).await };
        self.runtime
            .block_on(next)
            .expect("the actor tells what happens")
    }

    /// The next mapping. Only status reports may precede it.
    pub(crate) fn mapped(&self, actor: &mut PortMapping) -> Mapping {
        loop {
            match self.event(actor) {
                Event::Mapped(mapping) => return mapping,
                Event::State(report) => {
                    assert!(
                        !matches!(report.outcome, MappingOutcome::Failed { .. }),
                        "{report}"
                    );
                }
                Event::Lost => panic!("the mapping was lost"),
            }
        }
    }

    /// The next report about the result of a request.
    pub(crate) fn result(&self, actor: &mut PortMapping) -> Report {
        loop {
            if let Event::State(report) = self.event(actor)
                && report.outcome != MappingOutcome::Asking
            {
                return report;
            }
        }
    }

    pub(crate) fn close(&self, actor: PortMapping) {
        self.runtime.block_on(actor.close());
    }

    /// Sends an unsolicited datagram from outside and returns its source address.
    pub(crate) fn knock(&self, to: SocketAddr, words: &str) -> SocketAddr {
        self.outside.enter(|| {
            let stranger = UdpSocket::bind(("0.0.0.0", 0)).unwrap();
            stranger.connect(to).unwrap();
            stranger.send(words.as_bytes()).unwrap();
            stranger.local_addr().unwrap()
        })
    }

    /// The next datagram that the data socket receives, and its source address.
    pub(crate) fn heard(&self) -> (String, SocketAddr) {
        let mut bytes = [0; 100];
        let (length, from) = self
            .socket
            .recv_from(&mut bytes)
            .expect("a datagram must arrive");
        (String::from_utf8_lossy(&bytes[..length]).into_owned(), from)
    }

    pub(crate) fn expect_open(&self, to: SocketAddr) {
        let from = self.knock(to, "open?");
        assert_eq!(self.heard(), ("open?".to_owned(), from));
    }

    /// Checks that a datagram to `to` does not arrive: the reply to a later request arrives first.
    pub(crate) fn expect_closed(&self, to: SocketAddr) {
        let friend = SocketAddr::from((
            self.outside
                .underlay4()
                .expect("the machine must have an IPv4 address"),
            7,
        ));
        let echo = self.outside.enter(|| UdpSocket::bind(friend).unwrap());
        echo.set_read_timeout(Some(PATIENCE)).unwrap();
        self.knock(to, "closed?");
        self.socket.send_to(b"echo", friend).unwrap();
        let mut bytes = [0; 100];
        let (length, from) = echo
            .recv_from(&mut bytes)
            .expect("the outbound datagram must arrive");
        assert_ne!(
            from.port(),
            PORT,
            "the NAT must change the port, or the test proves nothing"
        );
        echo.send_to(&bytes[..length], from).unwrap();
        assert_eq!(self.heard(), ("echo".to_owned(), friend));
    }

    /// Number of ports that the router maps.
    pub(crate) fn mapped_ports(&self) -> usize {
        let table = self
            .router
            .run(&["nft", "list", "chain", "inet", "mini", "prerouting"])
            .ok();
        table.lines().filter(|line| line.contains("dnat")).count()
    }
}

fn file(machine: &Machine, name: &str, text: &str) -> PathBuf {
    let path = machine.folder().join(name);
    fs::write(&path, text).unwrap();
    path
}
