//! The agent's state on disk: one JSON file with its seed, its shares and their visits.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result};
use ed25519_dalek::SigningKey;
use serde::{Deserialize, Serialize};

use crate::directory::Listing;
use crate::link::{Protocol, share_id};
use crate::message::RendezvousId;
use crate::web::WebLink;

/// The content of the file.
#[derive(Serialize, Deserialize)]
pub(crate) struct Stored {
    /// The seed from which the keys of public shares are derived.
    pub(crate) seed: [u8; 32],
    pub(crate) shares: Vec<(Share, History)>,
    /// The ID of the node that the shares belong to. Older versions did not store it.
    #[serde(default)]
    pub(crate) node: Option<String>,
}

/// The part of a share that never changes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) name: String,
    /// A port on loopback. `None`: the service that this node publishes as `name`.
    pub(crate) port: Option<u16>,
    pub(crate) protocol: Protocol,
    /// The private key.
    pub(crate) seed: [u8; 32],
    pub(crate) secret: [u8; 16],
    pub(crate) rendezvous: RendezvousKey,
    /// The entry of a public share.
    pub(crate) listing: Option<Listing>,
    pub(crate) expires_unix: Option<u64>,
    pub(crate) uses_max: Option<u32>,
    pub(crate) web: Option<WebLink>,
    /// Whether the node had the DHT disabled when the share was created.
    #[serde(default)]
    pub(crate) no_dht: bool,
}

/// The private key behind a [`RendezvousId`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct RendezvousKey(pub(crate) [u8; 32]);

/// The part of a share that changes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct History {
    /// The time of the stop or the expiry. It is stored, so that setting the clock back cannot revive a
    /// share.
    pub(crate) ended_unix: Option<u64>,
    /// The admitted visitors, if their number is limited.
    pub(crate) users: BTreeSet<[u8; 16]>,
    /// The log of visits, oldest first.
    pub(crate) visits: Vec<VisitEntry>,
}

/// The connections of one visitor from one address.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct VisitEntry {
    /// A pseudonym, which differs from share to share.
    pub(crate) visitor: String,
    pub(crate) address: IpAddr,
    pub(crate) way: PathKind,
    pub(crate) first_unix: u64,
    pub(crate) last_unix: u64,
    /// The number of open connections.
    pub(crate) connections: usize,
}

/// How a visitor is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum PathKind {
    Direct,
    Relayed,
    Browser,
}

impl Stored {
    /// Reads the file, or starts with a new seed if there is none.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let name = path.display();
        match fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Ok(Self { seed: sdk::random(), shares: vec![], node: None })
            }
            bytes => serde_json::from_slice(&bytes.with_context(|| format!("cannot read {name}"))?)
                .with_context(|| format!("{name} is damaged: restore it, or delete it to give up all links")),
        }
    }
}

impl Share {
    pub(crate) fn id(&self) -> String {
        share_id(&self.secret)
    }

    pub(crate) fn key(&self) -> SigningKey {
        SigningKey::from_bytes(&self.seed)
    }
}

impl RendezvousKey {
    pub(crate) fn public(&self) -> [u8; 32] {
        SigningKey::from_bytes(&self.0).verifying_key().to_bytes()
    }

    pub(crate) fn id(&self) -> RendezvousId {
        self.public().as_chunks().0[0]
    }
}

impl PathKind {
    pub(crate) fn of(path: std::net::SocketAddr) -> Self {
        if crate::socket::is_alias(path) { Self::Relayed } else { Self::Direct }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Relayed => "relayed",
            Self::Browser => "browser",
        }
    }
}
