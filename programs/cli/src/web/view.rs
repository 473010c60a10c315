//! The requests that every page repeats. They change nothing, and return JSON: the API's reply,
//! or a part of the list of machines.

use std::net::Ipv6Addr;
use std::time::{Duration, Instant};

use api::Client;
use hyper::body::Bytes;
use platform::clock;
use serde::Serialize;
use tonic::{Response, Status};

use super::machines::{Listing, Search};
use crate::client::Reconnecting;

/// How long a reply is cached, so that further open pages do not cause more requests to the daemon.
const CACHE_TTL: Duration = Duration::from_millis(500);
/// The list of machines is kept this many times as long as the daemon took for it, so that open
/// pages cannot occupy the daemon of a large network.
const LISTING_TTL_FACTOR: u32 = 4;

/// A part of the network's state. Machines are named by their IPv6 mesh addresses, which never
/// change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum View {
    Reply(Call),
    /// The summary of all machines.
    Machines,
    MachineList(Box<Search>),
    Machine(String),
}

/// A view that is a reply of the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Status,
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
    cache: Vec<(Call, Instant, Bytes)>,
    /// The machines, and when they expire.
    listing: Option<(Listing, Instant)>,
}

impl Views {
    pub(super) fn new(daemon: Reconnecting) -> Self {
        Self {
            daemon,
            cache: vec![],
            listing: None,
        }
    }

    /// Returns a view as JSON. The error is a message for the user.
    pub(super) async fn read(&mut self, view: View) -> Result<Bytes, String> {
        let json = match view {
            View::Reply(call) => return self.reply(call).await,
            View::Machines => self.listing().await?.summary(),
            View::MachineList(search) => self.listing().await?.page(&search),
            View::Machine(text) => self.listing().await?.machine(&text),
        };
        Ok(json.to_string().into())
    }

    async fn listing(&mut self) -> Result<&Listing, String> {
        let begun = clock::now();
        let current = match self.listing.take().filter(|(_, end)| begun < *end) {
            Some(current) => current,
            None => {
                let listing = self
                    .daemon
                    .call(async |client| Listing::fetch(&client).await)
                    .await?;
                let now = clock::now();
                (
                    listing,
                    now + CACHE_TTL.max((now - begun) * LISTING_TTL_FACTOR),
                )
            }
        };
        Ok(&self.listing.insert(current).0)
    }

    async fn reply(&mut self, view: Call) -> Result<Bytes, String> {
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
    pub(super) fn parse(path: &str, query: &str) -> Option<Self> {
        let segments: Vec<&str> = path.strip_prefix("/view/")?.split('/').collect();
        Some(match segments[..] {
            ["machines"] => Self::Machines,
            ["machines", machine] if !machine.is_empty() => Self::Machine(machine.to_owned()),
            ["machine-list"] => Self::MachineList(Box::new(Search::parse(query))),
            _ => Self::Reply(Call::parse(&segments)?),
        })
    }
}

impl Call {
    fn parse(segments: &[&str]) -> Option<Self> {
        Some(match *segments {
            ["status"] => Self::Status,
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
