//! The real ufw and firewalld on a machine. Their packages are unpacked in a mount namespace, so
//! the host has neither.

use crate::machine::COMMAND;
use crate::{Machine, Process, wait_until};

/// Unpacks the packages over `/usr` and `/etc`, with our profiles. `$0` is the repository. Keeps
/// the namespace alive.
const UNPACK: &str = r#"mount -t tmpfs none /run
mount -t tmpfs none /var/log
mkdir -p /run/tree/usr/lib /run/tree/lib /run/work /run/dbus
for package in ufw firewalld python3-firewall python3-nftables; do
    dpkg-deb --extract "$(ls "$0"/target/debian/"$package"_*.deb | tail -n 1)" /run/tree
done
cd /run/tree
cp -a lib/. usr/lib/
cp usr/share/ufw/iptables/*.rules usr/share/ufw/ufw.conf etc/ufw/
cp "$0/xtask/packaging/firewall/ufw" etc/ufw/applications.d/hopmesh
cp "$0/xtask/packaging/firewall/firewalld.xml" usr/lib/firewalld/services/hopmesh.xml
echo '<busconfig><listen>unix:path=/run/dbus/system_bus_socket</listen><policy context="default">
<allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>' >/run/dbus/bus.conf
mount -t overlay none -o lowerdir=/run/tree/usr:/usr /usr
mount -t overlay none -o lowerdir=/etc,upperdir=/run/tree/etc,workdir=/run/work /etc
echo ready
exec sleep infinity"#;

/// A running firewall manager with its default rules.
pub struct Firewall<'a> {
    machine: &'a Machine,
    services: Vec<Process>,
    namespace: Process,
}

impl<'a> Firewall<'a> {
    /// Enables ufw.
    #[must_use]
    pub fn ufw(machine: &'a Machine) -> Self {
        let firewall = Self::unpack(machine);
        firewall.shell("ufw --force enable");
        firewall
    }

    /// Starts firewalld, on a system bus of its own.
    #[must_use]
    pub fn firewalld(machine: &'a Machine) -> Self {
        let mut firewall = Self::unpack(machine);
        let bus = firewall
            .start("exec dbus-daemon --config-file=/run/dbus/bus.conf --nofork --print-address");
        bus.wait_stdout(COMMAND, |text| text.find("unix:"));
        let firewalld = firewall.start("exec firewalld --nofork --nopid");
        firewall.services = vec![firewalld, bus];
        wait_until("firewalld runs", COMMAND, || {
            (firewall.start("firewall-cmd --state").done(COMMAND).code == Some(0)).then_some(())
        });
        firewall
    }

    /// Runs a command line as the machine's admin would.
    ///
    /// # Panics
    /// If it fails.
    pub fn shell(&self, line: &str) -> String {
        self.start(line).done(COMMAND).ok()
    }

    fn unpack(machine: &'a Machine) -> Self {
        let repository = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let namespace = machine.start(&[
            "unshare",
            "--mount",
            "--propagation=private",
            "sh",
            "-ec",
            UNPACK,
            repository,
        ]);
        let ready = namespace.wait_stdout(COMMAND, |text| text.find("ready"));
        assert!(
            ready.is_some(),
            "`cargo xtask test` downloads the packages: {}",
            namespace.stderr()
        );
        Self {
            machine,
            services: vec![],
            namespace,
        }
    }

    fn start(&self, line: &str) -> Process {
        self.machine.start(&[
            "nsenter",
            "--mount",
            "--target",
            &self.namespace.pid().to_string(),
            "sh",
            "-c",
            line,
        ])
    }
}
