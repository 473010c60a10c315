//! The `Routes` service of the API.

mod view;

use ipnet::IpNet;
use tonic::{Request, Response, Status};
use wire::credential::is_routable;
use wire::record::AdvertisedRoute;

use super::error::{invalid, status};
use super::parse::parse_node;
use crate::control_thread::ControlThread;

#[tonic::async_trait]
impl api::routes_server::Routes for ControlThread {
    async fn advertise(
        &self,
        call: Request<api::AdvertiseRouteRequest>,
    ) -> Result<Response<api::AdvertiseRouteReply>, Status> {
        let offer = parse_offer(&call.into_inner())?;
        let advertised = self.run(move |driver| {
            driver
                .with_host(|host, node, directory| host.advertise_route(offer, node, directory))
                .map_err(status)?;
            let own = driver.node.claims();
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
    ) -> Result<Response<api::WithdrawRouteReply>, Status> {
        let prefix = parse_prefix(&call.into_inner().prefix)?;
        self.run(move |driver| {
            driver
                .with_host(|host, node, directory| host.withdraw_route(prefix, node, directory))
                .map_err(status)
        })
        .await?;
        Ok(Response::new(api::WithdrawRouteReply {}))
    }

    async fn approve(
        &self,
        call: Request<api::ApproveRouteRequest>,
    ) -> Result<Response<api::ApproveRouteReply>, Status> {
        let api::ApproveRouteRequest { node, prefix } = call.into_inner();
        let router = parse_node(node)?;
        let prefix = parse_prefix(&prefix)?;
        let router = self.change(move |node, now| node.approve_route(&router, prefix, now)).await?;
        Ok(Response::new(api::ApproveRouteReply {
            node: router.name.to_string(),
            id: router.node.to_string(),
        }))
    }

    async fn reject(
        &self,
        call: Request<api::RejectRouteRequest>,
    ) -> Result<Response<api::RejectRouteReply>, Status> {
        let api::RejectRouteRequest { node, prefix } = call.into_inner();
        let router = parse_node(node)?;
        let prefix = parse_prefix(&prefix)?;
        let router = self.change(move |node, now| node.reject_route(&router, prefix, now)).await?;
        Ok(Response::new(api::RejectRouteReply {
            node: router.name.to_string(),
            id: router.node.to_string(),
        }))
    }

    async fn list(
        &self,
        _: Request<api::ListRoutesRequest>,
    ) -> Result<Response<api::ListRoutesReply>, Status> {
        self.run(|driver| Ok(view::routes(&driver.node.routes()))).await.map(Response::new)
    }
}

fn parse_offer(request: &api::AdvertiseRouteRequest) -> Result<AdvertisedRoute, Status> {
    let prefix = parse_prefix(&request.prefix)?;
    let behind = request.behind.as_deref().map(parse_prefix).transpose()?;
    let offer = AdvertisedRoute { prefix, behind, is_masqueraded: !request.no_snat };
    if let Some(behind) = behind.filter(|_| is_routable(&prefix) && !offer.is_valid()) {
        return Err(invalid(format!(
            "{behind} cannot be advertised as {prefix}: they must be different subnets of the same address family and length"
        )));
    }
    Ok(offer)
}

fn parse_prefix(text: &str) -> Result<IpNet, Status> {
    text.parse().map_err(|_| invalid(format!("{text:?} is not a prefix: expected one like 192.168.1.0/24")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_may_translate_a_subnet_of_the_same_length() {
        let offer = |prefix: &str, behind: Option<&str>| {
            let behind = behind.map(str::to_owned);
            parse_offer(&api::AdvertiseRouteRequest { prefix: prefix.to_owned(), behind, no_snat: true })
        };
        let prefix = "10.50.1.0/24";
        let behind = "192.168.1.0/24";
        let expected = AdvertisedRoute {
            prefix: prefix.parse().unwrap(),
            behind: behind.parse().ok(),
            is_masqueraded: false,
        };
        assert_eq!(offer(prefix, Some(behind)).unwrap(), expected);
        for (prefix, behind) in [("nonsense", None), (prefix, Some("10.0.0.0/8")), (prefix, Some(prefix))] {
            let refused = offer(prefix, behind).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{prefix} {behind:?}");
        }
    }
}
