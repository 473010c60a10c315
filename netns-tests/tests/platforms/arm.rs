//! The release's programs for ARM, on a whole emulated computer. Its 64-bit kernel also runs the
//! 32-bit programs, as that of a Raspberry Pi does.

use netns_tests::{EMULATED_DEADLINE, Emulated, Lab, wait_until};

use super::release::{found_with_service, programs};

fn joins_and_reaches_a_service_by_name(architecture: &str) {
    let lab = Lab::new();
    let [founder, machine] = ["founder", "pi"].map(|name| lab.machine(name));
    let _server = found_with_service(&founder);
    let programs = programs(&machine, architecture);
    let computer = Emulated::arm(machine, &programs);
    let pi = computer.boot();
    assert_eq!(pi.shell("uname -m").trim(), "aarch64");
    pi.shell("echo nameserver 192.0.2.254 >/etc/resolv.conf; export HOPMESH_DNS_HOST=auto");
    let joined = pi.run_node(&format!("join {} --machine-name pi", founder.invite(&[])));
    let fetch = || {
        wait_until("the service is reached by name", EMULATED_DEADLINE, || {
            let page = pi.try_shell("timeout 10 wget -q -O - http://files.home.internal:8000")?;
            (page.stdout == "here").then_some(())
        });
    };
    fetch();
    for address in joined.addresses() {
        founder.await_ping(address, EMULATED_DEADLINE);
    }
    pi.json("down");

    // This kernel lacks the modules that name the owner of a socket.
    pi.shell("wait; export HOPMESH_PROXY_ALLOW=everyone http_proxy=http://127.0.0.1:1080");
    pi.run_node("up --userspace");
    fetch();
    pi.json("down");
}

#[test]
fn aarch64_joins_and_reaches_a_service_by_name() {
    joins_and_reaches_a_service_by_name("aarch64");
}

#[test]
fn armv7_joins_and_reaches_a_service_by_name() {
    joins_and_reaches_a_service_by_name("armv7");
}
