//! Live displays with the real binary: `status --watch`, `top` in a separate terminal, and `web`.

use netns_tests::{DEADLINE, Lab, Machine, Process, hopmesh, wait_until};
use rustix::process::Signal;
use serde_json::Value;

/// Runs a command in a terminal with 24 lines of 80 columns and copies its output. SIGUSR1 presses
/// q, SIGUSR2 shrinks the terminal, and SIGTERM is passed to the command. At the end, prints
/// whether the terminal settings were restored.
const TERMINAL: &str = r#"
import fcntl, os, pty, signal, struct, sys, termios
gate, opener = os.pipe()
pid, terminal = pty.fork()
if pid == 0:
    os.read(gate, 1)
    os.execv(sys.argv[1], sys.argv[1:])
def size(lines, columns):
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
size(24, 80)
before = termios.tcgetattr(terminal)
signal.signal(signal.SIGUSR1, lambda *_: os.write(terminal, b"q"))
signal.signal(signal.SIGUSR2, lambda *_: size(10, 30))
signal.signal(signal.SIGTERM, lambda *_: os.kill(pid, signal.SIGTERM))
os.write(opener, b".")
while True:
    try:
        said = os.read(terminal, 4096)
    except OSError:
        break
    os.write(1, said)
code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
same = termios.tcgetattr(terminal)[3] == before[3]
os.write(1, b"as it was" if same else b"not as it was")
sys.exit(code)
"#;

/// Starts `top` and waits until it shows the peer b.
fn top(machine: &Machine) -> Process {
    let binary = hopmesh();
    let state_dir = machine.state_dir();
    let [binary, state_dir] =
        [&binary, &state_dir].map(|path| path.to_str().expect("the path must be UTF-8"));
    let words = [
        "python3",
        "-c",
        TERMINAL,
        binary,
        "--state-dir",
        state_dir,
        "top",
        "--interval-ms",
        "100",
    ];
    let process = machine.start(&words);
    let drawn =
        |text: &str| (text.contains("\x1b[?1049h") && text.contains("direct")).then_some(());
    process
        .wait_stdout(DEADLINE, drawn)
        .unwrap_or_else(|| panic!("no picture in {:?}", process.stdout()));
    process
}

/// Checks that `top` has restored the previous screen and the terminal settings.
fn assert_restored(process: Process) {
    let done = process.done(DEADLINE);
    assert_eq!(done.code, Some(0), "{done:?}");
    let (_, after) = done
        .stdout
        .rsplit_once("\x1b[?1049l")
        .unwrap_or_else(|| panic!("{done:?}"));
    assert!(
        after.ends_with("as it was") && !after.ends_with("not as it was"),
        "{after:?}"
    );
}

#[test]
fn top_restores_the_terminal() {
    let lab = Lab::new();
    let (a, _up, _b, _) = lab.pair();
    let mut by_key = top(&a);
    by_key.signal(Signal::USR1);
    assert_restored(by_key);
    let mut by_signal = top(&a);
    by_signal.signal(Signal::USR2);
    // 30 columns have no room for numbers.
    let small = |text: &str| {
        text.rsplit_once("PATH")
            .is_some_and(|(_, after)| !after.contains("RTT"))
            .then_some(())
    };
    by_signal
        .wait_stdout(DEADLINE, small)
        .expect("the screen must be redrawn");
    by_signal.signal(Signal::TERM);
    assert_restored(by_signal);
    let state_dir = a.state_dir();
    let no_terminal = a.run(&[
        hopmesh().to_str().expect("the path must be UTF-8"),
        "--state-dir",
        state_dir.to_str().expect("the path must be UTF-8"),
        "top",
    ]);
    assert_eq!(no_terminal.code, Some(2));
    assert!(
        no_terminal.stderr.contains("top needs a terminal"),
        "{no_terminal:?}"
    );
}

#[test]
fn a_watched_status_survives_the_daemon_and_ends_with_control_c() {
    let lab = Lab::new();
    let (a, _up, _b, _) = lab.pair();
    let mut watch = a.launch(&[], &["status", "--watch", "--interval-ms", "100"], None);
    let connected = |text: &str| text.contains("\"connected\"").then_some(());
    watch
        .wait_stdout(DEADLINE, connected)
        .expect("the status comes at once");
    a.stop();
    let gone = |text: &str| {
        text.contains("is not running: waiting for it")
            .then_some(text.len())
    };
    let length = watch
        .wait_stdout(DEADLINE, gone)
        .expect("the watch must report that the daemon has stopped");
    let _up = a.up();
    let back = |text: &str| text[length..].contains("\"connected\"").then_some(());
    watch
        .wait_stdout(DEADLINE, back)
        .expect("the watch must resume");
    watch.signal(Signal::INT);
    let done = watch.done(DEADLINE);
    assert_eq!((done.code, done.stderr.as_str()), (Some(0), ""));
}

#[test]
fn the_web_page_needs_its_token_and_is_local() {
    let lab = Lab::new();
    let (a, _, b, _) = lab.pair();
    let mut web = a.launch(&[], &["web"], None);
    let line = web
        .wait_stdout(DEADLINE, |text| text.lines().next().map(str::to_owned))
        .expect("the command must print its address");
    let said: Value = serde_json::from_str(&line).expect("one line of JSON");
    let url = said["url"].as_str().expect("the reply must have a URL");
    let (site, _) = url
        .split_once("/?token=")
        .expect("the URL must have a token");
    let location = a.run(&["curl", "-sSf", "-w", "%{redirect_url}", url]).ok();
    let (_, key) = location.split_once("#key=").expect("it leads to a key");
    let key = format!("Hopmesh-Key: {key}");
    let page = a.run(&["curl", "-sSf", site]).ok();
    assert!(page.contains("<title>Hopmesh</title>"), "{page}");
    let state = format!("{site}/view/status");
    let seen = wait_until("the page shows the connections", DEADLINE, || {
        let seen: Value =
            serde_json::from_str(&a.run(&["curl", "-sSf", "-H", &key, &state]).ok()).expect("JSON");
        (seen["peers"][0]["path"]["kind"] == "direct").then_some(seen)
    });
    assert_eq!(
        (&seen["node"]["name"], &seen["peers"][0]["name"]),
        (&"a".into(), &"b".into())
    );
    for refused in [
        vec![url],
        vec!["-H", &key, "-H", "Host: evil.example", &state],
        vec![&state],
    ] {
        let done = a.run(&[&["curl", "-sSf"], &refused[..]].concat());
        assert_eq!(done.code, Some(22), "{refused:?}: {done:?}");
    }
    let port = site.rsplit_once(':').expect("the URL must have a port").1;
    for address in a.underlay() {
        let elsewhere =
            std::net::SocketAddr::new(address, port.parse().expect("the port must be a number"));
        assert_eq!(
            b.run(&["curl", "-sS", &format!("http://{elsewhere}/")])
                .code,
            Some(7),
            "the page must not be reachable from another machine"
        );
    }
    web.signal(Signal::INT);
    assert_eq!(web.done(DEADLINE).code, Some(0));
}
