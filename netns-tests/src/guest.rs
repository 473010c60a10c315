//! A device that runs WireGuard instead of Hopmesh: wireguard-go with the configuration from
//! `hopmesh guest add`.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::{DEADLINE, Machine, Process, captured_udp, wait_until};

/// The first bytes of WireGuard's initiation.
const INITIATION: [u8; 4] = [1, 0, 0, 0];

/// Makes interface names unique, because all namespaces share the folder of wireguard-go's control
/// sockets.
static NUMBER: AtomicU32 = AtomicU32::new(1);

/// A wireguard-go tunnel on a machine.
pub struct Guest<'a> {
    machine: &'a Machine,
    interface: String,
    /// Mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The DNS servers in its configuration.
    pub dns: Vec<IpAddr>,
    _process: Process,
}

impl<'a> Guest<'a> {
    /// Starts the tunnel like wg-quick.
    ///
    /// # Panics
    /// If `wg` or `wg-quick` rejects the configuration.
    #[must_use]
    pub fn up(machine: &'a Machine, configuration: &str) -> Self {
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let interface = format!("wg{}x{number}", std::process::id());
        let path = machine.folder().join(format!("{interface}.conf"));
        write_secret(&path, configuration);
        let start = || machine.start(&["wireguard-go", "-f", &interface]);
        let mut process = start();
        wait_until("wireguard-go has its interface", DEADLINE, || {
            if !process.runs() {
                // If several instances start at the same time, one of them can fail to create the
                // folder for the control sockets.
                process = start();
            }
            (machine.run(&["wg", "show", &interface]).code == Some(0)).then_some(())
        });
        let script = format!(
            "wg-quick strip {} | wg setconf {interface} /dev/stdin",
            path.display()
        );
        let _ = machine.run(&["bash", "-o", "pipefail", "-c", &script]).ok();
        let list = |key: &str| values(configuration, key);
        for address in list("Address") {
            machine.ip(&format!("address add {address} dev {interface}"));
        }
        machine.ip(&format!(
            "link set {interface} mtu {} up",
            list("MTU").join("")
        ));
        for prefix in list("AllowedIPs") {
            match prefix.as_str() {
                "0.0.0.0/0" => lead_all(machine, &interface, "-4"),
                "::/0" => lead_all(machine, &interface, "-6"),
                prefix => machine.ip(&format!("route add {prefix} dev {interface}")),
            }
        }
        let ip = |text: &String| text.split('/').next().and_then(|ip| ip.parse().ok());
        let addresses = list("Address").iter().filter_map(ip).collect();
        let dns = list("DNS").iter().filter_map(ip).collect();
        Self {
            machine,
            interface,
            addresses,
            dns,
            _process: process,
        }
    }

    /// Like [`Guest::up`], and waits until `member` answers a ping. Also returns the tunnel's
    /// initiation. Its MAC stays valid in a replay: only a cookie would prove that the sender does
    /// not own its source address.
    ///
    /// # Panics
    /// Also if no ping is answered.
    #[must_use]
    pub fn up_with_initiation(
        machine: &'a Machine,
        configuration: &str,
        member: IpAddr,
    ) -> (Self, Vec<u8>) {
        let capture = machine.capture("udp");
        let guest = Self::up(machine, configuration);
        machine.await_ping(member, DEADLINE);
        let sent = captured_udp(&capture.stop());
        let initiation = sent
            .into_iter()
            .find(|datagram| datagram.starts_with(&INITIATION));
        (
            guest,
            initiation.expect("the capture must contain an initiation"),
        )
    }

    /// The machine that the tunnel runs on.
    #[must_use]
    pub fn machine(&self) -> &Machine {
        self.machine
    }

    /// Age of the latest handshake; `None` before the first.
    #[must_use]
    pub fn last_handshake(&self) -> Option<Duration> {
        let shown = self
            .machine
            .run(&["wg", "show", &self.interface, "latest-handshakes"])
            .ok();
        let at: u64 = shown.split_whitespace().last()?.parse().ok()?;
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .ok()?;
        (at > 0).then(|| now.saturating_sub(Duration::from_secs(at)))
    }
}

/// Routes all traffic of one IP version through the tunnel, except the tunnel's own datagrams, like
/// wg-quick(8).
fn lead_all(machine: &Machine, interface: &str, family: &str) {
    let mark = "51820";
    let table = "51820";
    let commands = format!(
        "wg set {interface} fwmark {mark} && ip {family} route add default dev {interface} table \
         {table} && ip {family} rule add not fwmark {mark} table {table} && ip {family} rule add \
         table main suppress_prefixlength 0"
    );
    let _ = machine.run(&["sh", "-c", &commands]).ok();
}

/// The values of a key in the configuration.
fn values(configuration: &str, key: &str) -> Vec<String> {
    let pairs = configuration
        .lines()
        .filter_map(|line| line.split_once(" = "));
    let lists = pairs
        .filter(|(known, _)| *known == key)
        .map(|(_, list)| list);
    lists
        .flat_map(|list| list.split(", "))
        .map(str::to_owned)
        .collect()
}

/// Writes a file that only its owner can read. wg-quick warns about other modes.
fn write_secret(path: &Path, text: &str) {
    use std::os::unix::fs::PermissionsExt;
    fs::write(path, text).expect("the test's folder must be writable");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
        .expect("the test must be able to set the permissions");
}
