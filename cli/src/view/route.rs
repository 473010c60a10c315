//! The JSON output of `route list`.

use serde_json::{Value, json};

/// A subnet with its routers.
pub(crate) fn route_json(route: &api::Route) -> Value {
    let routers = route.routers.iter().map(|router| {
        json!({
            "node": router.node,
            "id": router.id,
            "is_approved": router.is_approved,
            "is_offered": router.is_advertised,
            "behind": router.behind,
            "no_snat": router.no_snat,
        })
    });
    let or_null = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    json!({
        "prefix": route.prefix,
        "state": state_word(route.state()),
        "via": or_null(&route.via),
        "reason": or_null(&route.reason),
        "routers": routers.collect::<Vec<_>>(),
    })
}

fn state_word(state: api::RouteState) -> &'static str {
    match state {
        api::RouteState::Active => "active",
        api::RouteState::Serving => "serving",
        api::RouteState::PendingApproval => "pending approval",
        api::RouteState::Rejected => "rejected",
        api::RouteState::Unspecified => "unknown",
    }
}
