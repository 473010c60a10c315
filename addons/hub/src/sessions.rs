//! Answers `hopmesh hub session`. Operators reach all sessions, and other users only their own.

use anyhow::{Result, ensure};
use hub_broker::{Broker, SessionSummary};
use sdk::control::Caller;
use serde::{Deserialize, Serialize};

use crate::access::Subject;
use crate::runner::Runner;

/// The sessions to remove.
#[derive(Serialize, Deserialize)]
pub(crate) enum Selection {
    /// The one with this client ID.
    ClientId(String),
    /// All that have had no connection for at least this time.
    Abandoned { age_s_min: u64 },
}

/// The sessions that the caller may see, or those of one owner.
pub(crate) fn list(
    topics: &Runner<Broker>,
    caller: &Caller,
    owner: Option<String>,
) -> Result<Vec<SessionSummary>> {
    let owner = authorize(caller, owner)?;
    let mut sessions = topics.with(Broker::sessions);
    if let Some(owner) = owner {
        sessions.retain(|session| session.owner == owner);
    }
    Ok(sessions)
}

/// Removes some of the sessions that [`list`] returns, and returns those.
pub(crate) fn remove(
    topics: &Runner<Broker>,
    caller: &Caller,
    owner: Option<String>,
    selection: &Selection,
) -> Result<Vec<SessionSummary>> {
    let sessions = selection.apply(list(topics, caller, owner)?)?;
    topics.with(|broker, now| {
        for session in &sessions {
            broker.remove_session(&session.owner, &session.client_id, now);
        }
    });
    Ok(sessions)
}

/// Returns the owner that a request is limited to, if any.
fn authorize(caller: &Caller, owner: Option<String>) -> Result<Option<String>> {
    let own = Subject::User(caller.uid).owner();
    match caller.require_operator() {
        Ok(()) => Ok(owner),
        Err(_) if owner.is_none_or(|owner| owner == own) => Ok(Some(own)),
        Err(refusal) => Err(refusal),
    }
}

impl Selection {
    /// Fails if a client ID names no session, or more than one.
    fn apply(&self, mut sessions: Vec<SessionSummary>) -> Result<Vec<SessionSummary>> {
        match self {
            Self::ClientId(client_id) => {
                sessions.retain(|session| session.client_id == *client_id);
                ensure_one(&sessions, client_id)?;
            }
            Self::Abandoned { age_s_min } => {
                sessions.retain(|session| session.disconnected_s >= Some(*age_s_min));
            }
        }
        Ok(sessions)
    }
}

fn ensure_one(sessions: &[SessionSummary], client_id: &str) -> Result<()> {
    let owners: Vec<_> = sessions.iter().map(|session| &*session.owner).collect();
    ensure!(
        !owners.is_empty(),
        "there is no session {client_id:?}: `hopmesh hub session list` lists those that you may \
         remove"
    );
    ensure!(
        owners.len() == 1,
        "{} each have a session {client_id:?}: choose one with --owner",
        owners.join(" and ")
    );
    Ok(())
}
