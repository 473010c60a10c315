//! The client's end of one wire: request, refresh, heal and close.

use anyhow::{Context, Result, bail};
use nsm_protocol::Dialled;
use nsm_protocol::connection::{Connection, ConnectionEventType, State};
use nsm_protocol::networkservice::NetworkServiceRequest;
use nsm_protocol::networkservice::network_service_client::NetworkServiceClient;
use sdk::Options;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::limits::{ADDRESS_WAIT, REFRESH, RETRY};
use crate::manager::{self, Map};
use crate::namespace::Namespace;

pub(crate) struct Client {
    options: Options,
    pub(crate) namespace: Namespace,
    parameters: Map,
    wanted: Connection,
    /// The manager's last reply.
    pub(crate) granted: watch::Sender<Connection>,
}

/// Why a wire has ended.
#[derive(PartialEq)]
pub(crate) enum End {
    Lost,
    ClosedByOperator,
}

impl Client {
    pub(crate) fn new(
        options: &Options,
        namespace: &Namespace,
        wanted: Connection,
        parameters: Map,
    ) -> Self {
        let granted = watch::Sender::new(wanted.clone());
        Self {
            options: options.clone(),
            namespace: namespace.clone(),
            parameters,
            wanted,
            granted,
        }
    }

    /// Opens the wire. If it asks for its previous addresses, it accepts others only after the
    /// endpoint's lease.
    pub(crate) async fn open(&self) -> Result<()> {
        let previous = manager::ip_context(&self.wanted).src_ip_addrs;
        // The addresses of a guest come from this node, which has no lease to wait for.
        let is_guest = self.wanted.network_service.split('@').next() == Some("mesh");
        self.request(State::Up).await?;
        if previous.is_empty()
            || is_guest
            || manager::ip_context(&self.granted.borrow()).src_ip_addrs == previous
        {
            return Ok(());
        }
        tracing::info!(
            "the previous addresses are not free, retrying in {} s",
            ADDRESS_WAIT.as_secs()
        );
        self.close().await;
        self.granted.send_replace(self.wanted.clone());
        sleep(ADDRESS_WAIT).await;
        self.request(State::Up).await
    }

    /// Opens or refreshes the wire. The request names no endpoint, so the manager chooses again if
    /// the wire is gone.
    pub(crate) async fn request(&self, state: State) -> Result<()> {
        let (manager, mut connection) = self.prepare().await?;
        connection.set_state(state);
        let previous = manager::ip_context(&self.granted.borrow()).src_ip_addrs;
        connection
            .context
            .get_or_insert_default()
            .ip_context
            .get_or_insert_default()
            .src_ip_addrs = previous;
        let mechanism_preferences = vec![manager::mechanism(
            &manager.peer,
            &self.namespace,
            self.parameters.clone(),
        )?];
        let request = NetworkServiceRequest {
            connection: Some(connection),
            mechanism_preferences,
        };
        self.granted.send_replace(
            manager::call(NetworkServiceClient::new(manager.channel).request(request)).await?,
        );
        Ok(())
    }

    /// Keeps the wire, and replaces it when it is lost, until an operator closes it.
    pub(crate) async fn heal(&self) {
        while self.keep().await == End::Lost {
            let mut logged = String::new();
            while let Err(error) = self.request(State::ReselectRequested).await {
                if std::mem::replace(&mut logged, crate::error_text(&error)) != logged {
                    tracing::warn!("the wire is down, retrying: {logged}");
                }
                sleep(RETRY).await;
            }
            tracing::info!("the wire is up again");
            // An endpoint that drops each wire at once must not cause a busy loop.
            sleep(RETRY).await;
        }
        tracing::info!("an operator has closed the wire");
    }

    /// Refreshes the wire until the manager reports its end. Packets flow even while no manager
    /// runs.
    pub(crate) async fn keep(&self) -> End {
        let mut due = Instant::now() + REFRESH;
        loop {
            match self.follow(due).await {
                Ok(end) => return end,
                Err(error) => {
                    tracing::debug!("cannot refresh the wire: {}", crate::error_text(&error))
                }
            }
            sleep(RETRY).await;
            due = Instant::now();
        }
    }

    async fn follow(&self, mut due: Instant) -> Result<End> {
        let manager = manager::dial(&self.options).await?;
        let mut events = manager::monitor(&manager, &self.wanted.id).await?;
        let mut event = events.message().await?.context("the manager has stopped")?;
        loop {
            let is_own = |one: &&Connection| manager::extra(one, "hopmesh/role") != "endpoint";
            match (event.r#type(), event.connections.values().find(is_own)) {
                (_, Some(own)) if manager::extra(own, "hopmesh/closed") == "operator" => {
                    return Ok(End::ClosedByOperator);
                }
                (ConnectionEventType::Delete, Some(_))
                | (ConnectionEventType::InitialStateTransfer, None) => return Ok(End::Lost),
                (_, Some(own)) if matches!(own.state(), State::Down | State::ReselectRequested) => {
                    return Ok(End::Lost);
                }
                (_, Some(own)) if own.state() == State::RefreshRequested => due = Instant::now(),
                _ => {}
            }
            event = loop {
                match timeout_at(due, events.message()).await {
                    Ok(Ok(Some(event))) => break event,
                    Ok(_) => bail!("the manager has stopped"),
                    Err(_due) => self.request(State::Up).await?,
                }
                due = Instant::now() + REFRESH;
            };
        }
    }

    /// Waits as long as for any call: a wire that is not closed stays for its whole lease.
    pub(crate) async fn close(&self) {
        let close = async {
            let (manager, connection) = self.prepare().await?;
            manager::close(&manager, connection).await
        };
        let _expires_otherwise = close.await;
    }

    async fn prepare(&self) -> Result<(Dialled, Connection)> {
        let manager = manager::dial(&self.options).await?;
        let mut connection = Connection {
            path: self.granted.borrow().path.clone(),
            ..self.wanted.clone()
        };
        nsm_protocol::path::prepare("hopmesh-wire", &manager.peer, &mut connection);
        Ok((manager, connection))
    }
}
