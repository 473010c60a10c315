//! The output of `up` and `join` when the node has started.

use sdk::Table;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wire::Invite;

use crate::{Context, Failure, hint};

const EXPERIMENTAL: &str = "This mode is experimental on this system: it has been compiled, but \
    never tested on a real machine. Please report problems with `hopmesh bug-report`.";

/// The output of `hopmeshd prepare`, as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// Name of the network whose service can start now.
    pub network: String,
    /// If a private network was created: the validity of the invite to print, in seconds.
    pub first_invite_s: Option<u64>,
    /// Whether this machine has just created or joined the network.
    pub is_new: bool,
}

/// The change that `up` or `join` has made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The machine has become a member, and its node has started.
    NewMember,
    /// The node of a member has started, or now starts at boot.
    Started,
    /// The node was already running.
    Nothing,
}

/// Checks the result of `up` or `join` on a machine that was a member before.
///
/// # Errors
/// If the machine was revoked, so that starting its node was not enough.
pub fn require_membership(context: &Context<'_>, status: &api::StatusReply) -> Result<(), Failure> {
    if !status.is_revoked {
        return Ok(());
    }
    let [leave, up] = ["leave", "up"].map(|command| context.command_line(command));
    Err(Failure::Failed(format!(
        "this machine was revoked: run `{leave}` and join with a new invite, or run `{up}` after an \
         admin has approved it"
    )))
}

/// Prints that the node is running, with its details and an invite or link for other machines.
///
/// # Errors
/// If the output cannot be written.
pub fn announce(
    context: &mut Context<'_>,
    status: api::StatusReply,
    invite: Option<String>,
    change: Change,
) -> Result<(), Failure> {
    let proxy_rows = proxy_rows(&status);
    let api::Network {
        name,
        id,
        ipv4_range,
        ipv6_prefix,
        ..
    } = status.network.unwrap_or_default();
    let node = status.node.unwrap_or_default();
    let interface = status.interface.unwrap_or_default();

    let mut warnings = status.firewall.unwrap_or_default().problems;
    if platform::is_experimental(!status.is_userspace) {
        warnings.push(EXPERIMENTAL.to_owned());
    }

    if context.json() {
        return context.print_json(&json!({
            "network": { "name": name, "id": id, "ipv4_range": ipv4_range, "ipv6_prefix": ipv6_prefix },
            "node": node,
            "interface": interface,
            "listen": status.listen,
            "is_userspace": status.is_userspace,
            "proxy": status.proxy,
            "invite": invite,
            "changed": change != Change::Nothing,
            "is_new_member": change == Change::NewMember,
            "warnings": warnings,
            "outside": status.outside,
        }));
    }

    let state = if change == Change::Nothing {
        "is already up"
    } else {
        "is up"
    };
    context.print_line(format!("{} {state} in the network {name}.", node.name))?;

    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row("addresses", node.addresses.join("  "));
    if let Some(dns) = status.dns {
        row("name", format!("{}.{}", node.name, dns.domain));
    }
    proxy_rows
        .into_iter()
        .for_each(|(what, value)| row(what, value));
    if status.is_userspace {
        row("state", context.paths.state_dir.display().to_string());
    }
    context.print_lines(table.render(context.screen))?;

    if node.roles.iter().any(|role| role == "provisional") {
        context
            .print_line("It is a provisional member until an admin is online and confirms it.")?;
    }
    // Only a founder gets an invite or a link.
    if change == Change::NewMember && invite.is_some() {
        let founded = format!(
            "This machine has founded a new network. To join an existing one instead, run `{}`, \
             and then `hopmesh join` with an invite from there.",
            context.command_line("leave")
        );
        context.print_line("")?;
        context.print_lines(sdk::wrap(&founded, context.screen.columns))?;
    }
    if change == Change::NewMember && !context.other_networks().is_empty() {
        context.print_line(format!(
            "This machine is in several networks: select this one with --network {name}."
        ))?;
    }

    // The warning about a firewall has the same commands.
    if let Some(outside) = status.outside {
        let text = if outside.code == "firewall-drops" {
            outside.summary
        } else {
            outside.text_for_machines()
        };
        let text = hint::adapt(&text, &context.program());
        context.print_line("")?;
        context.print_lines(sdk::wrap(&text, context.screen.columns))?;
    }

    for warning in warnings {
        context.print_line("")?;
        context.print_lines(sdk::wrap(
            &format!("Warning: {warning}"),
            context.screen.columns,
        ))?;
    }

    let Some(invite) = invite else { return Ok(()) };
    let is_link = invite
        .parse()
        .is_ok_and(|invite: Invite| invite.id == wire::open::LINK_ID);
    let advice = if is_link {
        [
            "Anyone can run `hopmesh join --public` with this link, and use the services.",
            "It does not expire:",
        ]
    } else {
        [
            "To add another machine, run `hopmesh join` there and paste this invite.",
            "It is secret and works only once, within an hour:",
        ]
    };
    context.print_lines(["", advice[0], advice[1], "", &invite, ""])
}

/// The rows of a table that say how programs reach the mesh, unless they simply use a TUN device.
#[must_use]
pub fn proxy_rows(status: &api::StatusReply) -> Vec<(&'static str, String)> {
    let mode = "userspace: programs need the proxy, `hopmesh forward` or `hopmesh nc`";
    let mode = status.is_userspace.then(|| ("mode", mode.to_owned()));
    let proxy = status.proxy.as_ref().map(|address| {
        (
            "proxy",
            format!("ALL_PROXY=socks5h://{address}, or http://{address}"),
        )
    });
    mode.into_iter().chain(proxy).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Global;

    const INVITE: Option<&str> = Some("hopmesh1abc");

    fn status() -> api::StatusReply {
        let text = str::to_owned;
        api::StatusReply {
            network: Some(api::Network {
                name: text("home"),
                id: text("0011"),
                ipv4_range: text("10.7.0.0/16"),
                ipv6_prefix: text("fd12::/48"),
                ..api::Network::default()
            }),
            node: Some(api::Node {
                name: text("a"),
                id: text("a0"),
                addresses: vec![text("10.7.0.1"), text("fd12::1")],
                roles: vec![text("admin")],
            }),
            interface: Some(api::Interface {
                name: text("hm-home"),
                mtu: 1420,
            }),
            listen: vec![text("0.0.0.0:41641"), text("[::]:41641")],
            ..api::StatusReply::default()
        }
    }

    #[test]
    fn the_json_output_is_one_line_with_stable_fields() {
        let print = |invite: Option<&str>| {
            let mut out = Vec::new();
            let global = Global {
                json: true,
                ..Global::default()
            };
            announce(
                &mut Context::new(global, &mut out),
                status(),
                invite.map(str::to_owned),
                Change::Started,
            )
            .unwrap();
            assert_eq!(
                out.iter().filter(|&&byte| byte == b'\n').count(),
                1,
                "the output must be one line"
            );
            serde_json::from_slice::<serde_json::Value>(&out).unwrap()
        };
        let golden = json!({
            "network": { "name": "home", "id": "0011", "ipv4_range": "10.7.0.0/16", "ipv6_prefix": "fd12::/48" },
            "node": { "name": "a", "id": "a0", "addresses": ["10.7.0.1", "fd12::1"], "roles": ["admin"] },
            "interface": { "name": "hm-home", "mtu": 1420 },
            "listen": ["0.0.0.0:41641", "[::]:41641"],
            "is_userspace": false,
            "proxy": null,
            "invite": "hopmesh1abc",
            "changed": true,
            "is_new_member": false,
            "warnings": [],
            "outside": null,
        });
        assert_eq!(print(INVITE), golden);
        assert_eq!(print(None)["invite"], json!(null));
    }

    #[test]
    fn up_prints_the_identity_and_the_invite_without_a_qr_code() {
        let print = |invite: Option<&str>| {
            let mut out = Vec::new();
            announce(
                &mut Context::new(Global::default(), &mut out),
                status(),
                invite.map(str::to_owned),
                Change::NewMember,
            )
            .unwrap();
            String::from_utf8(out).unwrap()
        };
        let output = print(INVITE);
        for line in [
            "a is up in the network home.",
            "addresses  10.7.0.1  fd12::1",
            "hopmesh1abc",
        ] {
            assert!(
                output.lines().any(|printed| printed == line),
                "the output must contain {line:?}:\n{output}"
            );
        }
        assert!(
            !output.contains('█') && output.lines().all(|line| line.len() <= 80),
            "{output}"
        );
        assert!(
            output.contains("founded a new network") && output.contains("`hopmesh leave`"),
            "{output}"
        );
        let output = print(None);
        assert!(!output.contains("join"), "{output}");
    }
}
