//! Subnet routes as messages of the API.

use overlay::{RouteState, RouteView, RouterView};

/// All subnet routes.
pub(super) fn routes(views: &[RouteView]) -> api::ListRoutesReply {
    api::ListRoutesReply { routes: views.iter().map(route).collect() }
}

fn route(view: &RouteView) -> api::Route {
    let (state, via, reason) = match &view.state {
        RouteState::Active(node) => {
            let router = view.routers.iter().find(|router| router.node == *node);
            (api::RouteState::Active, router.map(|router| router.name.to_string()), None)
        }
        RouteState::Serving => (api::RouteState::Serving, None, None),
        RouteState::PendingApproval => {
            let reason = "no approved router advertises it, so packets to it are dropped";
            (api::RouteState::PendingApproval, None, view.is_blocked.then(|| reason.to_owned()))
        }
        RouteState::Rejected(refusal) => (api::RouteState::Rejected, None, Some(refusal.to_string())),
    };
    api::Route {
        prefix: view.prefix.to_string(),
        state: state.into(),
        via: via.unwrap_or_default(),
        reason: reason.unwrap_or_default(),
        routers: view.routers.iter().map(router).collect(),
    }
}

fn router(view: &RouterView) -> api::SubnetRouter {
    api::SubnetRouter {
        node: view.name.to_string(),
        id: view.node.to_string(),
        is_approved: view.is_approved,
        is_advertised: view.offer.is_some(),
        behind: view.offer.and_then(|offer| offer.behind).map(|behind| behind.to_string()),
        no_snat: view.offer.is_some_and(|offer| !offer.is_masqueraded),
    }
}
