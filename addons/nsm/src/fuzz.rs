//! The body of the fuzz target `nsm` (`tests/fuzz`). It is here because the parsers are private.

use ipnet::IpNet;
use nsm_helper::Plan;
use nsm_protocol::connection::Connection;
use nsm_protocol::connectioncontext::ConnectionContext;
use prost::Message;

use crate::annotation::{self, Annotation};
use crate::message::{Call, EndState, Envelope, Registration, Reply, excerpt};
use crate::{plan, selection};

/// The first byte selects a format, and the rest is a message in it. Returns whether the message is
/// valid.
pub fn message(bytes: &[u8]) -> bool {
    match bytes {
        [0, rest @ ..] => decode(rest).map(call).is_some(),
        [1, rest @ ..] => decode(rest).map(reply).is_some(),
        [2, rest @ ..] => decode(rest).map(record).is_some(),
        [3, rest @ ..] => decode::<EndState>(rest).is_some(),
        [4, rest @ ..] => serde_json::from_slice(rest)
            .map(|plan| check_json(&plan))
            .is_ok(),
        _ => false,
    }
}

fn decode<T: Message + Default + PartialEq>(bytes: &[u8]) -> Option<T> {
    let message = T::decode(bytes).ok()?;
    assert!(T::decode(&*message.encode_to_vec()).is_ok_and(|again| again == message));
    Some(message)
}

/// A call from a client's manager.
fn call(envelope: Envelope) {
    let Some(Call::Open(open)) = envelope.call else {
        return;
    };
    let mut connection = open.connection;
    let _may_be_now = nsm_protocol::path::expiry(&connection);
    check_annotations(&mut connection);
    let context = plan::for_endpoint(connection.context.unwrap_or_default(), None);
    if let Ok(plan) = plan::endpoint(&context) {
        assert_eq!(
            plan,
            Plan {
                mtu: plan.mtu,
                ignores_advertisements: true,
                ..Plan::default()
            },
            "a client must not configure an endpoint"
        );
    }
}

fn check_annotations(connection: &mut Connection) {
    annotation::describe_endpoint_end(connection, "laptop", 1000);
    assert_eq!(Annotation::Client.get(connection), Some("laptop/uid/1000"));
    for forged in [Annotation::Addresses, Annotation::Closed] {
        assert_eq!(
            forged.get(connection),
            None,
            "the other end must not write annotations"
        );
    }
}

/// The reply of an endpoint's manager.
fn reply(reply: Reply) {
    assert!(!excerpt(&reply.error).contains(char::is_control));
    let context: ConnectionContext = reply.context.unwrap_or_default();
    let _may_be_invalid = plan::endpoint(&context);
    let excluded: IpNet = "192.168.0.0/16".parse().expect("the prefix is valid");
    let Ok(plan) = plan::client(&context, &[excluded.to_string()]) else {
        return;
    };
    for address in plan.addresses.iter().map(IpNet::addr) {
        assert!(
            !excluded.contains(&address) && !address.is_loopback(),
            "{address}"
        );
    }
    assert!(
        plan.routes
            .iter()
            .all(|route| !excluded.contains(&route.prefix))
    );
    for rule in &plan.rules {
        let is_own = plan
            .addresses
            .iter()
            .any(|own| IpNet::from(own.addr()) == rule.from);
        assert!(
            is_own,
            "a rule must select only packets from the wire's addresses"
        );
    }
    check_json(&plan);
}

/// The root helper must read the plan that the manager has written.
fn check_json(plan: &Plan) {
    let json = serde_json::to_vec(plan).expect("a plan can be encoded");
    assert_eq!(
        serde_json::from_slice::<Plan>(&json).ok().as_ref(),
        Some(plan)
    );
}

/// Another node's record, whose templates are expanded with a client's labels.
fn record(registration: Registration) {
    let service = registration.service.unwrap_or_default();
    let endpoint = registration.endpoint.unwrap_or_default();
    let labels = [
        ("app".into(), "firewall".into()),
        ("zone".into(), "{{ .zone }}".into()),
    ]
    .into();
    assert!(selection::matches_query(&endpoint, &endpoint));
    assert!(selection::permits(&service, &labels, &endpoint) || !service.matches.is_empty());
    assert!(!selection::is_pass_through(&service, &labels) || service.matches.len() > 1);
    let _advice = selection::label_options(&service, &labels);
}
