//! Finds the instances of a program on other machines, and authenticates them.
//!
//! A mesh address proves the machine, but any user of that machine can connect from it or listen on
//! it. Only the program's own user can write its records. So each instance publishes a new X25519
//! key in the record `PROGRAM/instance`, and both ends of a connection first prove that they know
//! the secret of their two keys. The mesh encrypts the connection, so a fixed proof is enough.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::{Context, Result, ensure};
use ring::hmac;
use subtle::ConstantTimeEq;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use x25519_dalek::{PublicKey, StaticSecret};

use crate::limits::{PEER_CONNECTIONS_MAX, PRESENCE_TIMEOUT, PRESENCE_TTL, RETRY};
use crate::{Node, Permit, Quota, Records};

/// One run of the program on another node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The name of the node.
    pub name: String,
    /// The node ID in base32.
    pub id: String,
    key: [u8; 32],
}

/// The other instances. It needs the permissions `whois` and `records`.
pub struct Peers {
    node: Node,
    record: String,
    secret: StaticSecret,
    records: watch::Receiver<Records>,
    accepted: Quota<IpAddr>,
}

impl Peers {
    /// Follows the instances of `hopmesh-PROGRAM`.
    ///
    /// # Errors
    /// If this user may not read records.
    pub async fn new(node: Node, program: &str) -> Result<Self> {
        let record = format!("{program}/instance");
        let records = node.records(&record).await?;
        Ok(Self {
            node,
            record,
            secret: crate::random().into(),
            records,
            accepted: Quota::new(PEER_CONNECTIONS_MAX),
        })
    }

    /// Publishes this instance, and renews its record.
    pub async fn announce(&self) -> ! {
        let value = PublicKey::from(&self.secret).to_bytes().to_vec();
        let mut records = self.records.clone();
        let own = (self.record.clone(), self.node.id.clone());
        let request = api::PutRecordRequest {
            name: self.record.clone(),
            value,
            ttl_s: Some(PRESENCE_TTL.as_secs() as u32),
        };
        loop {
            let put = async { self.node.client()?.records().put(request.clone()).await }.await;
            sleep(RETRY).await;
            if put.is_ok() {
                // A daemon that restarts forgets its leases, and may receive the lease of our
                // previous instance from its peers.
                let is_lost = |all: &Records| {
                    all.get(&own)
                        .is_none_or(|found| found.value != request.value)
                };
                let _due = timeout(PRESENCE_TTL / 2, records.wait_for(is_lost)).await;
            }
        }
    }

    /// Deletes the record of this instance, if the daemon answers.
    pub async fn withdraw(&self) {
        let request = api::DeleteRecordRequest {
            name: self.record.clone(),
        };
        let _expires = timeout(PRESENCE_TIMEOUT, async {
            self.node.client()?.records().delete(request).await
        })
        .await;
    }

    /// The other instances that are currently known.
    #[must_use]
    pub fn all(&self) -> BTreeSet<Peer> {
        self.records
            .borrow()
            .values()
            .filter_map(|record| self.peer(record))
            .collect()
    }

    /// The instance on the node with this ID.
    #[must_use]
    pub fn find(&self, node: &str) -> Option<Peer> {
        let records = self.records.borrow();
        records
            .get(&(self.record.clone(), node.to_owned()))
            .and_then(|record| self.peer(record))
    }

    /// Changes when [`Peers::all`] may have changed.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Records> {
        self.records.clone()
    }

    /// Connects to a port at the first mesh address of a peer, and authenticates both ends. The
    /// caller sets the timeout.
    ///
    /// # Errors
    /// If the peer is not a member or refuses the connection, or another program answers.
    pub async fn connect(&self, peer: &Peer, port: u16) -> Result<TcpStream> {
        let machine = self
            .node
            .grants(&peer.id)
            .await
            .map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        let address: IpAddr = machine
            .addresses
            .first()
            .context("the node has no address")?
            .parse()?;

        let mut stream = TcpStream::connect((address, port)).await?;
        stream.set_nodelay(true)?;

        let [ours, theirs] = self.proofs(peer, &self.node.id, &peer.id);
        stream.write_u128(ours).await?;
        let received = stream
            .read_u128()
            .await
            .context("it does not accept this instance")?;
        ensure!(
            is_equal(received, theirs),
            "another program listens on port {port}"
        );
        Ok(stream)
    }

    /// Authenticates both ends of an accepted connection. The caller holds the permit while the
    /// connection is open.
    pub async fn accept(&self, stream: &mut TcpStream) -> Option<(Peer, Permit)> {
        let address = stream.peer_addr().ok()?.ip();
        let permit = self.accepted.acquire(address)?;
        Some((
            timeout(PRESENCE_TIMEOUT, self.authenticate(address, stream))
                .await
                .ok()??,
            permit,
        ))
    }

    fn peer(&self, record: &api::Record) -> Option<Peer> {
        let key = *record.value.first_chunk()?;
        let is_other = record.name == self.record && record.owner_id != self.node.id;
        is_other.then(|| Peer {
            name: record.owner.clone(),
            id: record.owner_id.clone(),
            key,
        })
    }

    /// Waits for a record that matches the client's proof, because the connection can arrive first.
    async fn authenticate(&self, address: IpAddr, stream: &mut TcpStream) -> Option<Peer> {
        let received = stream.read_u128().await.ok()?;
        let mut changes = self.changes();

        let request = api::WhoIsRequest {
            address: address.to_string(),
            ..Default::default()
        };
        let client = self.node.client().ok()?;
        let reply = client.identity().who_is(request).await.ok()?;
        let id = reply.into_inner().id;

        loop {
            if let Some(peer) = self.find(&id) {
                let [theirs, ours] = self.proofs(&peer, &peer.id, &self.node.id);
                if is_equal(received, theirs) {
                    return stream.write_u128(ours).await.ok().map(|()| peer);
                }
            }
            changes.changed().await.ok()?;
        }
    }

    /// The proofs of the client and the server: the halves of an HMAC-SHA256, so that neither proof
    /// can be reflected as the other.
    fn proofs(&self, peer: &Peer, client: &str, server: &str) -> [u128; 2] {
        let key = hmac::Key::new(
            hmac::HMAC_SHA256,
            self.secret.diffie_hellman(&peer.key.into()).as_bytes(),
        );
        let tag = hmac::sign(&key, format!("{client} {server}").as_bytes());
        [0, 1].map(|half| u128::from_be_bytes(tag.as_ref().as_chunks().0[half]))
    }
}

fn is_equal(first: u128, second: u128) -> bool {
    first.to_ne_bytes().ct_eq(&second.to_ne_bytes()).into()
}
