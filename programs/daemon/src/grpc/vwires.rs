//! The service `Wires` of the API.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{iter, try_unfold};
use hopmesh::engine::Driver;
use hopmesh::engine::Network;
use hopmesh::engine::{DnsView, ViewData};
use platform::clock;
use platform::vwire::VwireDevice;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::convert::{invalid, shutting_down};
use super::guests::ADDRESS_TIMEOUT;
use super::{Replies, Reply};
use crate::control_thread::ControlThread;
use crate::daemon::Daemon;
use crate::vwires::limits::{CLOSE_WAIT, CONTEXT_LENGTH_MAX, OPEN_INTERVAL, POLICY_TIMEOUT};
use crate::vwires::{Owner, Terms};

/// The service for the calls of one user.
pub(super) struct VwireService {
    pub(super) thread: ControlThread,
    pub(super) caller: Owner,
}

#[tonic::async_trait]
impl api::wires_server::Wires for VwireService {
    async fn open(&self, call: Request<api::OpenWireRequest>) -> Reply<api::Wire> {
        platform::vwire::check_supported()
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        let is_guest = call.get_ref().role() == api::WireRole::Guest;
        let terms = Terms::parse(call.into_inner(), self.caller)?;

        let opened = self.retry(POLICY_TIMEOUT, move |daemon, driver| {
            if matches!(driver.network(), Network::Stack(_)) {
                return Err(Status::failed_precondition(
                    "wires need a node with a TUN device: run it without --userspace",
                ));
            }

            let port = daemon.vwires.open(terms, driver, clock::now())?;
            hopmesh::engine::settle(driver, daemon);
            port.map(|port| Ok((port, daemon.vwires.describe_port(port)?)))
                .transpose()
        });

        let undecided = || {
            Status::unavailable("this node is waiting for the access policy: try again in a moment")
        };
        let (port, wire) = opened.await?.ok_or_else(undecided)?;
        Ok(Response::new(if is_guest {
            self.with_addresses(port).await?
        } else {
            wire
        }))
    }

    async fn attach(&self, call: Request<api::AttachWireRequest>) -> Reply<api::Wire> {
        let internet = call.get_ref().internet();
        let (
            _,
            extensions,
            api::AttachWireRequest {
                id,
                descriptor,
                context,
                ..
            },
        ) = call.into_parts();

        let device = match descriptor {
            Some(number) => Some(adopt(extensions.get(), number).await?),
            None => None,
        };
        if context.len() > CONTEXT_LENGTH_MAX {
            return Err(invalid(format!(
                "a context has at most {CONTEXT_LENGTH_MAX} bytes"
            )));
        }

        let caller = self.caller;
        let attached = self.thread.with_daemon(move |daemon, _| {
            let port = daemon.vwires.port_of(&id, caller)?;
            daemon.vwires.attach(port, device, context, internet)?;
            daemon.vwires.describe_port(port)
        });
        attached.await.map(Response::new)
    }

    async fn renew(&self, call: Request<api::RenewWiresRequest>) -> Reply<api::RenewWiresReply> {
        let mut unknown = call.into_inner().ids;
        let caller = self.caller;
        let renewed = self.thread.with_daemon(move |daemon, _| {
            let now = clock::now();
            unknown.retain(|id| !daemon.vwires.renew(id, caller, now));
            Ok(api::RenewWiresReply { unknown })
        });
        renewed.await.map(Response::new)
    }

    async fn set_dns_view(
        &self,
        call: Request<api::SetDnsViewRequest>,
    ) -> Reply<api::SetDnsViewReply> {
        let view = parse_view(call.get_ref())?;
        let set = self.thread.run(move |driver| {
            driver.set_dns_view(view);
            Ok(api::SetDnsViewReply {})
        });
        set.await.map(Response::new)
    }

    async fn close(&self, call: Request<api::CloseWireRequest>) -> Reply<api::CloseWireReply> {
        let id = call.into_inner().id;
        let caller = self.caller;
        let closing = self.thread.with_daemon(move |daemon, driver| {
            let Ok(port) = daemon.vwires.port_of(&id, caller) else {
                return Ok(None);
            };
            let closed = daemon.vwires.device_closed(port);
            daemon
                .vwires
                .close(port, "it was closed on request", driver);
            Ok(closed)
        });
        if let Some(closed) = closing.await? {
            let _soon = timeout(CLOSE_WAIT, closed).await;
        }
        Ok(Response::new(api::CloseWireReply {}))
    }

    type ListStream = Replies<api::Wire>;

    async fn list(&self, call: Request<api::ListWiresRequest>) -> Reply<Self::ListStream> {
        let id = call.into_inner().id;
        let caller = self.caller;
        let wires = self
            .thread
            .with_daemon(move |daemon, _| Ok(daemon.vwires.list(&id, caller)))
            .await?;
        Ok(Response::new(Box::pin(iter(wires.into_iter().map(Ok)))))
    }

    type WatchStream = Replies<api::WireChange>;

    async fn watch(&self, _: Request<api::WatchWiresRequest>) -> Reply<Self::WatchStream> {
        let caller = self.caller;
        let changes = self
            .thread
            .with_daemon(move |daemon, _| daemon.vwires.watch(caller))
            .await?;
        Ok(Response::new(Box::pin(try_unfold(
            changes,
            |mut changes| async {
                let ended = "the daemon is shutting down, or the client reads changes too slowly: \
                    watch again";
                let change = changes
                    .recv()
                    .await
                    .ok_or_else(|| Status::unavailable(ended))?;
                Ok(Some((Arc::unwrap_or_clone(change), changes)))
            },
        ))))
    }
}

impl VwireService {
    /// Waits until a guest has its addresses, and closes its end if they do not arrive.
    async fn with_addresses(&self, port: u32) -> Result<api::Wire, Status> {
        const WHY: &str = "no admin has assigned an IPv4 address to the guest: start an admin's \
            machine, or remove guests";
        let complete = self.retry(ADDRESS_TIMEOUT, move |daemon, _| {
            // The caller cannot renew the lease before it has the reply.
            let wire = daemon.vwires.describe_port(port)?;
            let id = wire.request.as_ref().map_or("", |request| &request.id);
            daemon.vwires.renew(id, None, clock::now());
            Ok(Some(wire).filter(|wire| !wire.addresses.is_empty()))
        });
        if let Some(wire) = complete.await? {
            return Ok(wire);
        }
        let closed = self.thread.with_daemon(move |daemon, driver| {
            daemon.vwires.close(port, WHY, driver);
            Ok(())
        });
        closed.await.and(Err(Status::deadline_exceeded(WHY)))
    }

    /// Runs `work` on the control thread until it has a result, or `duration` has passed.
    async fn retry<T: Send + 'static>(
        &self,
        duration: Duration,
        work: impl FnOnce(&mut Daemon, &mut Driver) -> Result<Option<T>, Status>
        + Clone
        + Send
        + 'static,
    ) -> Result<Option<T>, Status> {
        let until = clock::now() + duration;
        loop {
            let attempt = work.clone();
            let result = self.thread.with_daemon(attempt).await?;
            if result.is_some() || clock::now() >= until {
                return Ok(result);
            }
            sleep(OPEN_INTERVAL).await;
        }
    }
}

/// The device among the descriptors of the caller's connection.
async fn adopt(descriptors: Option<&api::Descriptors>, number: u64) -> Result<VwireDevice, Status> {
    let descriptor = descriptors
        .and_then(|all| all.take(number))
        .ok_or_else(|| {
            invalid(format!(
                "descriptor {number} has not arrived: send it first, on the same connection"
            ))
        })?;
    let adopted = tokio::task::spawn_blocking(|| VwireDevice::adopt(descriptor))
        .await
        .map_err(|_| shutting_down())?;
    adopted.map_err(|error| invalid(format!("a wire cannot use this descriptor: {error}")))
}

fn parse_view(request: &api::SetDnsViewRequest) -> Result<DnsView, Status> {
    let mut view = match &request.search_domain {
        Some(domain) => DnsView::with_search_domain(domain)
            .ok_or_else(|| invalid(format!("{domain:?} is not a domain")))?,
        None => DnsView::default(),
    };

    for record in &request.records {
        let name = &record.name;
        let added = parse_view_data(record).and_then(|data| view.add(name, &data));
        added.ok_or_else(|| {
            invalid(format!(
                "the record {name:?} is invalid, or outside the domain local"
            ))
        })?;
    }
    Ok(view)
}

fn parse_view_data(record: &api::ViewRecord) -> Option<ViewData> {
    let value = record.value.clone();
    Some(match record.kind() {
        api::ViewRecordKind::Unspecified => return None,
        api::ViewRecordKind::Address => ViewData::Address(value.parse().ok()?),
        api::ViewRecordKind::Alias => ViewData::Alias(value),
        api::ViewRecordKind::Pointer => ViewData::Pointer(value),
        api::ViewRecordKind::Server => ViewData::Server(value, record.port.try_into().ok()?),
        api::ViewRecordKind::Text => ViewData::Text(value),
    })
}
