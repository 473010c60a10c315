//! A machine: a network namespace with an `eth0`, in which commands run.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::preconditions::Namespace;
use crate::segment::{Plug, Segment};
use crate::{DEADLINE, Done, LinkConditions, Process, Router, Underlay, Wire, wait_until};

/// Timeout for commands. The slowest transfers a gigabyte through a debug build on a busy machine.
pub(crate) const COMMAND: Duration = Duration::from_secs(180);
/// The host number of a container until its `eth0` is deleted. No machine has it.
const CONTAINER_NUMBER: u32 = 240;

/// A machine in a lab. Dropping it stops its daemon and removes it.
pub struct Machine {
    pub(crate) name: String,
    pub(crate) folder: PathBuf,
    pub(crate) config: RefCell<Option<PathBuf>>,
    /// The command that starts `hopmesh`, if it is not just the binary under test.
    pub(crate) command: RefCell<Option<Vec<OsString>>>,
    pub(crate) daemon: RefCell<Option<Process>>,
    pub(crate) logs: RefCell<String>,
    plug: RefCell<Plug>,
    /// The segment that [`Machine::roam`] moves it to.
    elsewhere: RefCell<Option<Arc<Segment>>>,
    wire: RefCell<Option<Wire>>,
    // This field is last because fields are dropped in order: the namespace must outlive the
    // machine, and the lab's folder must outlive the namespace.
    namespace: Namespace,
}

impl Machine {
    /// Creates a machine with this host number on a segment.
    pub(crate) fn new(
        name: &str,
        segment: &Arc<Segment>,
        number: u32,
        underlay: Underlay,
        conditions: Option<&LinkConditions>,
    ) -> Self {
        let ground = segment.namespace.ground();
        let folder = ground.folder.join(name);
        fs::create_dir(&folder)
            .expect("the lab's folder is ours, and machines have different names");
        let namespace = Namespace::new(ground, name);
        let (plug, wire) = Plug::connect(&namespace, "eth0", segment, number, underlay, conditions);
        Self {
            name: name.to_owned(),
            folder,
            config: RefCell::new(None),
            command: RefCell::new(None),
            daemon: RefCell::new(None),
            logs: RefCell::new(String::new()),
            plug: RefCell::new(plug),
            elsewhere: RefCell::new(None),
            wire: RefCell::new(wire),
            namespace,
        }
    }

    /// A namespace with only `lo`, like a new container on this machine. It has no underlay.
    #[must_use]
    pub fn container(&self, name: &str) -> Self {
        let segment = Arc::clone(&self.plug.borrow().segment);
        let container = Self::new(name, &segment, CONTAINER_NUMBER, Underlay::V4, None);
        container.ip("link del eth0");
        container
    }

    pub(crate) fn roaming_to(self, segment: Arc<Segment>) -> Self {
        self.elsewhere.replace(Some(segment));
        self
    }

    /// Two machines with IPv4 addresses of a segment, but with a direct cable between their `eth0`
    /// interfaces.
    pub(crate) fn crossover(
        names: [&str; 2],
        segment: &Arc<Segment>,
        number: impl Fn() -> u32,
    ) -> [Self; 2] {
        let pair = names.map(|name| Self::new(name, segment, number(), Underlay::V4, None));
        pair[1].ip("link del eth0");
        let far = pair[1].namespace();
        pair[0].ip(&format!(
            "link del eth0\nlink add eth0 type veth peer name eth0 netns {far}"
        ));
        for machine in &pair {
            machine.plug.borrow().address(&machine.namespace, "eth0");
        }
        pair
    }

    /// Replaces the cable of a crossover with a wire, which belongs to the first machine.
    pub(crate) fn rewire(pair: &[Self; 2], conditions: &LinkConditions) {
        pair[0].ip("link del eth0");
        let wire = Wire::new(
            (&pair[0].namespace, "eth0"),
            (&pair[1].namespace, "eth0"),
            conditions.clone(),
        );
        pair[0].wire.replace(Some(wire));
        pair.iter()
            .for_each(|machine| machine.plug.borrow().address(&machine.namespace, "eth0"));
    }

    /// Adds a direct wire to another machine. Both get the interface `ethNUMBER`: this one with
    /// 10.200.NUMBER.1, and the other with 10.200.NUMBER.2.
    #[must_use]
    pub fn link_to(&self, other: &Self, number: u8, conditions: &LinkConditions) -> Wire {
        let link = format!("eth{number}");
        let wire = Wire::new(
            (&self.namespace, &link),
            (&other.namespace, &link),
            conditions.clone(),
        );
        for (machine, host) in [(self, 1), (other, 2)] {
            machine.ip(&format!(
                "addr add 10.200.{number}.{host}/24 dev {link}\nlink set {link} up"
            ));
        }
        wire
    }

    /// Drops the incoming packets that match an expression of nftables.
    pub fn drop_incoming(&self, matching: &str) {
        let chain =
            "add table inet lab; add chain inet lab in { type filter hook input priority -300; }";
        let _said = self
            .run(&[
                "nft",
                &format!("{chain}; add rule inet lab in {matching} drop"),
            ])
            .ok();
    }

    /// The name in the lab, which [`Machine::up`] and [`Machine::join`] also request as node name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The name of the network namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.namespace.name()
    }

    /// Waits until duplicate address detection has ended, up to two seconds after `eth0` came up.
    /// The link-local address appears only then, and Chromium aborts the connections that it is
    /// opening when an address appears.
    pub fn await_stable_addresses(&self) {
        let show = |filter: &str| {
            self.run(&["sh", "-c", &format!("ip -6 address show {filter}")])
                .ok()
        };
        wait_until("the addresses are stable", DEADLINE, || {
            (!show("dev eth0 scope link").is_empty() && show("tentative").is_empty()).then_some(())
        });
    }

    /// A folder for this machine, which is removed with the lab.
    #[must_use]
    pub fn folder(&self) -> &PathBuf {
        &self.folder
    }

    /// The current IPv4 address of `eth0`, if there is one.
    #[must_use]
    pub fn underlay4(&self) -> Option<Ipv4Addr> {
        self.plug.borrow().v4()
    }

    /// The current IPv6 address of `eth0`, if there is one.
    #[must_use]
    pub fn underlay6(&self) -> Option<Ipv6Addr> {
        self.plug.borrow().v6()
    }

    /// The current addresses of `eth0`, IPv4 first.
    #[must_use]
    pub fn underlay(&self) -> Vec<IpAddr> {
        let v4 = self.underlay4().map(IpAddr::from);
        let v6 = self.underlay6().map(IpAddr::from);
        v4.into_iter().chain(v6).collect()
    }

    /// Calls `ask` with the wire that applies this machine's link conditions.
    ///
    /// # Panics
    /// If the machine has no link conditions.
    pub fn on_wire<T>(&self, ask: impl FnOnce(&Wire) -> T) -> T {
        ask(self
            .wire
            .borrow()
            .as_ref()
            .expect("this machine was plugged in by a wire"))
    }

    /// Moves a machine of a simple lab to the other subnet, which replaces its addresses and
    /// default routes.
    ///
    /// # Panics
    /// If the lab has no other subnet.
    pub fn roam(&self) {
        let mut plug = self.plug.borrow_mut();
        let mut there = self.elsewhere.borrow_mut();
        let there = there
            .as_mut()
            .expect("only machines of a plain lab can roam: move others to a router");
        std::mem::swap(&mut plug.segment, there);
        plug.address(&self.namespace, "eth0");
    }

    /// Moves the machine behind another router. It gets a new `eth0` with new addresses, without
    /// link conditions.
    pub fn carry_to(&self, router: &Router) {
        self.ip("link del eth0");
        self.wire.replace(None);
        let lan = router.lan();
        self.plug.replace(
            Plug::connect(
                &self.namespace,
                "eth0",
                lan,
                lan.new_host(),
                router.underlay(),
                None,
            )
            .0,
        );
    }

    /// Interrupts the connection without changing the carrier, so that neither end notices.
    pub fn unplug(&self) {
        self.plug.borrow().pull();
    }

    /// Restores the connection.
    pub fn plug(&self) {
        self.plug.borrow().put();
    }

    /// Disables the interface for the duration `down`, then restores it.
    pub fn flap(&self, down: Duration) {
        self.ip("link set eth0 down");
        std::thread::sleep(down);
        // The kernel has removed the routes.
        self.plug.borrow().address(&self.namespace, "eth0");
    }

    /// Replaces the addresses of the machine with others on the same segment.
    pub fn readdress(&self) {
        let mut plug = self.plug.borrow_mut();
        plug.number = plug.segment.new_host();
        plug.address(&self.namespace, "eth0");
    }

    /// The router of the current subnet.
    #[must_use]
    pub fn router(&self) -> IpAddr {
        self.plug.borrow().router()
    }

    /// Runs several `ip` commands in the namespace.
    pub fn ip(&self, lines: &str) {
        self.namespace.ip(lines);
    }

    /// Starts a command in the namespace.
    #[must_use]
    pub fn start(&self, words: &[&str]) -> Process {
        self.start_words(&words.iter().map(Into::into).collect::<Vec<_>>(), None)
    }

    /// Runs a command in the namespace and waits for its end.
    #[must_use]
    pub fn run(&self, words: &[&str]) -> Done {
        self.start(words).done(COMMAND)
    }

    /// Runs a script in the namespace and returns its output.
    ///
    /// # Panics
    /// If one of its commands fails.
    pub fn shell(&self, script: &str) -> String {
        self.run(&["sh", "-ec", script]).ok()
    }

    pub(crate) fn start_words(&self, words: &[OsString], input: Option<&[u8]>) -> Process {
        let enter = ["ip", "netns", "exec", self.namespace.name()].map(OsString::from);
        Process::start(&[&enter, words].concat(), input)
    }

    /// Runs `work` in a thread that has entered the machine's namespace. Sockets that it opens
    /// remain there.
    ///
    /// # Panics
    /// If the namespace cannot be entered, or if `work` panics.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.namespace.enter(work)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let drops = if std::thread::panicking() {
            self.drops()
        } else {
            String::new()
        };
        self.bury();
        if std::thread::panicking() {
            eprintln!("==== {} ====\n{}{drops}", self.name, self.logs.borrow());
        }
    }
}
