//! A client's request, and the messages and states that follow from it. Pure functions.

use api::OpenWireRequest;
use ipnet::IpNet;
use nsm_protocol::connection::{Connection, State};
use nsm_protocol::connectioncontext::{ConnectionContext, DnsConfig, DnsContext, IpContext, Route};

use crate::annotation::Annotation;
use crate::directory::{Offer, payload};
use crate::end::Owner;
use crate::message::EndState;
use crate::plan;

/// A checked request, whose path ends with our segment.
pub(crate) struct Request {
    pub(crate) owner: Owner,
    pub(crate) connection: Connection,
}

impl Request {
    /// The service without `@NETWORK`.
    pub(crate) fn service(&self) -> &str {
        self.connection
            .network_service
            .split('@')
            .next()
            .unwrap_or_default()
    }

    /// The state of the end with this ID, before the endpoint's answer.
    pub(crate) fn initial_state(&self, id: &str) -> EndState {
        let mut connection = Connection {
            id: id.into(),
            state: State::Up.into(),
            ..self.connection.clone()
        };
        if let Some(own) = connection
            .path
            .as_mut()
            .and_then(|path| path.path_segments.last_mut())
        {
            own.id = id.into();
        }
        EndState {
            connection,
            owner: self.owner,
            ..EndState::default()
        }
    }

    /// The state of a new end that leads to this endpoint.
    pub(crate) fn state_for(&self, id: &str, offer: &Offer) -> EndState {
        let mut state = EndState {
            peer_uid: offer.uid,
            ..self.initial_state(id)
        };
        let connection = &mut state.connection;
        if Annotation::Role.get(connection).is_some()
            && connection.network_service_endpoint_name != offer.endpoint.name
        {
            // The context is the answer of another endpoint.
            connection.context = None;
        }
        connection
            .network_service_endpoint_name
            .clone_from(&offer.endpoint.name);
        state
    }

    /// The state of a refreshed end. It keeps its endpoint and context, and belongs to the process
    /// that has sent this request.
    pub(crate) fn state_after(&self, id: &str, previous: EndState) -> EndState {
        let mut state = EndState {
            peer_uid: previous.peer_uid,
            ..self.initial_state(id)
        };
        state.connection.context = previous.connection.context;
        state.connection.network_service_endpoint_name =
            previous.connection.network_service_endpoint_name;
        state
    }

    /// The name of the client as a guest of this node.
    pub(crate) fn guest_name(&self, id: &str) -> String {
        let name = self
            .connection
            .labels
            .get("name")
            .cloned()
            .unwrap_or_else(|| format!("wire-{id:.8}"));
        // The policy grants access by the names of guests.
        if self.owner.is_operator {
            name
        } else {
            format!("{name}-u{}", self.owner.uid)
        }
    }

    /// The prefixes that the client excludes, followed by those of the machine.
    pub(crate) fn excluded_prefixes(&self, of_machine: &[IpNet]) -> Vec<String> {
        let ip = self
            .connection
            .context
            .iter()
            .flat_map(|context| &context.ip_context);
        let own = ip.flat_map(|ip| ip.excluded_prefixes.iter().cloned());
        own.chain(of_machine.iter().map(ToString::to_string))
            .collect()
    }
}

/// The part of a client's connection that the endpoint's manager receives.
pub(crate) fn onward(
    vwire: &OpenWireRequest,
    connection: &Connection,
    excluded: Vec<String>,
) -> Connection {
    let mut context = connection.context.clone().unwrap_or_default();
    context.ip_context.get_or_insert_default().excluded_prefixes = excluded;
    Connection {
        network_service: vwire.service.clone(),
        network_service_endpoint_name: connection.network_service_endpoint_name.clone(),
        labels: connection.labels.clone(),
        payload: payload(vwire.is_ethernet).into(),
        context: Some(context),
        ..Connection::default()
    }
}

/// The addresses, routes and name servers that the node has assigned to a guest.
pub(crate) fn guest_context(guest: api::Wire) -> ConnectionContext {
    let addresses = guest.addresses.iter().flat_map(|text| plan::prefix(text));
    let route = |prefix| Route {
        prefix,
        next_hop: String::new(),
    };
    let ip = IpContext {
        src_ip_addrs: addresses.map(|address| address.to_string()).collect(),
        src_routes: guest.routes.into_iter().map(route).collect(),
        ..IpContext::default()
    };
    let dns = DnsConfig {
        dns_server_ips: guest.dns,
        search_domains: vec![guest.domain],
    };
    ConnectionContext {
        ip_context: Some(ip),
        dns_context: Some(DnsContext { configs: vec![dns] }),
        mtu: guest.mtu,
        ..Default::default()
    }
}
