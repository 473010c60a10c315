//! The node restores its settings when another program changes them.

use netns_tests::{DEADLINE, Lab, Machine, wait_until};

/// Runs each of `changes`, and waits until `look` prints the same as before.
fn assert_restored(machine: &Machine, look: &str, changes: &[&str]) {
    let shell = |script: &str| machine.run(&["sh", "-c", script]);
    let before = shell(look).ok();
    for change in changes {
        let _ = shell(change).ok();
        wait_until(&format!("`{change}` is undone"), DEADLINE, || {
            (shell(look).stdout == before).then_some(())
        });
    }
}

#[test]
fn changed_chains_are_restored() {
    let lab = Lab::new();
    let a = lab.machine("a");
    a.up();
    a.stop();
    // A damaged choice of an exit closes the kill switch.
    std::fs::write(a.state_dir().join("exit.state"), "damaged").unwrap();
    a.up();
    let look =
        "for t in hopmesh-home hopmesh-home-exit; do nft --stateless list table inet $t; done";
    let changes = [
        "nft flush table inet hopmesh-home",
        "nft flush chain inet hopmesh-home astray",
        "nft 'flush chain inet hopmesh-home arriving; delete chain inet hopmesh-home arriving'",
        "nft flush table inet hopmesh-home-exit",
        "nft insert rule inet hopmesh-home-exit output accept",
    ];
    assert_restored(&a, look, &changes);
    assert!(
        !a.status()["problems"]
            .to_string()
            .contains("keeps changing")
    );
}

#[test]
fn the_interface_and_the_sysctls_of_a_router_are_restored() {
    let lab = Lab::new();
    let a = lab.machine("a");
    let _ = a
        .run(&["sysctl", "-w", "net.ipv6.conf.eth0.accept_ra=1"])
        .ok();
    a.up();
    a.json(&["exit", "offer"]);
    wait_until("a forwards", DEADLINE, || {
        (a.run(&["sysctl", "-n", "net.ipv6.conf.all.forwarding"])
            .ok()
            == "1\n")
            .then_some(())
    });
    let look = "cat /sys/class/net/hm-home/mtu; ip -o addr show hm-home scope global; ip route \
        show table all dev hm-home; sysctl net.ipv4.conf.eth0.forwarding \
        net.ipv6.conf.all.forwarding net.ipv6.conf.eth0.accept_ra";
    let changes = [
        "ip link set hm-home mtu 1300",
        "ip link set hm-home down",
        "sysctl -w net.ipv4.conf.eth0.forwarding=0",
        "sysctl -w net.ipv6.conf.all.forwarding=0",
        "sysctl -w net.ipv6.conf.eth0.accept_ra=1",
    ];
    assert_restored(&a, look, &changes);
}
