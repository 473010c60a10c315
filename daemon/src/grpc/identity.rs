//! Identifies the machine behind a mesh address.

use std::net::IpAddr;

use overlay::{Node, WhoIs};
use tonic::{Request, Response, Status};
use wire::NodeId;

use super::Reply;
use super::convert::{parse_address, texts};
use super::diagnosis::roles;
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::identity_server::Identity for ControlThread {
    async fn who_is(&self, call: Request<api::WhoIsRequest>) -> Reply<api::WhoIsReply> {
        let address = parse_address(&call.into_inner().address)?;
        self.run(move |driver| who_is(&driver.node, address)).await.map(Response::new)
    }
}

fn who_is(node: &Node, address: IpAddr) -> Result<api::WhoIsReply, Status> {
    let found = node.who_is(address).ok_or_else(|| {
            let [v4, v6] = node.claims().network_prefixes();
            let message = format!(
                "no machine of this network has the address {address}: mesh addresses are in {v4} and {v6}, and `hopmesh peers --wide` lists them"
            );
            Status::not_found(message)
        })?;
    Ok(reply(found, node.claims().node))
}

/// The machine, as a message of the API. `own` is this node.
fn reply(found: WhoIs, own: NodeId) -> api::WhoIsReply {
    match found {
        WhoIs::Node(claims) => api::WhoIsReply {
            node: claims.name.to_string(),
            id: claims.node.to_string(),
            roles: roles(&claims),
            tags: texts(&claims.tags),
            services: texts(&claims.services),
            is_self: claims.node == own,
            ..api::WhoIsReply::default()
        },
        WhoIs::Guest(guest, tags) => api::WhoIsReply {
            tags: texts(&tags),
            guest: Some(guest.name.to_string()),
            host: guest.host_name.to_string(),
            host_id: guest.host.to_string(),
            ..api::WhoIsReply::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use overlay::{Identity, ZoneGuest, found};

    #[test]
    fn a_node_has_its_claims_and_a_guest_only_its_host() {
        let identity = Identity::generate([1; 32]);
        let range = "10.7.0.0/16".parse().unwrap();
        let network = found("home".parse().unwrap(), "a".parse().unwrap(), range, &identity, 1, [2; 32]);
        let mut claims = network.chain.claims().clone();
        claims.tags = vec!["web".parse().unwrap()];
        claims.services = vec!["db".parse().unwrap(), "mail".parse().unwrap()];
        let node = reply(WhoIs::Node(Box::new(claims.clone())), identity.node());
        let expected = api::WhoIsReply {
            node: "a".to_owned(),
            id: identity.node().to_string(),
            roles: vec!["admin".to_owned()],
            tags: vec!["web".to_owned()],
            services: vec!["db".to_owned(), "mail".to_owned()],
            is_self: true,
            ..api::WhoIsReply::default()
        };
        assert_eq!(node, expected);
        assert!(!reply(WhoIs::Node(Box::new(claims)), NodeId([9; 32])).is_self);

        let guest = ZoneGuest {
            name: "phone".parse().unwrap(),
            host: identity.node(),
            host_name: "a".parse().unwrap(),
            v4: None,
            v6: std::net::Ipv6Addr::LOCALHOST,
            key: wire::GuestKey([5; 32]),
        };
        let expected = api::WhoIsReply {
            guest: Some("phone".to_owned()),
            host: "a".to_owned(),
            host_id: identity.node().to_string(),
            ..api::WhoIsReply::default()
        };
        assert_eq!(reply(WhoIs::Guest(guest, vec![]), identity.node()), expected);
    }
}
