//! The gRPC services of the NSM socket.
//!
//! Each call runs in a task of its own, so a caller that gives up never leaves half a vwire.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use nsm_protocol::connection::monitor_connection_server::{
    MonitorConnection, MonitorConnectionServer,
};
use nsm_protocol::connection::{Connection, ConnectionEvent, MonitorScopeSelector};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_server::{self, NetworkServiceServer};
use nsm_protocol::path::{self, Registration};
use nsm_protocol::registry::network_service_endpoint_registry_server::{
    NetworkServiceEndpointRegistry, NetworkServiceEndpointRegistryServer,
};
use nsm_protocol::registry::network_service_registry_server::{
    NetworkServiceRegistry, NetworkServiceRegistryServer,
};
use nsm_protocol::registry::{self, NetworkService, NetworkServiceEndpoint};
use nsm_protocol::{Authority, Peer, Services, inode};
use sdk::{Quota, Socket};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;
use tokio::time::sleep;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Result, Status};

use crate::client::Clients;
use crate::directory::{ENDPOINTS, SERVICES};
use crate::end::Owner;
use crate::limits::{CALL_MAX, CALLS_MAX, REFUSAL_DELAY, USER_CALLS_MAX};
use crate::message::Sink;
use crate::monitor::Scope;
use crate::registry::Registry;
use crate::{SEGMENT, device};

/// The parts that answer the calls.
pub(crate) struct Handlers {
    pub(crate) clients: Clients,
    pub(crate) registry: Rc<Registry>,
    pub(crate) failed_requests: Cell<u64>,
}

type Job = Box<dyn FnOnce(Rc<Handlers>, sdk::Permit) + Send>;

/// Passes calls to the [`Handlers`] through a channel, because tonic requires services that can
/// move between threads.
#[derive(Clone)]
struct Api(mpsc::Sender<(Peer, Job)>);

pub(crate) async fn serve(handlers: Rc<Handlers>, socket: &Socket, authority: Arc<Authority>) -> ! {
    let (sender, mut jobs) = mpsc::channel(1);
    let api = Api(sender);
    spawn_local(async move {
        let operators = Quota::new(CALLS_MAX);
        let users = Quota::new(USER_CALLS_MAX);
        while let Some((caller, job)) = jobs.recv().await {
            if let Some(permit) = if caller.is_operator {
                &operators
            } else {
                &users
            }
            .acquire(caller.uid)
            {
                job(handlers.clone(), permit);
            }
        }
    });
    let services = Services::default()
        .with(NetworkServiceServer::new(api.clone()).max_decoding_message_size(CALL_MAX))
        .with(MonitorConnectionServer::new(api.clone()).max_decoding_message_size(CALL_MAX))
        .with(NetworkServiceRegistryServer::new(api.clone()).max_decoding_message_size(CALL_MAX))
        .with(NetworkServiceEndpointRegistryServer::new(api).max_decoding_message_size(CALL_MAX));
    nsm_protocol::serve(&socket.listener, Some(authority), services).await
}

impl Api {
    /// Starts `work`, and waits for the reply that it sends.
    async fn spawn<T: Send + 'static, F: Future + 'static>(
        &self,
        caller: Peer,
        work: impl FnOnce(Rc<Handlers>, oneshot::Sender<T>) -> F + Send + 'static,
    ) -> Result<T> {
        let (sender, reply) = oneshot::channel();
        let job: Job = Box::new(move |handlers, permit| {
            spawn_local(async move {
                work(handlers, sender).await;
                drop(permit);
            });
        });
        let _stopping = self.0.send((caller, job)).await;
        reply.await.map_err(|_| {
            Status::resource_exhausted("this user has too many unfinished calls: try again later")
        })
    }

    async fn unary<
        R: Send + 'static,
        T: Send + 'static,
        F: Future<Output = Result<T>> + 'static,
    >(
        &self,
        request: Request<R>,
        work: fn(Rc<Handlers>, Peer, Request<R>) -> F,
    ) -> Result<T> {
        let caller = Peer::of(&request)?;
        self.spawn(caller.clone(), move |handlers, reply| async move {
            reply.send(work(handlers, caller, request).await)
        })
        .await?
    }

    async fn stream<T: Send + 'static, F: Future + 'static>(
        &self,
        caller: Peer,
        work: impl FnOnce(Rc<Handlers>, Sink<T>) -> F + Send + 'static,
    ) -> Result<Response<BoxStream<T>>> {
        let (sink, mut messages) = mpsc::channel(1);
        let start = |handlers, started: oneshot::Sender<()>| {
            let _caller_left = started.send(());
            work(handlers, sink)
        };
        self.spawn(caller, start).await?;
        Ok(Response::new(Box::pin(futures_util::stream::poll_fn(
            move |context| messages.poll_recv(context),
        ))))
    }
}

#[tonic::async_trait]
impl network_service_server::NetworkService for Api {
    async fn request(
        &self,
        request: Request<NetworkServiceRequest>,
    ) -> Result<Response<Connection>> {
        let delay = sleep(REFUSAL_DELAY);
        let counted = |handlers: Rc<Handlers>, caller, request| async move {
            let result = request_vwire(handlers.clone(), caller, request).await;
            result.inspect_err(|_| handlers.failed_requests.update(|count| count + 1))
        };
        let result = self.unary(request, counted).await;
        if let Err(error) = &result {
            tracing::debug!("refused a request: {}", error.message());
            delay.await;
        }
        result.map(Response::new)
    }

    async fn close(&self, request: Request<Connection>) -> Result<Response<()>> {
        self.unary(request, close_vwire).await.map(Response::new)
    }
}

async fn request_vwire(
    handlers: Rc<Handlers>,
    caller: Peer,
    request: Request<NetworkServiceRequest>,
) -> Result<Connection> {
    let owner = Owner::of(&request)?;
    let (metadata, _, request) = request.into_parts();
    let mut connection = request.connection.unwrap_or_default();
    // The preferences come first: the previous mechanism of a restarted client may name a namespace
    // that is gone.
    let mechanisms = request
        .mechanism_preferences
        .iter()
        .chain(&connection.mechanism);
    let received = device::receive(&caller.descriptors, mechanisms);
    path::enter(SEGMENT, &caller, &metadata, &mut connection)?;
    let (mechanism, namespace) = received?;
    connection.mechanism = Some(mechanism);
    let request = crate::request::Request { owner, connection };
    let mut connection = handlers.clients.request(&request, &namespace).await?;
    path::leave(&mut connection);
    Ok(connection)
}

/// The kernel has identified the caller, so an expired token does not prevent this.
async fn close_vwire(
    handlers: Rc<Handlers>,
    caller: Peer,
    request: Request<Connection>,
) -> Result<()> {
    let namespace = device::receive(&caller.descriptors, &request.get_ref().mechanism)
        .and_then(|(_, namespace)| namespace);
    handlers
        .clients
        .close(Owner::of(&request)?, &request.get_ref().id, namespace)
        .await
}

#[tonic::async_trait]
impl MonitorConnection for Api {
    type MonitorConnectionsStream = BoxStream<ConnectionEvent>;

    async fn monitor_connections(
        &self,
        request: Request<MonitorScopeSelector>,
    ) -> Result<Response<Self::MonitorConnectionsStream>> {
        let caller = Peer::of(&request)?;
        let owner = Owner::of(&request)?;
        let sees_all =
            owner.is_operator && caller.certificate.is_none() && owner == (&caller).into();
        let selector = request.into_inner();
        let scope = if sees_all {
            Scope::of_operator(selector, owner.uid)
        } else {
            Scope::of_user(selector, owner.uid)
        };
        self.stream(caller, |handlers, sink| async move {
            let table = &handlers.clients.table;
            let ends = table.with_id(scope.id());
            table
                .monitors
                .stream(&table.devices, scope, ends, &sink)
                .await
        })
        .await
    }
}

#[tonic::async_trait]
impl NetworkServiceRegistry for Api {
    type FindStream = BoxStream<registry::NetworkServiceResponse>;

    async fn register(&self, request: Request<NetworkService>) -> Result<Response<NetworkService>> {
        self.unary(request, |handlers, caller, request| async move {
            let path = Registration::check(&caller, request.metadata())?;
            let service = handlers
                .registry
                .register_service(&caller, request.into_inner())
                .await?;
            Ok(path.respond(NetworkService {
                path_ids: path.path_ids.clone(),
                ..service
            }))
        })
        .await
    }

    async fn find(
        &self,
        request: Request<registry::NetworkServiceQuery>,
    ) -> Result<Response<Self::FindStream>> {
        self.stream(Peer::of(&request)?, |handlers, sink| async move {
            handlers
                .registry
                .find_services(request.into_inner(), &sink)
                .await
        })
        .await
    }

    async fn unregister(&self, request: Request<NetworkService>) -> Result<Response<()>> {
        self.unary(
            request.map(|service| format!("{SERVICES}{}", service.name)),
            unregister,
        )
        .await
    }
}

#[tonic::async_trait]
impl NetworkServiceEndpointRegistry for Api {
    type FindStream = BoxStream<registry::NetworkServiceEndpointResponse>;

    async fn register(
        &self,
        request: Request<NetworkServiceEndpoint>,
    ) -> Result<Response<NetworkServiceEndpoint>> {
        self.unary(request, |handlers, caller, request| async move {
            let path = Registration::check(&caller, request.metadata())?;
            let endpoint = handlers
                .registry
                .register_endpoint(&caller, request.into_inner(), path.expires)
                .await?;
            Ok(path.respond(NetworkServiceEndpoint {
                path_ids: path.path_ids.clone(),
                ..endpoint
            }))
        })
        .await
    }

    async fn find(
        &self,
        request: Request<registry::NetworkServiceEndpointQuery>,
    ) -> Result<Response<Self::FindStream>> {
        self.stream(Peer::of(&request)?, |handlers, sink| async move {
            handlers
                .registry
                .find_endpoints(request.into_inner(), &sink)
                .await
        })
        .await
    }

    async fn unregister(&self, request: Request<NetworkServiceEndpoint>) -> Result<Response<()>> {
        drop(inode::receive(
            &Peer::of(&request)?.descriptors,
            &request.get_ref().url,
        ));
        self.unary(
            request.map(|endpoint| format!("{ENDPOINTS}{}", endpoint.name)),
            unregister,
        )
        .await
    }
}

async fn unregister(
    handlers: Rc<Handlers>,
    caller: Peer,
    record: Request<String>,
) -> Result<Response<()>> {
    let path = Registration::check(&caller, record.metadata())?;
    handlers
        .registry
        .unregister(&caller, record.get_ref())
        .await
        .map(|()| path.respond(()))
}
