//! The places and machines that the pages assume. Hopmesh is at most installed: only the pages'
//! commands set it up.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;

use netns_tests::package::build;
use netns_tests::{
    Booted, DEADLINE, IdentityProvider, Internet, Machine, NatKind, OwnDht, Plan, Process,
    ProviderKind, Router, wait_until,
};

use super::reader::PATIENCE;

/// A web server at the address `$1` and the port `$2`, which answers with the client's address.
const WEB_SERVER: &str = r#"
import http.server, socketserver, sys
class Page(http.server.BaseHTTPRequestHandler):
    def do_HEAD(self):
        self.send_response(200)
        self.end_headers()
    def do_GET(self):
        self.do_HEAD()
        self.wfile.write(f"from {self.client_address[0]};".encode())
server = socketserver.ThreadingTCPServer((sys.argv[1], int(sys.argv[2])), Page)
print("ready", flush=True)
server.serve_forever()
"#;
const PROXY: &str = r#"echo "$1 home.example.org" > "$0/hosts"; printf 'Port 3128\nConnectPort 443\n' > "$0/proxy"
mount --bind "$0/hosts" /etc/hosts; exec tinyproxy -d -c "$0/proxy""#;

/// Whether the machines have installed the package that lies in the reader's home.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Package {
    Copied,
    Installed,
}

/// A home, an office, a café and a hotel, and some machines on the internet.
pub(super) struct World {
    _servers: Vec<Process>,
    dht: OwnDht,
    provider: OnceCell<IdentityProvider>,
    /// A machine boots when it gets its first command.
    machines: BTreeMap<String, (OnceCell<Booted>, Machine)>,
    package: Package,
    pub(super) home: Router,
    pub(super) cafe: Router,
    /// Allows only the web.
    pub(super) hotel: Router,
}

impl World {
    pub(super) fn new(package: Package) -> Self {
        let internet = Internet::new();
        let [home, office, cafe, mobile] = [1, 9, 50, 60]
            .map(|number| internet.home(Plan::new(NatKind::PortRestricted).subnet(number)));
        let hotel = internet.home(Plan::new(NatKind::UdpBlocked).subnet(70));
        let nas = home.machine("nas");
        let inkjet = home.machine("inkjet");
        inkjet.ip("address add 192.168.1.20/24 dev eth0");
        let laser = office.machine("laser");
        laser.ip("address add 192.168.9.20/24 dev eth0");
        let [site, desk] = ["site", "desk"].map(|name| internet.public(name));
        // The desk reaches only the proxy.
        for router in [&home, &office, &cafe, &mobile, &hotel] {
            internet.cut(&desk, router);
        }
        let folder = site.folder().display().to_string();
        let servers = vec![
            site.start(&[
                "unshare",
                "--mount",
                "sh",
                "-ec",
                PROXY,
                &folder,
                &home.wan4().to_string(),
            ]),
            serve(&site, "0.0.0.0", "80"),
            serve(&laser, "0.0.0.0", "80"),
            serve(&nas, "0.0.0.0", "80"),
            serve(&nas, "127.0.0.1", "3000"),
        ];
        let others = [
            cafe.machine("laptop"),
            office.machine("office"),
            mobile.machine("phone"),
            mobile.machine("runner"),
        ];
        let machines = [nas, inkjet, laser, site, desk].into_iter().chain(others);
        let machines =
            machines.map(|machine| (machine.name().to_owned(), (OnceCell::new(), machine)));
        Self {
            _servers: servers,
            dht: OwnDht::new(&internet),
            provider: OnceCell::new(),
            machines: machines.collect(),
            package,
            home,
            cafe,
            hotel,
        }
    }

    pub(super) fn machine(&self, name: &str) -> &Machine {
        &self
            .machines
            .get(name)
            .unwrap_or_else(|| panic!("the lab has no machine {name}"))
            .1
    }

    pub(super) fn system(&self, name: &str) -> &Booted {
        let machine = self.machine(name);
        self.machines[name].0.get_or_init(|| self.boot(machine))
    }

    fn boot(&self, machine: &Machine) -> Booted {
        let system = Booted::desktop(machine);
        let hosts = format!(
            "127.0.0.1 localhost {}\n{} home.example.org\n{} example.org id.example.org proxy.example.org\n",
            machine.name(),
            self.home.wan4(),
            address(self.machine("site"))
        );
        let hosts = hosts + &self.dht.hosts_line();
        fs::write(system.path("etc/hosts"), hosts).expect("the system is writable");
        // systemd-nspawn makes /proc/sys read-only if it uses an existing network namespace.
        system.shell("mount -o remount,bind,rw /proc/sys");
        // Debian 13 sets this at boot, so that users may ping.
        system.shell("echo 0 65535 >/proc/sys/net/ipv4/ping_group_range");
        if machine.name() != "phone" {
            system.put(&build("hopmesh"), "home/ada/hopmesh_test.deb");
            if self.package == Package::Installed {
                system.shell("dpkg --force-unsafe-io --install /home/ada/hopmesh_test.deb");
            }
        }
        system
    }

    /// The provider `id.example.org`, which `nas` trusts. It starts when it is first needed.
    pub(super) fn provider(&self) -> &IdentityProvider {
        self.provider.get_or_init(|| {
            let site = self.machine("site");
            let provider =
                IdentityProvider::start(ProviderKind::OidcProvider, site, Some("id.example.org"));
            let nas = self.system("nas");
            nas.put(provider.ca().as_ref(), "root/provider.crt");
            nas.shell("cat /root/provider.crt >> /etc/ssl/certs/ca-certificates.crt");
            provider
        })
    }

    /// Gives the output of `guest add` to the phone's WireGuard.
    pub(super) fn scan(&self, configuration: &str) {
        let phone = self.system("phone");
        fs::write(phone.path("etc/wireguard/home.conf"), configuration)
            .expect("the system is writable");
        phone.shell("systemctl start wg-quick@home");
    }

    /// Waits until a line of shell prints `expected`.
    pub(super) fn await_output(&self, machine: &str, line: &str, expected: &str) {
        wait_until(
            &format!("`{line}` prints `{expected}` on {machine}"),
            PATIENCE,
            || {
                self.system(machine)
                    .run(&["sh", "-c", line])
                    .stdout
                    .contains(expected)
                    .then_some(())
            },
        );
    }

    /// Waits until a website sees the laptop at the public address of `router`.
    pub(super) fn await_browsing_from(&self, router: &Router) {
        self.await_output(
            "laptop",
            "curl -m 2 http://example.org",
            &format!("from {};", router.wan4()),
        );
    }
}

pub(super) fn address(machine: &Machine) -> Ipv4Addr {
    machine.underlay4().expect("every machine has IPv4")
}

fn serve(machine: &Machine, address: &str, port: &str) -> Process {
    let server = machine.start(&["python3", "-c", WEB_SERVER, address, port]);
    assert!(
        server
            .wait_stdout(DEADLINE, |text| text.find("ready"))
            .is_some(),
        "{}",
        server.stderr()
    );
    server
}
