//! The requests that need only the cookie. Each is one call that changes nothing, and returns the
//! API's reply as JSON.

use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use api::Client;
use hyper::body::Bytes;
use platform::clock;
use serde::Serialize;
use tonic::{Response, Status};

use crate::client::Reconnecting;

/// How long a reply is cached, so that further open pages do not cause more requests to the daemon.
const CACHE_TTL: Duration = Duration::from_millis(500);

/// A part of the network's state. Machines are named by their IPv6 mesh addresses, which never
/// change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Status,
    Machines,
    Mesh,
    Services,
    Routes,
    Exits,
    Why(Ipv6Addr),
    History(Option<Ipv6Addr>),
}

/// The connection for views, and its recent replies. Calls run one at a time, which bounds the
/// number of replies.
pub(super) struct Views {
    daemon: Reconnecting,
    cache: Vec<(View, Instant, Bytes)>,
}

impl Views {
    pub(super) fn new(daemon: Reconnecting) -> Self {
        Self {
            daemon,
            cache: vec![],
        }
    }

    /// Returns a view as JSON. The error is a message for the user.
    pub(super) async fn read(&mut self, view: View) -> Result<Bytes, String> {
        self.cache
            .retain(|(_, time, _)| clock::now() < *time + CACHE_TTL);
        if let Some((.., json)) = self.cache.iter().find(|(cached, ..)| *cached == view) {
            return Ok(json.clone());
        }
        let json = self
            .daemon
            .call(async move |client| view.call(&client).await)
            .await?;
        self.cache.push((view, clock::now(), json.clone()));
        Ok(json)
    }
}

impl View {
    /// Parses a path such as `/view/status` or `/view/why/fd12::2`.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let segments: Vec<&str> = path.strip_prefix("/view/")?.split('/').collect();
        Some(match segments[..] {
            ["status"] => Self::Status,
            ["machines"] => Self::Machines,
            ["mesh"] => Self::Mesh,
            ["services"] => Self::Services,
            ["routes"] => Self::Routes,
            ["exits"] => Self::Exits,
            ["why", machine] => Self::Why(machine.parse().ok()?),
            ["history"] => Self::History(None),
            ["history", machine] => Self::History(Some(machine.parse().ok()?)),
            _ => return None,
        })
    }

    async fn call(self, client: &Client) -> Result<Response<Bytes>, Status> {
        match self {
            Self::Status => encode(
                client
                    .diagnosis()
                    .status(api::StatusRequest::default())
                    .await,
            ),
            Self::Machines => encode(
                client
                    .machines()
                    .list(api::ListMachinesRequest::default())
                    .await,
            ),
            Self::Mesh => encode(client.diagnosis().mesh(api::MeshRequest {}).await),
            Self::Services => encode(client.services().list(api::ListServicesRequest {}).await),
            Self::Routes => encode(client.routes().list(api::ListRoutesRequest {}).await),
            Self::Exits => encode(client.exits().list(api::ListExitsRequest {}).await),
            Self::Why(node) => encode(
                client
                    .diagnosis()
                    .why(api::WhyRequest {
                        node: node.to_string(),
                    })
                    .await,
            ),
            Self::History(machine) => {
                let machine = machine.map(|address| address.to_string());
                encode(
                    client
                        .diagnosis()
                        .history(api::HistoryRequest { machine })
                        .await,
                )
            }
        }
    }
}

fn encode(result: Result<Response<impl Serialize>, Status>) -> Result<Response<Bytes>, Status> {
    Ok(result?.map(|reply| {
        serde_json::to_vec(&reply)
            .expect("the API's maps have text as keys")
            .into()
    }))
}
