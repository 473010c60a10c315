//! The `Routes` service of the API.

use hopmesh::engine::Driver;
use hopmesh::engine::Network;
use ipnet::IpNet;
use node::{RouteState, RouteView, RouterView, Selected};
use tonic::{Request, Response, Status};
use wire::credential::is_routable;
use wire::record::AdvertisedRoute;

use super::Reply;
use super::convert::{invalid, parse_node, parse_nodes, status};
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::routes_server::Routes for ControlThread {
    async fn advertise(
        &self,
        call: Request<api::AdvertiseRouteRequest>,
    ) -> Reply<api::AdvertiseRouteReply> {
        let request = call.into_inner();
        let offer = parse_offer(&request)?;
        let advertised = self.run(move |driver| {
            if request.must_be_new && driver.naming().advertises(&offer.prefix) {
                return Err(Status::already_exists(format!(
                    "this machine already advertises {}: to change the route, remove it first",
                    offer.prefix
                )));
            }
            if !offer.is_masqueraded && matches!(driver.network(), Network::Stack(_)) {
                return Err(Status::failed_precondition(
                    "with --userspace, a router forwards from its own address: leave out \
                     --no-snat, or run the node with a TUN device",
                ));
            }
            driver.advertise_route(offer).map_err(status)?;
            let own = driver.membership().claims();
            let is_approved = own.prefixes.contains(&offer.prefix);
            Ok(api::AdvertiseRouteReply {
                node: own.name.to_string(),
                prefix: offer.prefix.to_string(),
                is_approved,
            })
        });
        advertised.await.map(Response::new)
    }

    async fn withdraw(
        &self,
        call: Request<api::WithdrawRouteRequest>,
    ) -> Reply<api::WithdrawRouteReply> {
        let prefix = parse_prefix(&call.into_inner().prefix)?;
        let withdrawn = self.run(move |driver| driver.withdraw_route(prefix).map_err(status));
        self.remove_once(format!("route {prefix}"), withdrawn)
            .await?;
        Ok(Response::new(api::WithdrawRouteReply {}))
    }

    async fn approve(
        &self,
        call: Request<api::ApproveRouteRequest>,
    ) -> Reply<api::ApproveRouteReply> {
        let api::ApproveRouteRequest { node, prefix } = call.into_inner();
        let router = parse_node(node)?;
        let prefix = parse_prefix(&prefix)?;
        let Selected { name, node } = self
            .change(move |driver, now| driver.naming_mut().approve_route(&router, prefix, now))
            .await?;
        Ok(Response::new(api::ApproveRouteReply {
            node: name.to_string(),
            id: node.to_string(),
            ..<_>::default()
        }))
    }

    async fn reject(&self, call: Request<api::RejectRouteRequest>) -> Reply<api::RejectRouteReply> {
        let api::RejectRouteRequest { node, prefix } = call.into_inner();
        let router = parse_node(node)?;
        let prefix = parse_prefix(&prefix)?;
        let selected = self.run(move |driver| driver.membership().select(&router).map_err(status));
        let Selected { name, node } = selected.await?;

        let rejected = self
            .change(move |it, now| it.naming_mut().reject_route(&node.to_string(), prefix, now));
        let rejected = self.remove_once(format!("router {node} {prefix}"), rejected);
        rejected.await?;
        Ok(Response::new(api::RejectRouteReply {
            node: name.to_string(),
            id: node.to_string(),
            ..<_>::default()
        }))
    }

    async fn prefer(
        &self,
        call: Request<api::PreferRoutersRequest>,
    ) -> Reply<api::PreferRoutersReply> {
        let api::PreferRoutersRequest { prefix, nodes } = call.into_inner();
        let prefix = parse_prefix(&prefix)?;
        let nodes = parse_nodes(nodes, policy::limits::RANKED_ROUTERS_MAX)?;
        let routers = self
            .change(move |driver, now| driver.naming_mut().rank_routers(prefix, &nodes, now))
            .await?;
        Ok(Response::new(api::PreferRoutersReply {
            nodes: routers.iter().map(|it| it.name.to_string()).collect(),
            ..<_>::default()
        }))
    }

    async fn list(&self, _: Request<api::ListRoutesRequest>) -> Reply<api::ListRoutesReply> {
        let routes = self.run(|driver| {
            let views = driver.naming().routes();
            Ok(views.iter().map(|it| route(it, driver)).collect())
        });
        let routes = routes.await?;
        Ok(Response::new(api::ListRoutesReply { routes }))
    }
}

fn parse_offer(request: &api::AdvertiseRouteRequest) -> Result<AdvertisedRoute, Status> {
    let prefix = parse_prefix(&request.prefix)?;
    let behind = request.behind.as_deref().map(parse_prefix).transpose()?;
    let offer = AdvertisedRoute {
        prefix,
        behind,
        is_masqueraded: !request.no_snat,
    };

    if let Some(behind) = behind
        && is_routable(&prefix)
        && !offer.is_valid()
    {
        return Err(invalid(format!(
            "{behind} cannot be advertised as {prefix}: they must be different subnets of the \
             same address family and length"
        )));
    }
    Ok(offer)
}

fn parse_prefix(text: &str) -> Result<IpNet, Status> {
    text.parse().map_err(|_| {
        invalid(format!(
            "{text:?} is not a prefix: expected one like 192.168.1.0/24"
        ))
    })
}

fn route(view: &RouteView, driver: &Driver) -> api::Route {
    let (state, via, reason) = match &view.state {
        RouteState::Active(node) => {
            let router = view.routers.iter().find(|router| router.node == *node);
            let via = router.map(|router| &router.name);
            (api::RouteState::Active, via.map(ToString::to_string), None)
        }
        RouteState::Serving => (api::RouteState::Serving, None, None),
        RouteState::PendingApproval => {
            let reason = "no approved router advertises it, so packets to it are dropped";
            (
                api::RouteState::PendingApproval,
                None,
                view.is_blocked.then(|| reason.to_owned()),
            )
        }
        RouteState::Rejected(refusal) => {
            (api::RouteState::Rejected, None, Some(refusal.to_string()))
        }
    };

    api::Route {
        prefix: view.prefix.to_string(),
        state: state.into(),
        via: via.unwrap_or_default(),
        reason: reason.unwrap_or_default(),
        routers: view.routers.iter().map(router).collect(),
        is_denied: state == api::RouteState::Active && driver.access().denies_subnet(&view.prefix),
    }
}

fn router(view: &RouterView) -> api::SubnetRouter {
    api::SubnetRouter {
        node: view.name.to_string(),
        id: view.node.to_string(),
        is_approved: view.is_approved,
        is_advertised: view.offer.is_some(),
        behind: view
            .offer
            .and_then(|offer| offer.behind)
            .map(|behind| behind.to_string()),
        no_snat: view.offer.is_some_and(|offer| !offer.is_masqueraded),
        problem: view
            .problem
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        problem_detail: view.problem.as_ref().map(Into::into),
        is_declined: view.is_declined,
        rank: view.rank.map(|rank| rank as u32 + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_may_translate_a_subnet_of_the_same_length() {
        let offer = |prefix: &str, behind: Option<&str>| {
            let behind = behind.map(str::to_owned);
            parse_offer(&api::AdvertiseRouteRequest {
                prefix: prefix.to_owned(),
                behind,
                no_snat: true,
                must_be_new: false,
            })
        };
        let prefix = "10.50.1.0/24";
        let behind = "192.168.1.0/24";
        let expected = AdvertisedRoute {
            prefix: prefix.parse().unwrap(),
            behind: behind.parse().ok(),
            is_masqueraded: false,
        };
        assert_eq!(offer(prefix, Some(behind)).unwrap(), expected);
        for (prefix, behind) in [
            ("nonsense", None),
            (prefix, Some("10.0.0.0/8")),
            (prefix, Some(prefix)),
        ] {
            let refused = offer(prefix, behind).unwrap_err();
            assert_eq!(
                refused.code(),
                tonic::Code::InvalidArgument,
                "{prefix} {behind:?}"
            );
        }
    }
}
