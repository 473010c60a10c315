//! Links for browsers (`--https`).
//!
//! An agent with a `certificate` runs a `site`, and announces its domain in a record. The `owner` of a share makes a
//! `choice` among these gateways, and keeps one connection to it through the mesh:
//!
//! 1. Both agents prove their identity ([`Peers`]).
//! 2. The gateway sends an [`Offer`] or the reason why it has none.
//! 3. The owner sends the 16 bytes of its secret, and the gateway confirms with one byte.
//! 4. The connection becomes a tunnel of the crate `https`.
//!
//! Because the owner connects, the access policy decides which members may put pages under a gateway's domain.

pub(crate) mod certificate;
pub(crate) mod choice;
pub(crate) mod owner;
pub(crate) mod site;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use anyhow::Result;
use sdk::{Node, Peers, Records};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use crate::PROGRAM;
use crate::agent::Agent;
use crate::limits::DOMAIN_BYTES_MAX;

/// The record that contains the domain of a gateway.
const DOMAIN_RECORD: &str = "share/https";

/// The state of both roles.
pub(crate) struct Web {
    peers: Peers,
    /// An agent announces itself to `peers` only when it first needs them.
    needs_peers: Notify,
    records: watch::Receiver<Records>,
    site: site::Site,
    /// The state of each of our tunnels after its first attempt, by URL. An error is a sentence for the user.
    tunnels: RefCell<BTreeMap<String, Result<(), String>>>,
}

/// The web address of a share. It is stored with the share.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WebLink {
    pub(crate) url: String,
    /// The name that the gateway had when it was chosen.
    pub(crate) gateway: String,
    gateway_id: String,
    secret: [u8; 16],
}

/// The domain and addresses at which browsers reach a gateway.
#[derive(Serialize, Deserialize)]
struct Offer {
    domain: String,
    is_wildcard: bool,
    port: u16,
    addresses: Vec<IpAddr>,
}

impl Web {
    pub(crate) async fn new(node: &Node) -> Result<Self> {
        Ok(Self {
            peers: Peers::new(node.clone(), PROGRAM).await?,
            needs_peers: Notify::new(),
            records: node.records(&format!("{PROGRAM}/")).await?,
            site: site::Site::new(),
            tunnels: RefCell::default(),
        })
    }

    /// Why browsers cannot use this link now, if they cannot.
    pub(crate) fn problem(&self, link: &WebLink) -> Option<String> {
        self.tunnels.borrow().get(&link.url)?.clone().err()
    }

    /// Whether the first attempt to open the tunnel is still running.
    pub(crate) fn is_pending(&self, link: &WebLink) -> bool {
        !self.tunnels.borrow().contains_key(&link.url)
    }
}

/// Runs the site if there is a certificate, and keeps the records up to date.
pub(crate) async fn run(agent: &Rc<Agent>) -> Result<()> {
    let web = &agent.web;
    let present = async {
        web.needs_peers.notified().await;
        web.peers.announce().await
    };
    tokio::select! {
        failure = site::run(agent) => failure,
        never = present => never,
    }
}

/// Parses a domain, from the user or from a record.
pub(crate) fn domain(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        label.starts_with(char::is_alphanumeric)
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_valid = text.len() <= DOMAIN_BYTES_MAX && text.contains('.') && text.split('.').all(is_label);
    is_valid.then(|| text.to_ascii_lowercase()).ok_or("expected a domain such as share.example.org")
}
