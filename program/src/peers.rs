//! Finds the instances of a program on other machines, and authenticates them.
//!
//! A mesh address proves the machine, but any user of that machine can connect from it or listen on it. Only the
//! program's own user can write its records. So each instance publishes a new X25519 key in the record
//! `PROGRAM/instance`, and both ends of a connection prove that they know the secret of their two keys. The mesh
//! encrypts the connection, so a fixed proof is enough.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use ring::hmac;
use subtle::ConstantTimeEq;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use x25519_dalek::{PublicKey, StaticSecret};

use crate::limits::{PRESENCE_TIMEOUT, PRESENCE_TTL, RETRY};
use crate::{Node, Records};

/// One run of the program on another node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The name of the node.
    pub name: String,
    /// The node ID in base32.
    pub id: String,
    key: [u8; 32],
}

/// An end of a connection. The proofs of the two ends differ, so neither can be sent back.
#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// The end that has connected.
    Client,
    /// The end that has accepted.
    Server,
}

/// The other instances. It needs the permissions `whois` and `records`.
pub struct Peers {
    node: Node,
    record: String,
    secret: StaticSecret,
    records: watch::Receiver<Records>,
}

impl Peers {
    /// Follows the instances of `hopmesh-PROGRAM`.
    ///
    /// # Errors
    /// If this user may not read records.
    pub async fn new(node: Node, program: &str) -> Result<Self> {
        let record = format!("{program}/instance");
        let records = node.records(&record).await?;
        Ok(Self { node, record, secret: crate::random().into(), records })
    }

    /// Publishes this instance, and renews its record.
    pub async fn announce(&self) -> ! {
        let value = PublicKey::from(&self.secret).to_bytes().to_vec();
        let (mut records, own) = (self.records.clone(), (self.record.clone(), self.node.id.clone()));
        let request = api::PutRecordRequest {
            name: self.record.clone(),
            value,
            ttl_s: Some(PRESENCE_TTL.as_secs() as u32),
        };
        loop {
            let put = async { self.node.client()?.records().put(request.clone()).await }.await;
            sleep(RETRY).await;
            if put.is_ok() {
                // A daemon that restarts forgets its leases, and may get that of our previous instance from its peers.
                let is_lost = |all: &Records| all.get(&own).is_none_or(|found| found.value != request.value);
                let _due = timeout(PRESENCE_TTL / 2, records.wait_for(is_lost)).await;
            }
        }
    }

    /// Deletes the record of this instance, if the daemon answers.
    pub async fn withdraw(&self) {
        let request = api::DeleteRecordRequest { name: self.record.clone() };
        let _expires =
            timeout(PRESENCE_TIMEOUT, async { self.node.client()?.records().delete(request).await }).await;
    }

    /// The other instances now.
    #[must_use]
    pub fn all(&self) -> BTreeSet<Peer> {
        let records = self.records.borrow();
        let others =
            records.values().filter(|record| record.name == self.record && record.owner_id != self.node.id);
        let peer = |record: &api::Record| {
            Some(Peer {
                name: record.owner.clone(),
                id: record.owner_id.clone(),
                key: *record.value.first_chunk()?,
            })
        };
        others.filter_map(peer).collect()
    }

    /// Changes when [`Peers::all`] may have changed.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Records> {
        self.records.clone()
    }

    /// Connects to a port at the first mesh address of a peer. The caller sets the timeout.
    ///
    /// # Errors
    /// If the peer is not a member, or refuses the connection.
    pub async fn connect(&self, peer: &Peer, port: u16) -> Result<TcpStream> {
        let machine =
            self.node.grants(&peer.id).await.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        let address: IpAddr = machine.addresses.first().context("the node has no address")?.parse()?;
        let stream = TcpStream::connect((address, port)).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// The text that proves to `peer` that we are this instance.
    #[must_use]
    pub fn prove(&self, peer: &Peer, role: Role) -> String {
        self.proof(peer, role, &self.node.id, &peer.id)
    }

    /// Whether `peer` has made `proof` for us in this role.
    #[must_use]
    pub fn verify(&self, peer: &Peer, role: Role, proof: &[u8]) -> bool {
        self.proof(peer, role, &peer.id, &self.node.id).as_bytes().ct_eq(proof).into()
    }

    /// The peer that has connected from `address`, if its proof is valid.
    pub async fn authenticate(&self, address: IpAddr, proof: &[u8]) -> Option<Peer> {
        let request = api::WhoIsRequest { address: address.to_string() };
        let id = self.node.client().ok()?.identity().who_is(request).await.ok()?.into_inner().id;
        let mut changes = self.changes();
        let proven = async {
            loop {
                match self
                    .all()
                    .into_iter()
                    .find(|peer| peer.id == id && self.verify(peer, Role::Client, proof))
                {
                    Some(peer) => return Some(peer),
                    None => changes.changed().await.ok()?,
                }
            }
        };
        timeout(PRESENCE_TIMEOUT, proven).await.ok()?
    }

    fn proof(&self, peer: &Peer, role: Role, from: &str, to: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.secret.diffie_hellman(&peer.key.into()).as_bytes());
        HEXLOWER.encode(hmac::sign(&key, format!("{} {from} {to}", role as u8).as_bytes()).as_ref())
    }
}
