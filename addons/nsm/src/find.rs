//! Find in both registries.

use std::collections::BTreeMap;

use nsm_protocol::registry::{
    NetworkServiceEndpointQuery, NetworkServiceEndpointResponse, NetworkServiceQuery, NetworkServiceResponse,
};

use crate::directory::Directory;
use crate::grpc::Sink;
use crate::manager::Manager;
use crate::selection;

impl Manager {
    pub(crate) async fn find_services(
        &self,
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
        self.find(query.watch, select, reply, sink).await;
    }

    pub(crate) async fn find_endpoints(
        &self,
        query: NetworkServiceEndpointQuery,
        sink: &Sink<NetworkServiceEndpointResponse>,
    ) {
        let wanted = query.network_service_endpoint.unwrap_or_default();
        let select = |directory: &Directory| {
            let offers =
                directory.endpoints.iter().filter(|(_, offer)| selection::finds(&wanted, &offer.endpoint));
            offers.map(|(key, offer)| (key.clone(), offer.endpoint.clone())).collect()
        };
        let reply = |endpoint, deleted| NetworkServiceEndpointResponse {
            network_service_endpoint: Some(endpoint),
            deleted,
        };
        self.find(query.watch, select, reply, sink).await;
    }

    /// Sends the differences between the caller's view and the directory, so a slow caller needs no queue.
    async fn find<K: Ord, T: Clone + PartialEq, R>(
        &self,
        is_watch: bool,
        select: impl Fn(&Directory) -> BTreeMap<K, T>,
        reply: impl Fn(T, bool) -> R,
        sink: &Sink<R>,
    ) {
        let (mut changes, mut sent) = (self.directory.subscribe(), BTreeMap::<K, T>::new());
        loop {
            let current = select(&changes.borrow_and_update());
            let deleted = sent.iter().filter(|(key, _)| !current.contains_key(key));
            for (key, item) in deleted.chain(current.iter().filter(|(key, item)| sent.get(key) != Some(item)))
            {
                let _left = sink.send(Ok(reply(item.clone(), !current.contains_key(key)))).await;
            }
            sent = current;
            tokio::select! {
                () = sink.closed(), if is_watch => return,
                Ok(()) = changes.changed(), if is_watch => {}
                else => return,
            }
        }
    }
}
