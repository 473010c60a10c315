//! The admins' name servers on a machine with systemd-resolved.

use super::{Home, await_output};

#[test]
fn a_name_server_for_everything_takes_no_queries_from_dns_over_tls() {
    let Home { nas, laptop, .. } = &Home::new();
    nas.shell("hopmesh dns forward everything nas");
    let takes_all = "resolvectl domain hm-home | grep -qE '~\\.( |$)' && echo all || echo zones";
    await_output(laptop, takes_all, "all");

    laptop.shell(
        "echo DNSOverTLS=yes >>/etc/systemd/resolved.conf; systemctl restart systemd-resolved",
    );
    await_output(laptop, "hopmesh dns", "this machine uses DNS over TLS");
    await_output(laptop, takes_all, "zones");
    await_output(laptop, "getent hosts nas", "nas");
}
