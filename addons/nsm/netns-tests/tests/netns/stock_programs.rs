//! The API of Network Service Mesh, used by stand-ins for its stock programs (`clients/`) on two
//! machines behind NATs.
//!
//! The stand-ins check every path with Rego rules, and exit if it breaks one.

#![cfg(test)]

use std::time::Instant;

use netns_tests::{DEADLINE, Internet, Machine, NatKind, Process, wait_until};
use nsm_netns_tests::Nsm;
use rustix::process::Signal;

/// The endpoint has only these two addresses, so a connection that it has not released blocks the
/// next one.
const ENDPOINT: &str = "172.16.1.100";
const CLIENT: &str = "172.16.1.101";
/// Keeps a client from choosing again because the test machine is busy.
const PATIENT: &str = "NSM_LIVENESS_CHECK_TIMEOUT=20s";

/// A machine with a manager and a container.
struct Side<'m> {
    machine: &'m Machine,
    nsm: Nsm<'m>,
    container: Machine,
}

/// A running stand-in. A failing test prints its log.
struct Program(Process);

fn behind_nats(test: impl FnOnce(Side<'_>, Side<'_>)) {
    let internet = Internet::new();
    let routers =
        [NatKind::PortRestricted, NatKind::PortRestrictedX].map(|kind| internet.home(kind));
    let [anchor] = internet.anchors(["anchor"]);
    let a = routers[0].machine("a");
    let b = routers[1].machine("b");
    a.join(&anchor.invite(&[]));
    a.await_ping(b.join(&anchor.invite(&[])).v4.into(), DEADLINE);
    test(Side::new(&a), Side::new(&b));
}

impl<'m> Side<'m> {
    fn new(machine: &'m Machine) -> Self {
        Self {
            machine,
            nsm: Nsm::start(machine),
            container: machine.container(&format!("in-{}", machine.name())),
        }
    }

    fn client(&self, variables: &[&str]) -> Program {
        let service = "NSM_NETWORK_SERVICES=kernel://icmp-responder/nsm-1";
        let client = Program(self.start("nsc", &[&[service], variables].concat()));
        client.await_log("started", 1);
        client
    }

    fn endpoint(&self, variables: &[&str]) -> Program {
        let prefix = format!("NSM_CIDR_PREFIX={ENDPOINT}/31");
        let endpoint =
            Program(self.start("nse", &[&["NSM_NAME=icmp-1", &prefix], variables].concat()));
        endpoint.await_log("registered", 2);
        endpoint
    }

    fn start(&self, script: &str, variables: &[&str]) -> Process {
        let python = crate::PYTHON.interpreter().unwrap();
        let script = format!("{}/clients/{script}.py", env!("CARGO_MANIFEST_DIR"));
        let spiffe = format!(
            "SPIFFE_ENDPOINT_SOCKET=unix://{}",
            self.nsm.spiffe_socket.display()
        );
        let manager = format!("NSM_CONNECT_TO=unix://{}", self.nsm.socket.display());
        let folder = format!("TMPDIR={}", self.machine.folder().display());
        let command = [python.to_str().unwrap(), "-B", &script];
        self.container
            .start(&[&["env", &spiffe, &manager, &folder], variables, &command].concat())
    }

    /// The index and name of each wire in the container.
    fn interfaces(&self) -> Vec<String> {
        let links = self
            .container
            .run(&["ip", "-o", "link", "show", "type", "tun"])
            .ok();
        links
            .lines()
            .filter_map(|line| Some(line.split_once(": <")?.0.to_owned()))
            .collect()
    }

    fn await_ping(&self, address: &str) {
        let ping = || {
            self.container
                .run(&["ping", "-c1", "-W0.2", address])
                .code
                .filter(|code| *code == 0)
        };
        wait_until(&format!("{address} answers"), DEADLINE, ping);
    }

    /// The number of devices and namespaces that the daemon, the manager and the helper hold.
    fn descriptors(&self) -> usize {
        let pids = [
            self.machine.pid(),
            self.nsm.manager.process.pid(),
            self.nsm.helper.process.pid(),
        ];
        let entries = pids
            .iter()
            .flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap());
        let targets = entries
            .filter_map(|entry| Some(entry.ok()?.path().read_link().ok()?.display().to_string()));
        targets
            .filter(|target| target == "/dev/net/tun" || target.starts_with("net:"))
            .count()
    }
}

impl Program {
    fn count(&self, words: &str) -> usize {
        self.0.stderr().matches(words).count()
    }

    fn await_log(&self, words: &str, times: usize) {
        let found = self
            .0
            .wait_stderr(DEADLINE, |log| log.matches(words).nth(times - 1).map(drop));
        assert!(found.is_some(), "`{words}` was not logged {times} times");
    }

    fn stop(&mut self, signal: Signal) {
        assert!(self.0.runs());
        self.0.signal(signal);
        wait_until("the program has ended", DEADLINE, || {
            (!self.0.runs()).then_some(())
        });
        assert_eq!(
            self.count("Traceback") + self.count("the path is refused"),
            0
        );
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("-- {}\n{}", self.0.what(), self.0.stderr());
        }
    }
}

/// Waits until each side has this many interfaces and they work, and prints the time.
fn await_wires(after: &str, a: &Side<'_>, b: &Side<'_>, count: usize) {
    let began = Instant::now();
    if count > 0 {
        a.await_ping(ENDPOINT);
        b.await_ping(CLIENT);
    }
    let is_settled = || {
        [a, b]
            .iter()
            .all(|side| side.interfaces().len() == count)
            .then_some(())
    };
    wait_until(
        &format!("{count} wires after {after}"),
        DEADLINE,
        is_settled,
    );
    println!("{after}: {count} wires after {:.2?}", began.elapsed());
}

#[test]
fn stock_programs_connect_refresh_close_and_expire() {
    behind_nats(|a, b| {
        let mut endpoint = b.endpoint(&[]);
        let short = [PATIENT, "NSM_MAX_TOKEN_LIFETIME=8s"];
        let mut client = a.client(&short);
        await_wires("the request", &a, &b, 1);
        let interfaces = [a.interfaces(), b.interfaces()];
        assert!(
            interfaces[0][0].ends_with("nsm-1") && interfaces[1][0].contains("icmp-respo"),
            "{interfaces:?}"
        );
        // Seven refreshes outlast the first token.
        client.await_log("successfully refreshed", 7);
        assert_eq!([a.interfaces(), b.interfaces()], interfaces);
        assert_eq!(endpoint.count("allocated"), 1);

        client.0.signal(Signal::STOP);
        await_wires("the last refresh", &a, &b, 0);
        endpoint.await_log("released", 1);
        client.0.signal(Signal::CONT);
        endpoint.await_log("allocated", 2);
        await_wires("the expiry", &a, &b, 1);

        client.stop(Signal::TERM);
        assert!(client.0.stderr().ends_with("closed\n"));
        await_wires("Close", &a, &b, 0);
        endpoint.stop(Signal::TERM);
    });
}

#[test]
fn a_restarted_client_keeps_its_wire() {
    behind_nats(|a, b| {
        let endpoint = b.endpoint(&[]);
        let mut client = a.client(&[PATIENT]);
        await_wires("the request", &a, &b, 1);
        let interfaces = [a.interfaces(), b.interfaces()];
        client.stop(Signal::KILL);
        a.await_ping(ENDPOINT);
        client = a.client(&[PATIENT]);
        client.await_log("successfully connected", 1);
        assert_eq!([a.interfaces(), b.interfaces()], interfaces);
        assert_eq!(
            [endpoint.count("allocated"), endpoint.count("released")],
            [1, 0]
        );
        client.stop(Signal::TERM);
        await_wires("Close", &a, &b, 0);
    });
}

#[test]
fn stock_programs_recover_from_the_death_of_each_process_and_nothing_remains() {
    behind_nats(|a, b| {
        let idle = [a.descriptors(), b.descriptors()];
        let mut endpoint = b.endpoint(&["NSM_PAYLOAD=IP"]);
        let mut client = a.client(&[]);
        await_wires("the request", &a, &b, 1);
        client.stop(Signal::KILL);
        client = a.client(&[]);
        client.await_log("successfully", 1);
        await_wires("the client's restart", &a, &b, 1);
        endpoint.stop(Signal::KILL);
        await_wires("the endpoint's death", &a, &b, 0);
        endpoint = b.endpoint(&["NSM_PAYLOAD=IP", "NSM_NAME=icmp-2"]);
        await_wires("the start of another endpoint", &a, &b, 1);

        let mut sides = [a, b];
        for (index, name) in ["client", "endpoint"].into_iter().enumerate() {
            sides[index].nsm.helper.restart();
            await_wires(
                &format!("the restart of the {name}'s helper"),
                &sides[0],
                &sides[1],
                1,
            );
            let (program, words) =
                [(&client, "successfully"), (&endpoint, "registered icmp-2")][index];
            let before = program.count(words);
            sides[index].nsm.manager.restart();
            await_wires(
                &format!("the restart of the {name}'s manager"),
                &sides[0],
                &sides[1],
                1,
            );
            program.await_log(words, before + 1);
            sides[index].machine.kill();
            sides[index].machine.up();
            await_wires(
                &format!("the restart of the {name}'s daemon"),
                &sides[0],
                &sides[1],
                1,
            );
        }

        // The manager first waits for a restart of the client.
        client.stop(Signal::KILL);
        let is_gone = || {
            sides
                .iter()
                .all(|side| side.interfaces().is_empty())
                .then_some(())
        };
        wait_until("the killed client's wire has ended", 3 * DEADLINE, is_gone);
        endpoint.await_log("released", endpoint.count("allocated"));
        let is_idle = || (sides.each_ref().map(Side::descriptors) == idle).then_some(());
        wait_until("no device or namespace is held", DEADLINE, is_idle);
    });
}

#[test]
fn wrong_identities_and_tokens_are_denied() {
    behind_nats(|a, b| {
        let _endpoint = b.endpoint(&[]);
        let client = a.client(&[PATIENT]);
        client.await_log("successfully connected", 1);
        let foreign = format!("FOREIGN_SOCKET={}", b.nsm.spiffe_socket.display());
        drop(a.start("identities", &[&foreign]).done(DEADLINE).ok());
        await_wires("the attacks", &a, &b, 1);
        assert_eq!(client.count("successfully"), 1);
    });
}
