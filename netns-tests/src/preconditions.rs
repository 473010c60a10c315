//! The foundation of a lab: its folder, its network namespaces, and commands that run in them.
//!
//! Namespaces are named `hm<process>x<lab><name>`, so that those of a killed process can be
//! recognized and removed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::Process;

/// Number of labs that this process has created, because tests in one process need separate names.
static LABS: AtomicU32 = AtomicU32::new(0);

/// Timeout for `ip`, `nft` and similar commands, which normally finish immediately.
const COMMAND: Duration = Duration::from_secs(20);

/// The nice value of urgent tests. It gives them 28 times the processor time of others.
const URGENT_NICENESS: i32 = -15;

/// The folder of a lab. It exists as long as any part of the lab.
pub(crate) struct LabFolder {
    prefix: String,
    pub(crate) folder: PathBuf,
}

impl LabFolder {
    /// Creates the empty folder of a new lab.
    ///
    /// # Panics
    /// If not run as root, or if the folder cannot be created.
    pub(crate) fn new() -> Arc<Self> {
        assert!(
            rustix::process::geteuid().is_root(),
            "the netns tests create network namespaces: run them as root"
        );
        sweep();
        raise_priority_if_urgent();
        let next = || {
            format!(
                "hm{}x{}",
                std::process::id(),
                LABS.fetch_add(1, Ordering::Relaxed)
            )
        };
        // A killed process with the same ID may have left its folder behind.
        let is_free = |prefix: &String| !std::env::temp_dir().join(prefix).exists();
        let prefix = std::iter::repeat_with(next)
            .find(is_free)
            .expect("the names do not end");
        let folder = std::env::temp_dir().join(&prefix);
        fs::create_dir(&folder)
            .unwrap_or_else(|error| panic!("cannot create {}: {error}", folder.display()));
        Arc::new(Self { prefix, folder })
    }
}

impl Drop for LabFolder {
    fn drop(&mut self) {
        let _already_gone = fs::remove_dir_all(&self.folder);
    }
}

/// A network namespace of a lab. Dropping it removes it.
pub(crate) struct Namespace {
    name: String,
    cables: AtomicU32,
    // This field is last, because the namespace must be removed before the folder.
    ground: Arc<LabFolder>,
}

impl Namespace {
    pub(crate) fn new(ground: &Arc<LabFolder>, name: &str) -> Self {
        let name = format!("{}{name}", ground.prefix);
        run(&["ip", "netns", "add", &name], None);
        let namespace = Self {
            name,
            cables: AtomicU32::new(0),
            ground: Arc::clone(ground),
        };
        namespace.ip("link set lo up");
        namespace
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn ground(&self) -> &Arc<LabFolder> {
        &self.ground
    }

    /// A unique name for a link in this namespace.
    pub(crate) fn new_port(&self) -> String {
        format!("p{}", self.cables.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Runs several `ip` commands in this namespace.
    pub(crate) fn ip(&self, lines: &str) {
        run(
            &["ip", "-n", &self.name, "-batch", "-"],
            Some(lines.as_bytes()),
        );
    }

    /// Runs a command in this namespace, which must succeed, and returns its output.
    pub(crate) fn run(&self, words: &[&str], input: Option<&[u8]>) -> String {
        run(
            &[&["ip", "netns", "exec", &self.name], words].concat(),
            input,
        )
    }

    /// Loads nftables rules.
    pub(crate) fn nft(&self, rules: &str) {
        self.run(&["nft", "-f", "-"], Some(rules.as_bytes()));
    }

    /// Sets a value below /proc/sys/net, if this kernel has it.
    pub(crate) fn set(&self, key: &str, value: &str) {
        let path = Path::new("/proc/sys/net").join(key);
        self.enter(|| {
            if path.exists() {
                fs::write(&path, value).unwrap_or_else(|error| panic!("cannot set {key}: {error}"));
            }
        });
    }

    /// Makes this namespace a router.
    pub(crate) fn forward(&self) {
        self.set("ipv4/ip_forward", "1");
        self.set("ipv6/conf/all/forwarding", "1");
        // A router does not resolve its neighbours while duplicate address detection for its own
        // address is running.
        self.set("ipv6/conf/default/accept_dad", "0");
        // nftables must not filter packets that a bridge only switches.
        self.set("bridge/bridge-nf-call-iptables", "0");
        self.set("bridge/bridge-nf-call-ip6tables", "0");
    }

    /// Runs `work` in a thread that has entered this namespace.
    pub(crate) fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let namespace =
            File::open(format!("/run/netns/{}", self.name)).expect("`new` created the namespace");
        std::thread::scope(|scope| {
            let inside = scope.spawn(move || {
                use std::os::fd::AsFd;
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                    .expect("root may enter a namespace of its own");
                work()
            });
            inside
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        remove_namespace(&self.name);
    }
}

/// Lets a test of the group `urgent` in `.config/nextest.toml` get the processor before other
/// tests. Its threads and programs inherit the priority.
fn raise_priority_if_urgent() {
    if std::env::var("NEXTEST_TEST_GROUP").is_ok_and(|group| group == "urgent") {
        // Root in a container may not. The test then runs like any other.
        let _refused = rustix::process::setpriority_process(None, URGENT_NICENESS);
    }
}

/// Removes the namespaces of labs whose process was killed.
fn sweep() {
    let Ok(listed) = fs::read_dir("/run/netns") else {
        return;
    };
    for name in listed.filter_map(|entry| entry.ok()?.file_name().into_string().ok()) {
        let owner = name
            .strip_prefix("hm")
            .and_then(|rest| rest.split_once('x'))
            .map(|(pid, _)| pid);
        let Some(Ok(pid)) = owner.map(str::parse::<u32>) else {
            continue;
        };
        if !Path::new(&format!("/proc/{pid}")).exists() {
            remove_namespace(&name);
        }
    }
}

fn remove_namespace(name: &str) {
    // Another process may have removed it already, and a panicking test must not panic again.
    let _gone = std::process::Command::new("ip")
        .args(["netns", "del", name])
        .output();
}

fn run(words: &[&str], input: Option<&[u8]>) -> String {
    let words: Vec<OsString> = words.iter().map(Into::into).collect();
    Process::start(&words, input).done(COMMAND).ok()
}
