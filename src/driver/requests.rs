//! A user's requests that wait for the answer of an admin or a host.

use std::collections::BTreeMap;

use node::{CommandError, Granted};
use platform::clock;
use tokio::sync::oneshot;
use wire::user::UserRequest;

use super::Driver;
use crate::error::{CallError, Pending, ReplySender};

/// The unanswered requests, by their ticket. The Node limits their number.
#[derive(Default)]
pub(super) struct Requests(BTreeMap<u64, ReplySender<Granted>>);

impl Requests {
    /// Sends the result of a request to its caller.
    pub(super) fn handle_answer(&mut self, ticket: u64, result: Result<Granted, CommandError>) {
        if let Some(reply) = self.0.remove(&ticket) {
            let _gone = reply.send(result.map_err(CallError::from));
        }
    }
}

impl Driver {
    /// Sends a request about a device of this machine's user; see [`node::UserCommands::ask`].
    ///
    /// # Errors
    /// If this machine may ask nothing now. The result is an error after a refusal or a timeout.
    pub fn ask(&mut self, request: UserRequest) -> Result<Pending<Granted>, CallError> {
        let ticket = self.node.users_mut().ask(request, clock::now())?;
        let (reply, pending) = oneshot::channel();
        self.requests.0.insert(ticket, reply);
        Ok(pending)
    }
}
