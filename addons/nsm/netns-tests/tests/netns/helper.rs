//! The root helper of wires, called from Python.

use netns_tests::{AddOn, DEADLINE, Lab, Machine, Process, as_nobody, wait_until};
use serde_json::{Value, json};

/// Advertises a router through the device, prints the reply, and holds the device until it is
/// deleted.
const CLIENT: &str = r#"
import os, socket, sys
path, namespace, plan = sys.argv[1:]
helper, namespace = socket.socket(socket.AF_UNIX), os.open(namespace, os.O_PATH)
helper.connect(path)
socket.send_fds(helper, [plan.encode()], [namespace])
os.close(namespace)
helper.shutdown(socket.SHUT_WR)
first, devices, _, _ = socket.recv_fds(helper, 1, 1)
addresses = b"".join(socket.inet_pton(socket.AF_INET6, one) for one in ["fe80::bad", "ff02::1"])
advertisement = bytes.fromhex("8600 0000 4000 0708") + bytes(8)
checksum = -(int.from_bytes(addresses + advertisement) + len(advertisement) + 58) % 0xFFFF
headers = bytes(10) + bytes.fromhex("333300000001 020000000bad 86dd 60000000 0010 3a ff") + addresses
for device in devices:
    os.write(device, headers + advertisement[:2] + checksum.to_bytes(2) + advertisement[4:])
print(first.decode() + helper.makefile().read(), flush=True)
while devices:
    os.read(devices[0], 65536)
"#;

fn start(machine: &Machine) -> AddOn<'_> {
    std::fs::create_dir(machine.state_dir()).expect("the test's folder must be writable");
    AddOn::start(machine, &["unshare", "--net"], &["wire-helper"])
}

fn call(machine: &Machine, namespace: &str, plan: &Value) -> (String, Process) {
    let socket = machine.state_dir().join("wire-helper.sock");
    let client = machine.start(&[
        "python3",
        "-c",
        CLIENT,
        &socket.to_string_lossy(),
        namespace,
        &plan.to_string(),
    ]);
    let reply = client.wait_stdout(DEADLINE, |text| text.strip_suffix('\n').map(str::to_owned));
    (
        reply.unwrap_or_else(|| panic!("{}", client.stderr())),
        client,
    )
}

fn plan(name: &str, uid: u32) -> Value {
    let routes = json!([{ "prefix": "0.0.0.0/0", "via": "10.1.0.1" }, { "prefix": "fd02::/64", "via": "fd01::1" }]);
    json!({
        "uid": uid, "name": name, "is_ethernet": true, "mtu": 1300, "mac": [2, 0, 0, 0, 0, 1],
        "addresses": ["10.1.0.2/32", "fd01::2/128"], "routes": routes, "neighbours": [["10.1.0.1", [2, 0, 0, 0, 0, 2]]],
        "rules": [{ "from": "10.1.0.2/32", "protocol": 6, "destination_ports": [80, 81], "routes": routes }],
    })
}

fn lan_plan() -> Value {
    json!({
        "uid": 0, "name": "lan", "is_ethernet": true, "mtu": 1300,
        "addresses": [], "routes": [], "neighbours": [], "rules": [],
    })
}

fn path(machine: &Machine) -> String {
    format!("/run/netns/{}", machine.namespace())
}

#[test]
fn a_device_follows_its_plan_and_ends_with_its_descriptor_or_its_namespace() {
    let lab = Lab::new();
    let host = lab.machine("a");
    let _helper = start(&host);
    let container = host.container("c");
    let state = || {
        container
            .run(&[
                "sh",
                "-c",
                "ip address; ip route; ip -6 route; ip neighbour; ip rule",
            ])
            .ok()
    };
    let before = state();
    let clients = ["w0", "w1"].map(|name| call(&host, &path(&container), &plan(name, 0)));
    assert!(
        clients.iter().all(|(reply, _)| reply.contains("Ok")),
        "{} {}",
        clients[0].0,
        clients[1].0
    );
    for words in [
        "mtu 1300",
        "02:00:00:00:00:01",
        "default via 10.1.0.1 dev w1",
        "fd02::/64 via",
        "PERMANENT",
        "dport 80-81",
    ] {
        assert!(state().contains(words), "{words}: {}", state());
    }
    assert!(
        !state().contains("fe80::bad"),
        "the other end must not add routes: {}",
        state()
    );
    assert!(
        call(&host, &path(&container), &plan("w0", 0))
            .0
            .contains("choose another name")
    );
    drop(clients);
    call(&host, &path(&container), &Value::Null);
    assert_eq!(state(), before);

    let (_, mut client) = call(&host, &path(&container), &lan_plan());
    wait_until("a client on a LAN accepts its router", DEADLINE, || {
        state().find("fe80::bad")
    });
    drop(container);
    wait_until("the device has ended with the namespace", DEADLINE, || {
        (!client.runs()).then_some(())
    });
}

#[test]
fn a_refused_plan_changes_nothing() {
    let lab = Lab::new();
    let host = lab.machine("a");
    let _helper = start(&host);
    let container = host.container("c");
    container.ip("link set lo down\nlink add other type veth");
    drop(
        container
            .run(&["sysctl", "net.ipv6.conf.default.disable_ipv6=1"])
            .ok(),
    );
    let before = container.run(&["ip", "link"]).ok();
    let mut port = lan_plan();
    port["bridge"] = "other".into();
    for (plan, reason) in [
        (plan("default", 0), "reserved"),
        (plan("w0", 0), "IPv6 is off"),
        (port, "there is no bridge"),
    ] {
        let (reply, _) = call(&host, &path(&container), &plan);
        assert!(reply.contains(reason), "{reply}");
        assert_eq!(container.run(&["ip", "link"]).ok(), before);
    }
}

#[test]
fn a_user_gets_a_device_only_in_a_namespace_of_its_own() {
    let lab = Lab::new();
    let host = lab.machine("a");
    let _helper = start(&host);
    assert!(
        call(&host, &path(&host), &plan("w0", 65534))
            .0
            .contains("does not own")
    );
    assert!(
        call(&host, &path(&host), &json!({ "uid": 65534 }))
            .0
            .contains("does not own")
    );
    assert!(
        call(&host, "/dev/null", &plan("w0", 0))
            .0
            .contains("not a network namespace")
    );
    assert!(
        call(&host, "/proc/self/ns/mnt", &plan("w0", 0))
            .0
            .contains("cannot enter")
    );

    let rootless = host.start(
        &[
            &as_nobody()[..],
            &["unshare", "-rn", "sh", "-c", "echo ready; exec sleep 600"],
        ]
        .concat(),
    );
    assert!(
        rootless
            .wait_stdout(DEADLINE, |text| text.find("ready"))
            .is_some(),
        "{}",
        rootless.stderr()
    );
    let namespace = format!("/proc/{}/ns/net", rootless.pid());
    assert!(
        call(&host, &namespace, &plan("w0", 1))
            .0
            .contains("does not own")
    );
    for request in [plan("w0", 65534), json!({ "uid": 65534 })] {
        assert_eq!(call(&host, &namespace, &request).0, r#"{"Ok":null}"#);
    }
}
