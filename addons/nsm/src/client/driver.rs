//! Request and Close. Drives a [`Client`] for each request: performs its outputs, and passes the
//! results back.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use ipnet::IpNet;
use nsm_protocol::connection::Connection;
use tokio::sync::watch;
use tokio::time::timeout_at;
use tonic::Result;

use crate::client::{Client, Draft, Environment, Outcome, Output};
use crate::device::Namespace;
use crate::directory::Directory;
use crate::end::{CloseReason, End, Key, Owner, client_id};
use crate::gateway::Gateway;
use crate::link::Links;
use crate::message::Call;
use crate::policy::Policy;
use crate::request::Request;
use crate::search::RoundRobin;
use crate::table::Table;

const HAS_END: &str = "a client refers only to an end that is known or opened";

/// Serves the clients of this machine.
pub(crate) struct Clients {
    /// The prefixes in which no client of this machine accepts addresses or routes.
    pub(crate) excluded: Vec<IpNet>,
    pub(crate) policy: Rc<Policy>,
    pub(crate) directory: watch::Receiver<Directory>,
    pub(crate) table: Rc<Table>,
    pub(crate) links: Rc<Links>,
    pub(crate) gateway: Gateway,
    pub(crate) turns: RefCell<RoundRobin>,
}

impl Clients {
    /// Creates or refreshes the vwire with the client's ID.
    pub(crate) async fn request(
        &self,
        request: &Request,
        namespace: &Namespace,
    ) -> Result<Connection> {
        let table = &self.table;
        let key = Key::Client(client_id(&request.connection), request.owner.uid);
        let _lock = table.lock(&key).await;
        let mut end = table.get(&key);
        let known = end.as_ref().map(|end| Draft {
            vwire: end.vwire.clone(),
            state: end.state.borrow().clone(),
        });
        let mut client = Client::new(request, known, self.environment(namespace));
        let mut directory = self.directory.clone();
        loop {
            match client.poll_output() {
                Output::CloseKnown => {
                    table
                        .close_locked(&end.take().expect(HAS_END), CloseReason::Replaced)
                        .await
                }
                Output::Authorize => {
                    let user = self.policy.local_user(request.owner.uid);
                    let result = self
                        .policy
                        .authorize_client(user, request.service(), &request.connection)
                        .await;
                    client.handle_authorization(result);
                }
                Output::ReadDirectory => client.handle_directory(
                    &directory.borrow_and_update(),
                    &mut self.turns.borrow_mut(),
                    |node| self.links.transport.has_failed(node),
                    Instant::now(),
                ),
                Output::Open(draft) => {
                    let result = self.open(*draft).await.map(|(opened, wire)| {
                        end = Some(opened);
                        wire
                    });
                    client.handle_opened(result, Instant::now());
                }
                Output::Call(node, open) => {
                    let reply = self.links.call(&node, Call::Open(open)).await;
                    client.handle_answer(
                        reply.map(|reply| reply.context.unwrap_or_default()),
                        Instant::now(),
                    );
                }
                Output::Configure(state, plan) => {
                    let end = end.as_ref().expect(HAS_END);
                    let result = table.devices.configure(end, *state, *plan, namespace).await;
                    client.handle_configured(result, Instant::now());
                }
                Output::Release => table.release(&end.take().expect(HAS_END)).await,
                Output::Wait(deadline) => {
                    let deadline = deadline
                        .expect("every other output has been answered, so the client pauses");
                    let _changed_or_due = timeout_at(deadline.into(), directory.changed()).await;
                    client.handle_wake(Instant::now());
                }
                Output::Finish(Outcome::Granted) => {
                    let end = end.expect(HAS_END);
                    table.commit(&end);
                    return Ok(end.connection());
                }
                Output::Finish(Outcome::Foreign) => {
                    return self.gateway.request(request, namespace, end).await;
                }
                Output::Finish(Outcome::Refused(error)) => return Err(error),
            }
        }
    }

    /// Closes the caller's vwire with this ID, or an end by the ID of our segment.
    pub(crate) async fn close(&self, caller: Owner, id: &str, namespace: Namespace) -> Result<()> {
        let key = Key::Client(id.into(), caller.uid);
        // A request that the caller has abandoned may still be running.
        drop(self.table.lock(&key).await);
        let (end, reason) = match (self.table.get(&key), self.table.get(&Key::Id(id.into()))) {
            (Some(end), _) => (end, CloseReason::ByClient),
            (None, Some(end)) if caller.may_close(end.owner()) => (end, CloseReason::ByOperator),
            (None, Some(_)) => return Err(nsm_protocol::denied()),
            (None, None) => return Ok(()),
        };
        self.table.close(&end, reason).await;
        self.table
            .devices
            .remove_rules(&end, caller, namespace)
            .await;
        Ok(())
    }

    fn environment(&self, namespace: &Namespace) -> Environment<'_> {
        Environment {
            network: &self.gateway.options.network,
            excluded: &self.excluded,
            namespace_error: namespace.as_ref().err().cloned(),
            seed: sdk::random(),
        }
    }

    async fn open(&self, draft: Draft) -> Result<(Rc<End>, api::Wire)> {
        let end = self.table.create(draft.vwire, draft.state)?;
        let wire = self.table.devices.open(&end).await?;
        Ok((end, wire))
    }
}
