//! Kills the process before every single system call that could change something, using strace. The
//! host must always have its DNS servers, and the next start must restore every byte.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus};

use crate::store::StateDirectory;
use platform::resolver::{Resolver, ResolverKind, System, restore};

use super::machine::{OURS, OURS_ON_LOOPBACK, THEIRS, alone, plan};
use super::network_manager::{OUR_FILE, PACKAGES, await_answer, start_network_manager};
use super::resolvconf::start_debian;
use super::server::{Server, THEIR_ANSWER};

/// The environment variable with the root folder of the process that will be killed.
const ROOT: &str = "HOPMESH_TEST_ROOT";
/// A file without a newline at the end.
const FOUND: &str =
    "# of my own\nsearch lan\nnameserver 192.0.2.1\nnameserver 192.0.2.2\noptions edns0";
/// System calls that change files.
const CALLS: [&str; 10] = [
    "openat",
    "write",
    "fsync",
    "ftruncate",
    "fchmod",
    "fchown",
    "rename",
    "unlink",
    "mkdir",
    "flock",
];
/// Other system calls that matter if another program does the work: starting programs, and messages
/// on the bus.
const CALLS_BESIDES: [&str; 2] = ["clone3,vfork", "sendmsg,sendto"];
/// Maximum number of kills per system call. A process needs fewer, unless it never ends.
const DEATHS_MAX: u32 = 200;
const SIGKILL: i32 = 9;

fn host(root: &Path) -> System {
    System {
        root: root.to_owned(),
        ..System::default()
    }
}

fn state(root: &Path) -> StateDirectory {
    StateDirectory::open(&root.join("run/state")).unwrap()
}

/// The complete life of a run, which the tests interrupt at different points.
fn apply_and_revert(root: &Path) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let mut resolver = Resolver::detect(host(root)).await;
        let state = state(root);
        assert!(
            !matches!(resolver.kind(), ResolverKind::Nothing(_)),
            "{}",
            resolver.describe()
        );
        resolver
            .apply(&plan(7, &[OURS, OURS_ON_LOOPBACK]), &state)
            .await
            .unwrap();
        resolver.revert(&state).await.unwrap();
    });
}

/// A series of kills: before the first call of one kind, before the second, and so on, until the
/// process ends before it is killed. Then the same with the next kind.
struct Deaths {
    test: &'static str,
    calls: Vec<&'static str>,
    n: u32,
}

impl Deaths {
    fn new(test: &'static str, calls: impl IntoIterator<Item = &'static str>) -> Self {
        Self {
            test,
            calls: calls.into_iter().collect(),
            n: 1,
        }
    }

    /// Runs the test in a separate process with [`ROOT`] set, and kills it. Returns a description,
    /// or `None` if there are no more kinds of calls.
    fn die(&mut self, root: &Path) -> Option<String> {
        let call = *self.calls.last()?;
        let death = format!("death before {call} {}", self.n);
        assert!(
            self.n < DEATHS_MAX,
            "{death}: the run must eventually complete"
        );
        let status = die_before(call, self.n, self.test, root);
        let is_killed = status.signal() == Some(SIGKILL) || status.code() == Some(128 + SIGKILL);
        assert!(is_killed || status.success(), "{death}: {status}");
        self.n += 1;
        if !is_killed {
            self.calls.pop();
            self.n = 1;
        }
        Some(death)
    }
}

/// Runs the process until it is killed. Programs that it has started continue to run. They inherit
/// an additional descriptor of the output, so this function also waits for them.
fn die_before(call: &str, n: u32, test: &str, root: &Path) -> ExitStatus {
    Command::new("bash")
        .args([
            "-c",
            "exec 8>&1; exec \"$@\"",
            "bash",
            "strace",
            "-qq",
            "-o",
            "/dev/null",
        ])
        // Trace all threads, but not the programs that they start.
        .args(["-f", "--detach-on=execve"])
        .arg(format!("--trace={call}"))
        .arg(format!("--inject={call}:signal=KILL:when={n}"))
        .arg(std::env::current_exe().unwrap())
        .args(["--ignored", "--exact", test])
        .env(ROOT, root)
        .output()
        .expect("bash is installed")
        .status
}

#[test]
#[ignore = "needs root"]
fn a_plain_file_always_keeps_the_hosts_servers() {
    if let Some(root) = std::env::var_os(ROOT) {
        return apply_and_revert(root.as_ref());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut undone = 0;
    let mut with_ours = 0;
    let mut deaths = Deaths::new(
        "root_tests::killed::a_plain_file_always_keeps_the_hosts_servers",
        CALLS,
    );
    loop {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir(root.join("etc")).unwrap();
        let path = root.join("etc/resolv.conf");
        fs::write(&path, FOUND).unwrap();

        let Some(death) = deaths.die(root) else { break };
        let text = fs::read_to_string(&path).unwrap();
        assert!(
            text.ends_with(FOUND),
            "{death} must not remove the original lines: {text}"
        );
        let ours = text.strip_suffix(FOUND).unwrap();
        assert!(
            ours.is_empty() || ours.ends_with("\nnameserver 127.0.0.77\n"),
            "{death} must not leave a partial change: {text}"
        );
        with_ours += u32::from(!ours.is_empty());

        let host = host(root);
        let state = state(root);
        undone += u32::from(runtime.block_on(restore(&host, &state)).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), FOUND, "{death}");
        let left: Vec<_> = fs::read_dir(root.join("etc"))
            .unwrap()
            .map(|e| e.unwrap().file_name())
            .collect();
        assert_eq!(left, ["resolv.conf"], "{death}");
        assert!(
            !runtime.block_on(restore(&host, &state)).unwrap(),
            "{death} must be undone only once"
        );
    }
    assert!(
        with_ours > 0 && undone > with_ours,
        "too few kills were tested: {undone} undone, {with_ours} with our lines"
    );
}

#[test]
#[ignore = "needs root"]
fn resolvconf_always_keeps_the_hosts_server() {
    if let Some(root) = std::env::var_os(ROOT) {
        return apply_and_revert(root.as_ref());
    }
    alone(&["resolvconf"], |_| async {
        start_debian();
        let resolv_conf = || fs::read_to_string("/etc/resolv.conf").unwrap();
        let found = resolv_conf();
        let mut undone = 0;
        let mut with_ours = 0;
        let calls = CALLS.into_iter().chain(CALLS_BESIDES);
        let mut deaths = Deaths::new(
            "root_tests::killed::resolvconf_always_keeps_the_hosts_server",
            calls,
        );
        while let Some(death) = deaths.die("/".as_ref()) {
            assert!(
                resolv_conf().contains(&format!("nameserver {THEIRS}\n")),
                "{death}: {}",
                resolv_conf()
            );
            with_ours += u32::from(resolv_conf().contains(OURS));
            undone += u32::from(
                restore(&System::default(), &state("/".as_ref()))
                    .await
                    .unwrap(),
            );
            assert_eq!(resolv_conf(), found, "{death}");
        }
        assert!(
            with_ours > 0 && undone > with_ours,
            "too few kills were tested: {undone} undone, {with_ours} with our record"
        );
    });
}

#[test]
#[ignore = "needs root"]
fn network_manager_always_keeps_the_hosts_server() {
    if let Some(root) = std::env::var_os(ROOT) {
        return apply_and_revert(root.as_ref());
    }
    alone(&PACKAGES, |_| async {
        let _theirs = Server::theirs(THEIRS);
        let _daemons = start_network_manager("dnsmasq").await;
        await_answer("www.example.org", THEIR_ANSWER);
        let directory = Path::new(OUR_FILE).parent().unwrap();
        let _ = fs::create_dir_all(directory);
        let mut undone = 0;
        let mut with_ours = 0;
        // NetworkManager restarts dnsmasq after each kill, so test only system calls that change
        // something.
        let calls = ["fsync", "rename", "unlink", "sendmsg,sendto"];
        let mut deaths = Deaths::new(
            "root_tests::killed::network_manager_always_keeps_the_hosts_server",
            calls,
        );
        while let Some(death) = deaths.die("/".as_ref()) {
            with_ours += u32::from(Path::new(OUR_FILE).exists());
            await_answer("www.example.org", THEIR_ANSWER);
            undone += u32::from(
                restore(&System::default(), &state("/".as_ref()))
                    .await
                    .unwrap(),
            );
            assert_eq!(fs::read_dir(directory).unwrap().count(), 0, "{death}");
        }
        await_answer("www.example.org", THEIR_ANSWER);
        assert!(
            with_ours > 0 && undone > with_ours,
            "too few kills were tested: {undone} undone, {with_ours} with our file"
        );
    });
}
