//! The report of a real service, with its log, names none of the owner's hosts.

use netns_tests::Lab;

use super::state::{await_output, with_package};

#[test]
fn a_bug_report_contains_no_host_name() {
    let lab = Lab::new();
    let machines = ["vault", "annas-pc"].map(|name| lab.machine(name));
    let [server, laptop] = machines.each_ref().map(with_package);

    // systemd-nspawn makes /proc/sys read-only if it uses an existing network namespace.
    server.shell("mount -o remount,bind,rw /proc/sys && hopmesh up && hopmesh exit offer");
    server.shell("hopmesh dns add printer.jones.example A 192.0.2.9");
    let invite = server.shell("hopmesh invite");
    laptop.shell(&format!("hopmesh join {invite}"));
    await_output(&laptop, "hopmesh exit list", "vault");
    for command in [
        "exit use vault --only mybank.example",
        "set https.certificates /etc/letsencrypt/live/smith-family.example/fullchain.pem",
        "set addresses.seeds gatehouse:41820",
        "publish diary --port 3000",
        "guest add pixel --endpoint dyndns.example:41820",
    ] {
        laptop.shell(&format!("hopmesh {command}"));
    }

    let names = "vault annas jones mybank smith gatehouse diary pixel dyndns";
    for state in ["up", "down"] {
        for system in [&laptop, &server] {
            system.shell(&format!(
                "hopmesh {state} && hopmesh bug-report --output /{state}"
            ));
            let report = system.shell(&format!("cat /{state}"));
            for name in names.split(' ') {
                assert!(!report.contains(name), "{name} while {state}:\n{report}");
            }
        }
    }
}
