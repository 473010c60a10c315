//! Identifies the machine behind a mesh address.

use std::net::{IpAddr, SocketAddr};

use hopmesh::engine::Callers;
use hopmesh::engine::Driver;
use node::WhoIs;
use tonic::{Request, Response, Status};
use wire::NodeId;
use wire::service::Protocol;

use super::Reply;
use super::convert::{invalid, parse_address, texts};
use super::diagnosis::roles;
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::identity_server::Identity for ControlThread {
    async fn who_is(&self, call: Request<api::WhoIsRequest>) -> Reply<api::WhoIsReply> {
        let request = call.into_inner();
        let address = parse_address(&request.address)?;
        let looked_up = self
            .run(move |driver| Ok((who_is(driver, address), driver.services.proxy().callers())));
        let (machine, callers) = looked_up.await?;
        if machine.is_ok() || request.port == 0 {
            return machine.map(Response::new);
        }
        let caller = proxied_caller(&callers, address, &request).await?;
        self.run(move |driver| who_is(driver, caller))
            .await
            .map(Response::new)
    }
}

/// The address of the client whose traffic the proxy sends from `address`.
async fn proxied_caller(
    callers: &Callers,
    address: IpAddr,
    request: &api::WhoIsRequest,
) -> Result<IpAddr, Status> {
    let port = u16::try_from(request.port)
        .map_err(|_| invalid("the port must be a number up to 65535"))?;
    let source = SocketAddr::new(address, port);
    let server = request.server.as_deref().map(str::parse).transpose();
    let server = server
        .map_err(|_| invalid("the server must be an address with a port, like 127.0.0.1:80"))?;
    let protocol = match request.protocol() {
        api::Protocol::Unspecified => None,
        api::Protocol::Tcp => Some(Protocol::Tcp),
        api::Protocol::Udp => Some(Protocol::Udp),
    };
    match Vec::from_iter(callers.find(source, server, protocol).await)[..] {
        [caller] if !callers.is_shared(source, server, protocol) => Ok(caller),
        [] => Err(Status::not_found(format!(
            "no machine of this network has the address {address}, and this node proxies no open \
             connection from {source}"
        ))),
        _ => Err(Status::failed_precondition(format!(
            "several clients send from {source}: add --server and --protocol"
        ))),
    }
}

fn who_is(driver: &Driver, address: IpAddr) -> Result<api::WhoIsReply, Status> {
    let found = driver.naming().who_is(address).ok_or_else(|| {
        if let Err(blocked @ node::CommandError::Suspended(_)) =
            driver.membership().select(&address.to_string())
        {
            return Status::not_found(blocked.to_string());
        }
        let [v4, v6] = driver.membership().claims().network_prefixes();
        let message = format!(
            "no machine of this network has the address {address}: mesh addresses are in {v4} \
                 and {v6}, and `hopmesh peers --wide` lists them"
        );
        Status::not_found(message)
    })?;
    Ok(reply(found, driver.membership().claims().node))
}

/// The machine, as a message of the API. `own` is this node.
fn reply(found: WhoIs, own: NodeId) -> api::WhoIsReply {
    let (WhoIs::Node(_, owner) | WhoIs::Guest(_, _, owner)) = &found;
    let common = api::WhoIsReply {
        user: owner.as_ref().map(|owner| owner.user.to_string()),
        groups: texts(owner.iter().flat_map(|owner| &owner.groups)),
        ..api::WhoIsReply::default()
    };

    match found {
        WhoIs::Node(claims, _) => api::WhoIsReply {
            node: claims.name.to_string(),
            id: claims.node.to_string(),
            roles: roles(&claims),
            tags: texts(&claims.tags),
            services: texts(&claims.services),
            is_self: claims.node == own,
            ..common
        },
        WhoIs::Guest(guest, tags, _) => api::WhoIsReply {
            tags: texts(&tags),
            guest: Some(guest.name.to_string()),
            host: guest.host_name.to_string(),
            host_id: guest.host.to_string(),
            ..common
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node::{Identity, ZoneGuest, found};

    #[test]
    fn a_node_has_its_claims_and_a_guest_only_its_host() {
        let identity = Identity::generate([1; 32]);
        let range = "10.7.0.0/16".parse().unwrap();
        let network = found(
            "home".parse().unwrap(),
            "a".parse().unwrap(),
            range,
            &identity,
            1,
            [2; 32],
        );
        let mut claims = network.chain.claims().clone();
        claims.tags = vec!["web".parse().unwrap()];
        claims.services = vec!["db".parse().unwrap(), "mail".parse().unwrap()];
        let node = reply(WhoIs::Node(Box::new(claims.clone()), None), identity.node());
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
        assert!(!reply(WhoIs::Node(Box::new(claims), None), NodeId([9; 32])).is_self);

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
        assert_eq!(
            reply(WhoIs::Guest(guest, vec![], None), identity.node()),
            expected
        );
    }
}
