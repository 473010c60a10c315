//! Find, for services and for endpoints.

use std::collections::BTreeMap;

use nsm_protocol::registry::{
    NetworkServiceEndpointQuery, NetworkServiceEndpointResponse, NetworkServiceQuery, NetworkServiceResponse,
};
use tokio::sync::watch;

use crate::directory::Directory;
use crate::message::Sink;
use crate::selection;

pub(crate) async fn services(
    directory: watch::Receiver<Directory>,
    query: NetworkServiceQuery,
    sink: &Sink<NetworkServiceResponse>,
) {
    let wanted = query.network_service.unwrap_or_default();
    let select = |directory: &Directory| {
        let services = directory.services.keys().map(|name| directory.service(name)).filter(|service| {
            (wanted.name.is_empty() || wanted.name == service.name)
                && (wanted.payload.is_empty() || wanted.payload == service.payload)
                && (wanted.matches.is_empty() || wanted.matches == service.matches)
        });
        services.map(|service| (service.name.clone(), service)).collect()
    };
    let reply = |service, deleted| NetworkServiceResponse { network_service: Some(service), deleted };
    send_changes(directory, query.watch, select, reply, sink).await;
}

pub(crate) async fn endpoints(
    directory: watch::Receiver<Directory>,
    query: NetworkServiceEndpointQuery,
    sink: &Sink<NetworkServiceEndpointResponse>,
) {
    let wanted = query.network_service_endpoint.unwrap_or_default();
    let select = |directory: &Directory| {
        let offers = directory
            .endpoints
            .iter()
            .filter(|(_, offer)| selection::matches_query(&wanted, &offer.endpoint));
        offers.map(|(key, offer)| (key.clone(), offer.endpoint.clone())).collect()
    };
    let reply = |endpoint, deleted| NetworkServiceEndpointResponse {
        network_service_endpoint: Some(endpoint),
        deleted,
    };
    send_changes(directory, query.watch, select, reply, sink).await;
}

/// Sends the differences between the caller's view and the directory, so a slow caller needs no queue.
async fn send_changes<K: Ord, T: Clone + PartialEq, R>(
    mut directory: watch::Receiver<Directory>,
    is_watch: bool,
    select: impl Fn(&Directory) -> BTreeMap<K, T>,
    reply: impl Fn(T, bool) -> R,
    sink: &Sink<R>,
) {
    let mut sent = BTreeMap::<K, T>::new();
    loop {
        let current = select(&directory.borrow_and_update());
        let deleted = sent.iter().filter(|(key, _)| !current.contains_key(key));
        for (key, item) in deleted.chain(current.iter().filter(|(key, item)| sent.get(key) != Some(item))) {
            let _caller_left = sink.send(Ok(reply(item.clone(), !current.contains_key(key)))).await;
        }
        sent = current;
        tokio::select! {
            () = sink.closed(), if is_watch => return,
            Ok(()) = directory.changed(), if is_watch => {}
            else => return,
        }
    }
}
