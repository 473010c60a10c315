//! Tests of `route`: arguments, JSON and text output.

use serde_json::json;

use super::{FakeDaemon, assert_sends};

/// The state of two subnets.
fn routes() -> api::ListRoutesReply {
    let text = str::to_owned;
    let router = |node: &str, is_approved, is_advertised| api::SubnetRouter {
        node: text(node),
        id: format!("{node}0{node}1"),
        is_approved,
        is_advertised,
        ..api::SubnetRouter::default()
    };
    let mapped = api::SubnetRouter {
        behind: Some(text("192.168.1.0/24")),
        no_snat: true,
        ..router("b", true, true)
    };
    api::ListRoutesReply {
        routes: vec![
            api::Route {
                prefix: text("10.50.1.0/24"),
                state: api::RouteState::Active.into(),
                via: text("b"),
                reason: String::new(),
                is_denied: false,
                routers: vec![mapped, router("c", true, true), router("d", false, true)],
            },
            api::Route {
                prefix: text("192.168.9.0/24"),
                state: api::RouteState::Rejected.into(),
                reason: text("it overlaps with 192.168.0.0/16"),
                routers: vec![router("b", true, true)],
                ..api::Route::default()
            },
        ],
    }
}

fn advertised(request: api::AdvertiseRouteRequest) -> api::AdvertiseRouteReply {
    let api::AdvertiseRouteRequest {
        prefix,
        behind,
        no_snat,
        ..
    } = request;
    assert_eq!(prefix, "10.50.1.0/24");
    assert_eq!(behind.as_deref(), Some("192.168.1.0/24"));
    assert!(no_snat);
    api::AdvertiseRouteReply {
        node: "b".to_owned(),
        prefix,
        is_approved: false,
    }
}

#[test]
fn route_commands_print_their_results() {
    let id = || "b0b1".to_owned();
    let daemon = FakeDaemon::new()
        .on(|_: api::ListRoutesRequest| Ok(routes()))
        .on(|request: api::AdvertiseRouteRequest| Ok(advertised(request)))
        .on(|_: api::WithdrawRouteRequest| Ok(api::WithdrawRouteReply {}))
        .on(move |api::ApproveRouteRequest { node, .. }| {
            Ok(api::ApproveRouteReply {
                node,
                id: id(),
                warnings: vec![],
                warning_details: vec![],
            })
        })
        .on(move |api::RejectRouteRequest { node, .. }| {
            Ok(api::RejectRouteReply {
                node,
                id: id(),
                warnings: vec![],
                warning_details: vec![],
            })
        });
    let listed = daemon.run(&["route", "list", "--json"]).json();
    assert_eq!(
        listed["routes"][0],
        json!({
            "prefix": "10.50.1.0/24", "state": "active", "via": "b", "reason": null, "is_denied": false,
            "routers": [
                { "node": "b", "id": "b0b1", "is_declined": false, "is_approved": true, "is_advertised": true,
                  "behind": "192.168.1.0/24", "no_snat": true, "problem": null, "problem_detail": null, "rank": null },
                { "node": "c", "id": "c0c1", "is_declined": false, "is_approved": true, "is_advertised": true, "behind": null, "no_snat": false,
                  "problem": null, "problem_detail": null, "rank": null },
                { "node": "d", "id": "d0d1", "is_declined": false, "is_approved": false, "is_advertised": true, "behind": null, "no_snat": false,
                  "problem": null, "problem_detail": null, "rank": null },
            ],
        })
    );
    assert_eq!(
        listed["routes"][1]["reason"],
        "it overlaps with 192.168.0.0/16"
    );
    let advertise = [
        "route",
        "advertise",
        "192.168.1.0/24",
        "--as",
        "10.50.1.0/24",
        "--no-snat",
        "--json",
    ];
    assert_eq!(
        daemon.run(&advertise).json(),
        json!({ "node": "b", "prefix": "10.50.1.0/24", "is_approved": false })
    );
    for (word, is) in [("approve", "is approved"), ("remove", "is not a router")] {
        let arguments = ["route", word, "b", "10.50.1.0/24"];
        assert!(
            daemon.run(&arguments).out.starts_with(&format!("b {is}")),
            "{word}"
        );
        assert_eq!(
            daemon.run(&[&["--json"], &arguments[..]].concat()).json(),
            json!({ "node": "b", "id": "b0b1", "prefix": "10.50.1.0/24", "warnings": [],
                    "warning_details": [] })
        );
    }
    assert_eq!(
        daemon.run(&["route", "remove", "10.50.1.0/24"]).out,
        "10.50.1.0/24 is no longer advertised.\n"
    );
}

#[test]
fn route_list_prints_one_line_per_router() {
    let daemon = FakeDaemon::new().on(|_: api::ListRoutesRequest| Ok(routes()));
    let golden = "\
PREFIX          ROUTER  ADVERTISED  APPROVED  MODE                             HERE
10.50.1.0/24    b       yes         yes       no snat, maps to 192.168.1.0/24  used
10.50.1.0/24    c       yes         yes       snat                             standby
10.50.1.0/24    d       yes         no        snat                             -
192.168.9.0/24  b       yes         yes       snat                             rejected: it overlaps with 192.168.0.0/16
";
    assert_eq!(daemon.run(&["route", "list", "--wide"]).out, golden);
    let none =
        FakeDaemon::new().on(|_: api::ListRoutesRequest| Ok(api::ListRoutesReply::default()));
    assert!(
        none.run(&["route", "list"])
            .out
            .starts_with("No routes yet: run `hopmesh --state-dir ")
    );
}

#[test]
fn route_arguments_reach_the_daemon() {
    let node = || "b".to_owned();
    let prefix = || "10.9.0.0/16".to_owned();
    let offer = api::AdvertiseRouteRequest {
        prefix: prefix(),
        behind: None,
        ..<_>::default()
    };
    let known_as = api::AdvertiseRouteRequest {
        prefix: prefix(),
        behind: Some("192.168.0.0/16".to_owned()),
        no_snat: true,
        must_be_new: false,
    };
    for (words, request) in [
        (&["route", "advertise", "10.9.0.0/16"][..], offer.clone()),
        (&["route", "advertise", "10.9.0.0/16", "--snat"], offer),
        (
            &[
                "route",
                "advertise",
                "192.168.0.0/16",
                "--as",
                "10.9.0.0/16",
                "--no-snat",
            ],
            known_as,
        ),
    ] {
        assert_sends::<_, api::AdvertiseRouteReply>(words, request);
    }
    assert_sends::<_, api::ListRoutesReply>(&["route", "list"], api::ListRoutesRequest {});
    let request = api::WithdrawRouteRequest { prefix: prefix() };
    assert_sends::<_, api::WithdrawRouteReply>(&["route", "remove", "10.9.0.0/16"], request);
    let request = api::ApproveRouteRequest {
        node: node(),
        prefix: prefix(),
    };
    assert_sends::<_, api::ApproveRouteReply>(&["route", "approve", "b", "10.9.0.0/16"], request);
    let request = api::RejectRouteRequest {
        node: node(),
        prefix: prefix(),
    };
    assert_sends::<_, api::RejectRouteReply>(&["route", "remove", "b", "10.9.0.0/16"], request);
}
