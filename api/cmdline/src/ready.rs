//! The output of `up` and `join` when the node has started.

use std::net::{IpAddr, SocketAddr};

use sdk::{Table, qr};
use serde::{Deserialize, Serialize};
use serde_json::json;
use wire::Invite;

use crate::{Context, Failure};

/// Information about a node that has started.
#[derive(Debug, Clone)]
pub struct Ready {
    /// Name of the network.
    pub network_name: String,
    /// Id of the network.
    pub network_id: String,
    /// Prefix of the IPv4 mesh addresses.
    pub ipv4_range: String,
    /// Prefix of the IPv6 mesh addresses.
    pub ipv6_prefix: String,
    /// Name of this node.
    pub node_name: String,
    /// Id of this node.
    pub node_id: String,
    /// Mesh addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Roles of this node.
    pub roles: Vec<String>,
    /// Interface name.
    pub interface: String,
    /// Interface MTU in bytes.
    pub mtu: u32,
    /// Local addresses of the UDP sockets.
    pub listen: Vec<SocketAddr>,
    /// An invite, if the network is new.
    pub invite: Option<String>,
}

/// The output of `hopmeshd prepare`, as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub struct Prepared {
    /// Name of the network whose service can start now.
    pub network: String,
    /// If a private network was created: the validity of the invite to print, in seconds.
    pub first_invite_s: Option<u64>,
}

/// Prints that the node is running, with its details.
///
/// # Errors
/// If the output cannot be written.
pub fn announce(context: &mut Context<'_>, ready: &Ready) -> Result<(), Failure> {
    if context.json() {
        return context.print_json(&json!({
            "network": {
                "name": ready.network_name,
                "id": ready.network_id,
                "ipv4_range": ready.ipv4_range,
                "ipv6_prefix": ready.ipv6_prefix,
            },
            "node": {
                "name": ready.node_name,
                "id": ready.node_id,
                "addresses": ready.addresses,
                "roles": ready.roles,
            },
            "interface": { "name": ready.interface, "mtu": ready.mtu },
            "listen": ready.listen,
            "invite": ready.invite,
        }));
    }
    context.print_lines(summary(ready))?;
    if let Some(invite) = &ready.invite {
        context.print_line("")?;
        let is_link = invite.parse().is_ok_and(|invite: Invite| invite.id == wire::open::LINK_ID);
        context.print_line(if is_link {
            "The node is up. Anyone can run `hopmesh join` with this link, and use the published services. It does not expire:"
        } else {
            "The node is up. To add another machine, run `hopmesh join` there and paste this invite. It is secret and works only once:"
        })?;
        context.print_line("")?;
        context.print_line(invite)?;
        context.print_line("")?;
        context.print_lines(qr::lines(invite))?;
    }
    Ok(())
}

fn summary(ready: &Ready) -> Vec<String> {
    let addresses: Vec<_> = ready.addresses.iter().map(ToString::to_string).collect();
    let listen: Vec<_> = ready.listen.iter().map(ToString::to_string).collect();
    let mut table = Table::new();
    let mut row = |what: &str, value: String| table.row([what.to_owned(), value]);
    row("network", format!("{}  id {}", ready.network_name, ready.network_id));
    row("node", format!("{}  {}  id {}", ready.node_name, ready.roles.join(" "), ready.node_id));
    row("addresses", addresses.join("  "));
    row("interface", format!("{}  MTU {}", ready.interface, ready.mtu));
    row("listening", listen.join("  "));
    table.lines()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Global;

    fn ready() -> Ready {
        let listen = ["0.0.0.0:41641", "[::]:41641"].map(|address| address.parse::<SocketAddr>().unwrap());
        Ready {
            network_name: "home".to_owned(),
            network_id: "0011".to_owned(),
            ipv4_range: "10.7.0.0/16".to_owned(),
            ipv6_prefix: "fd12::/48".to_owned(),
            node_name: "a".to_owned(),
            node_id: "a0".to_owned(),
            addresses: vec!["10.7.0.1".parse().unwrap(), "fd12::1".parse().unwrap()],
            roles: vec!["admin".to_owned()],
            interface: "hm-home".to_owned(),
            mtu: 1420,
            listen: listen.to_vec(),
            invite: Some("hopmesh1abc".to_owned()),
        }
    }

    #[test]
    fn the_json_output_is_one_line_with_stable_fields() {
        let print = |ready: &Ready| {
            let mut out = Vec::new();
            let global = Global { json: true, ..Global::default() };
            announce(&mut Context::new(global, &mut out), ready).unwrap();
            assert_eq!(out.iter().filter(|&&byte| byte == b'\n').count(), 1, "the output must be one line");
            serde_json::from_slice::<serde_json::Value>(&out).unwrap()
        };
        let golden = json!({
            "network": { "name": "home", "id": "0011", "ipv4_range": "10.7.0.0/16", "ipv6_prefix": "fd12::/48" },
            "node": { "name": "a", "id": "a0", "addresses": ["10.7.0.1", "fd12::1"], "roles": ["admin"] },
            "interface": { "name": "hm-home", "mtu": 1420 },
            "listen": ["0.0.0.0:41641", "[::]:41641"],
            "invite": "hopmesh1abc",
        });
        assert_eq!(print(&ready()), golden);
        assert_eq!(print(&Ready { invite: None, ..ready() })["invite"], json!(null));
    }

    #[test]
    fn up_prints_the_identity_and_the_invite_as_text_and_qr_code() {
        let print = |ready: &Ready| {
            let mut out = Vec::new();
            announce(&mut Context::new(Global::default(), &mut out), ready).unwrap();
            String::from_utf8(out).unwrap()
        };
        let said = print(&ready());
        for line in ["network    home  id 0011", "addresses  10.7.0.1  fd12::1", "hopmesh1abc"] {
            assert!(said.lines().any(|said| said == line), "the output must contain {line:?}:\n{said}");
        }
        assert!(said.contains('█'), "{said}");
        let said = print(&Ready { invite: None, ..ready() });
        assert!(!said.contains('█') && !said.contains("join"), "{said}");
    }
}
