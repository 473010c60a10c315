//! The programs for Windows, under Wine. Wine cannot load Wintun, and enforces no access lists.

#![expect(clippy::unwrap_used, reason = "the helpers of a test are part of it")]

use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use netns_tests::{DEADLINE, Done, Echo, Lab, Machine, Process, Up, refused, wait_until};
use serde_json::Value;

use super::release::DIST;

/// The folder in which the unit tests are built.
const BUILT: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../target/x86_64-pc-windows-gnu/debug"
);
const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/platforms/wine");
/// `hopmesh` with the rights of an administrator, and without them.
const ADMINISTRATOR: &[&str] = &[r"C:\Hopmesh\hopmesh.exe", "--json"];
const USER: &[&str] = &[r"C:\user.exe", r"C:\Hopmesh\hopmesh.exe", "--json"];
/// Hides ICMP errors from Wine. Windows returns such an error from the next `recv` of a UDP socket.
/// Wine 8 discards it, and reports a failed connection instead. tokio takes that for a socket that
/// stays readable, and retries without ever yielding. So a router that refuses a port mapping would
/// freeze the node.
const DROP_ICMP_ERRORS: &str = "table inet wine { chain input { type filter hook input priority 0; \
    icmp type destination-unreachable drop; icmpv6 type destination-unreachable drop; }; }";

#[test]
fn an_ordinary_user_joins_a_linux_node_and_carries_tcp_in_both_directions() {
    let lab = Lab::new();
    let linux = lab.machine("linux");
    let windows = Wine::boot(lab.machine("windows"));
    linux.up();
    let invite = linux.invite(&[]);
    refused(
        windows.run(USER, &["join", &invite]),
        &["as an administrator"],
    );
    let node = windows.start(
        USER,
        &["join", "--userspace", "--machine-name", "windows", &invite],
    );
    let joined = node.wait_stdout(2 * DEADLINE, |text| text.lines().find_map(Up::parse));
    let joined = joined.unwrap_or_else(|| panic!("{}", node.stderr()));
    assert_eq!(windows.json(USER, &["status"])["node"]["name"], "windows");
    assert!(
        !windows.path("ProgramData/hopmesh").exists(),
        "a user's node must keep to the user's folders"
    );

    let data: Vec<u8> = (0..1 << 20).map(|index| (index % 251) as u8).collect();
    let _on_windows = Echo::start(&windows.machine, 7000);
    windows.json(
        USER,
        &[
            "publish",
            "echo",
            "--port",
            "7000",
            "--to",
            "127.0.0.1:7000",
        ],
    );
    let inbound = wait_until("the published port answers", DEADLINE, || {
        linux.enter(|| TcpStream::connect_timeout(&(joined.v4, 7000).into(), DEADLINE).ok())
    });
    Echo::check(&inbound, &data);

    let on_linux = Echo::start(&linux, 7001);
    let _forward = windows.start(
        USER,
        &["forward", "--allow", "everyone", "7002", "linux:7001"],
    );
    let outbound = wait_until("the forwarded port answers", DEADLINE, || {
        windows
            .machine
            .enter(|| TcpStream::connect("127.0.0.1:7002").ok())
    });
    Echo::check(&outbound, &data);
    assert!(on_linux.process.stdout().contains(&joined.v4.to_string()));

    // This client is a program of Windows, so the node can tell that it is the owner's.
    let through_nc = windows.spawn(&[
        "sh",
        "-c",
        "echo hello | wine \"$@\" nc linux 7001",
        "sh",
        USER[0],
        USER[1],
    ]);
    assert_eq!(through_nc.done(3 * DEADLINE).ok(), "hello\n");

    windows.json(USER, &["leave"]);
    assert_eq!(node.done(DEADLINE).code, Some(0));
}

#[test]
fn the_service_starts_and_stops_but_only_from_safe_folders() {
    let lab = Lab::new();
    let windows = Wine::boot(lab.machine("windows"));
    let set_mode =
        |path, mode| fs::set_permissions(windows.path(path), Permissions::from_mode(mode)).unwrap();

    // Wine derives the access list of a file from its mode.
    fs::create_dir(windows.path("ProgramData/hopmesh")).unwrap();
    set_mode("ProgramData/hopmesh", 0o777);
    let planted = windows.run(ADMINISTRATOR, &["up"]);
    assert!(
        planted.stderr.contains("can be changed by other users"),
        "{planted:?}"
    );
    fs::remove_dir(windows.path("ProgramData/hopmesh")).unwrap();

    set_mode("Hopmesh", 0o777);
    refused(
        windows.run(ADMINISTRATOR, &["up"]),
        &["take over the service"],
    );
    assert!(
        !windows.path("ProgramData/hopmesh").exists(),
        "the refusal must come before any change"
    );
    set_mode("Hopmesh", 0o755);

    refused(
        windows.run(ADMINISTRATOR, &["up"]),
        &[r"C:\Hopmesh\wintun.dll is missing", "--userspace"],
    );
    refused(
        windows.run(ADMINISTRATOR, &["share", "80"]),
        &["only on Linux"],
    );
    fs::write(
        windows.path("ProgramData/hopmesh/config/home.toml"),
        "interface.mode = 'userspace'",
    )
    .unwrap();

    let is_running = || {
        windows
            .run(&["net"], &["start"])
            .ok()
            .contains("Hopmesh (home)")
    };
    let first = windows.run(ADMINISTRATOR, &["up"]);
    assert!(
        first.code == Some(0) && first.stderr.contains("netsh advfirewall"),
        "{first:?}"
    );
    assert!(is_running());

    // Any user can create `C:\etc`.
    fs::create_dir_all(windows.path("etc/hopmesh/callers")).unwrap();
    fs::write(windows.path("etc/hopmesh/callers/planted.toml"), "wrong").unwrap();
    let status = windows.json(ADMINISTRATOR, &["status"]).to_string();
    assert!(!status.contains("planted"), "{status}");

    fs::create_dir(windows.path("Downloads")).unwrap();
    fs::hard_link(
        windows.path("Hopmesh/hopmesh.exe"),
        windows.path("Downloads/hopmesh.exe"),
    )
    .unwrap();
    windows.json(&[r"C:\Downloads\hopmesh.exe", "--json"], &["down"]);
    assert!(!is_running());
    let service = windows.registry(r"HKLM\SYSTEM\CurrentControlSet\Services\hopmesh-home");
    assert!(
        service.contains(r"C:\Hopmesh\hopmeshd.exe") && service.contains("0x4"),
        "{service}"
    );
    windows.json(ADMINISTRATOR, &["up"]);
    let _ = windows.run(&["net"], &["stop", "hopmesh-home"]).ok();
    wait_until("the service stops", DEADLINE, || {
        (!is_running()).then_some(())
    });
    windows.json(ADMINISTRATOR, &["up"]);
    assert_ne!(
        windows.run(USER, &["down"]).code,
        Some(0),
        "an ordinary user must not control the service"
    );
    assert!(is_running());
    assert_eq!(
        windows.json(ADMINISTRATOR, &["uninstall"])["removed"][0],
        "hopmesh-home"
    );
    refused(
        windows.run(ADMINISTRATOR, &["status"]),
        &["no daemon is running"],
    );
    assert_ne!(
        fs::read_to_string(windows.path("ProgramData/hopmesh/logs/home.log")).unwrap(),
        ""
    );
}

#[test]
fn the_ca_is_trusted_only_for_servers() {
    // Property 9 of a stored certificate lists its purposes. These 12 bytes name only `serverAuth`.
    const ONLY_SERVERS: &str = "09000000010000000C000000300A06082B06010505070301";
    let lab = Lab::new();
    let windows = Wine::boot(lab.machine("windows"));
    windows.json(ADMINISTRATOR, &["install"]);
    fs::write(
        windows.path("ProgramData/hopmesh/config/home.toml"),
        "interface.mode = 'userspace'",
    )
    .unwrap();
    windows.json(ADMINISTRATOR, &["up"]);
    let roots = || windows.registry(r"HKLM\SOFTWARE\Microsoft\SystemCertificates\Root");
    for _ in 0..2 {
        windows.json(ADMINISTRATOR, &["trust", "--system"]);
        assert_eq!(roots().matches(ONLY_SERVERS).count(), 1);
    }
    assert_eq!(
        windows.run(USER, &["trust", "--remove"]).code,
        Some(1),
        "only an administrator can remove it"
    );
    windows.json(ADMINISTRATOR, &["trust", "--remove"]);
    assert!(!roots().contains(ONLY_SERVERS));
}

#[test]
fn the_unit_tests_for_windows_pass() {
    let lab = Lab::new();
    let windows = Wine::boot(lab.machine("windows"));
    let builds = Path::new(BUILT).join("build/hopmesh-platform").read_dir();
    let outputs = builds
        .unwrap()
        .map(|build| build.unwrap().path().join("out"));
    let files = outputs
        .flat_map(|folder| folder.read_dir())
        .flatten()
        .flatten();
    let is_test = |name: &str| name.starts_with("platform-") && name.ends_with(".exe");
    let tests = files.filter(|file| is_test(&file.file_name().to_string_lossy()));
    let latest = tests.max_by_key(|file| file.metadata().unwrap().modified().unwrap());
    let latest = latest
        .expect("`cargo xtask test platforms` builds them")
        .path();
    let output = windows
        .run(&[latest.to_str().unwrap()], &["windows::"])
        .ok();
    assert!(output.contains("name_resolution_rules"), "{output}");
}

/// A fresh installation of Wine on a machine, with our programs in `C:\Hopmesh`.
struct Wine {
    machine: Machine,
    /// All programs of Wine end with it.
    server: Option<Process>,
}

impl Wine {
    fn boot(machine: Machine) -> Self {
        let _ = machine.run(&["nft", DROP_ICMP_ERRORS]).ok();
        let mut wine = Self {
            machine,
            server: None,
        };
        // The first program installs Wine. On a busy machine, a service needs more than the default
        // of 10 s to start.
        let set_timeout =
            r"wine reg add 'HKLM\System\CurrentControlSet\Control' /v ServicesPipeTimeout /d 80000";
        let install = format!("{set_timeout} >/dev/null 2>&1 && wineserver --wait");
        let _ = wine.spawn(&["sh", "-c", &install]).done(10 * DEADLINE).ok();
        wine.server = Some(wine.spawn(&["wineserver", "--foreground", "--persistent"]));
        // Another program would start a second server.
        wait_until("the server of Wine runs", DEADLINE, || {
            wine.spawn(&["wineserver", "--kill=0"])
                .done(DEADLINE)
                .code
                .filter(|code| *code == 0)
        });
        // The services of Wine would keep the output open.
        let _ = wine
            .spawn(&["sh", "-c", "wine wineboot >/dev/null 2>&1"])
            .done(10 * DEADLINE)
            .ok();
        wine.compile(
            "random.c",
            "windows/system32/bcryptprimitives.dll",
            &["-shared"],
        );
        wine.compile("user.c", "user.exe", &[]);
        let archive = format!(
            "{DIST}/hopmesh-{}-windows-x86_64.zip",
            env!("CARGO_PKG_VERSION")
        );
        let _ = wine
            .machine
            .run(&[
                "unzip",
                "-j",
                &archive,
                "-d",
                wine.path("Hopmesh").to_str().unwrap(),
            ])
            .ok();
        wine
    }

    fn compile(&self, source: &str, output: &str, options: &[&str]) {
        let source = format!("{SOURCES}/{source}");
        let output = self.path(output);
        let command = [
            "x86_64-w64-mingw32-gcc",
            &source,
            "-o",
            output.to_str().unwrap(),
        ];
        let _ = self.machine.run(&[&command, options].concat()).ok();
    }

    fn prefix(&self) -> PathBuf {
        self.machine.folder().join("wine")
    }

    /// The place of a path below `C:\`.
    fn path(&self, path: &str) -> PathBuf {
        self.prefix().join("drive_c").join(path)
    }

    /// All values in and below a key.
    fn registry(&self, key: &str) -> String {
        self.run(&["reg"], &["query", key, "/s"]).ok()
    }

    fn json(&self, program: &[&str], arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(program, arguments).ok()).unwrap()
    }

    fn run(&self, program: &[&str], arguments: &[&str]) -> Done {
        self.start(program, arguments).done(3 * DEADLINE)
    }

    fn start(&self, program: &[&str], arguments: &[&str]) -> Process {
        self.spawn(&[&["wine"], program, arguments].concat())
    }

    fn spawn(&self, words: &[&str]) -> Process {
        let prefix = format!("WINEPREFIX={}", self.prefix().display());
        // Without the override, Wine would offer to download .NET and a browser.
        let environment = [
            "env",
            &prefix,
            "WINEDEBUG=-all",
            "WINEDLLOVERRIDES=mscoree,mshtml=",
        ];
        self.machine.start(&[&environment, words].concat())
    }
}

impl Drop for Wine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "{}",
                fs::read_to_string(self.path("ProgramData/hopmesh/logs/home.log"))
                    .unwrap_or_default()
            );
        }
        // Unlike the signal that ends a `Process`, this also ends the programs that only sleep.
        let _ended = self.spawn(&["wineserver", "--kill"]).done(DEADLINE);
    }
}
