//! A client's request for a vwire.

use nsm_protocol::connection::{Connection, State};

use crate::device::Namespace;
use crate::message::EndState;
use crate::owner::Owner;

/// A checked request, whose path ends with our segment.
pub(crate) struct Request {
    pub(crate) owner: Owner,
    pub(crate) connection: Connection,
    pub(crate) namespace: Namespace,
}

impl Request {
    /// The state of the end with this ID, before the endpoint's answer.
    pub(crate) fn initial_state(&self, id: &str) -> EndState {
        let mut connection = Connection { id: id.into(), state: State::Up.into(), ..self.connection.clone() };
        if let Some(own) = connection.path.as_mut().and_then(|path| path.path_segments.last_mut()) {
            own.id = id.into();
        }
        EndState { connection, owner: self.owner, ..EndState::default() }
    }

    /// The service without `@NETWORK`.
    pub(crate) fn service(&self) -> &str {
        self.connection.network_service.split('@').next().unwrap_or_default()
    }

    pub(crate) fn excluded_prefixes(&self) -> Vec<String> {
        let ip = self.connection.context.as_ref().and_then(|context| context.ip_context.as_ref());
        ip.map(|ip| ip.excluded_prefixes.clone()).unwrap_or_default()
    }
}
