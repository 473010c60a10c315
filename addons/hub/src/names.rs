//! The names of programs, their owners, and the tokens for this machine's names.
//!
//! A machine claims a name with the permanent record `hub/name/NAME`, whose value is the time in
//! milliseconds since 1970, in decimal. Anybody can forge that time, so it only decides which of two
//! hubs must withdraw if both register at the same moment.
//!
//! Of several claims, the one with the best support from admins wins (see [`attestation`]). Among
//! equals, a hub keeps the owner that it has seen first, and accepts none if it has seen none.

mod attestation;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use data_encoding::HEXLOWER;
use hub_engine::NodeId;
use sdk::{Node, Records};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tokio::sync::{Mutex, watch};

use self::attestation::Attestations;
use crate::limits::{CONTEST_INTERVAL, NAME_MAX, NAME_SETTLE, NAMES_MAX};
use crate::{file, journal};

const PREFIX: &str = "hub/name/";
/// The only key in the journal of an older version.
const KEY: &[u8] = b"names";

pub(crate) struct Names {
    node: Node,
    records: watch::Receiver<Records>,
    attestations: Attestations,
    stored: RefCell<Stored>,
    path: PathBuf,
    /// Held during a registration or revocation.
    writing: Mutex<()>,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    owners: BTreeMap<String, NodeId>,
    tokens: BTreeMap<String, Token>,
}

#[derive(Serialize, Deserialize)]
struct Token {
    secret: String,
    origins: Vec<String>,
}

/// One machine's claim to a name. Claims to the same name sort by precedence.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    pub(crate) name: String,
    unix_ms: u64,
    pub(crate) node_id: NodeId,
    pub(crate) node: String,
}

impl Names {
    pub(crate) async fn open(directory: &Path, node: Node) -> Result<Self> {
        let path = directory.join("names.json");
        let journal = directory.join("names");
        if let Some(json) = journal::read(&journal)?.get(KEY) {
            file::write_json(&path, json)?;
        }
        journal::remove(&journal)?;
        let stored = RefCell::new(file::read(&path)?);
        let records = node.records(PREFIX).await?;
        Ok(Self {
            attestations: Attestations::new(node.clone()).await?,
            node,
            records,
            stored,
            path,
            writing: Mutex::new(()),
        })
    }

    /// Claims a name for this machine, and returns its secret. A repeated call returns the same
    /// secret and adds origins.
    pub(crate) async fn register(&self, name: &str, origins: Vec<String>) -> Result<String> {
        ensure!(
            is_valid(name),
            "a name has up to {NAME_MAX} letters, digits, '.', '_' and '-', starts with a letter \
             or digit, and is not \"ws\""
        );
        let _writing = self.writing.lock().await;
        match self
            .claims()
            .into_iter()
            .find(|claim| claim.name == name && self.is_owner(claim))
        {
            Some(owner) if owner.node_id == self.node.id => {}
            Some(owner) => bail!(already_owned(&owner)),
            None => self.claim(name).await?,
        }
        let secret = {
            let tokens = &mut self.stored.borrow_mut().tokens;
            let new = || Token {
                secret: HEXLOWER.encode(&sdk::random::<16>()),
                origins: vec![],
            };
            let token = tokens.entry(name.to_owned()).or_insert_with(new);
            token.origins.retain(|origin| !origins.contains(origin));
            token.origins.extend(origins);
            token.secret.clone()
        };
        self.save().map(|()| secret)
    }

    /// Invalidates a token and releases its name.
    pub(crate) async fn revoke(&self, name: &str) -> Result<()> {
        let _writing = self.writing.lock().await;
        let is_ours = self
            .claims()
            .iter()
            .any(|claim| claim.name == name && claim.node_id == self.node.id);
        ensure!(
            is_ours,
            "this machine has no token for {name:?}: `hopmesh hub status` lists the names"
        );
        self.release(name).await?;
        self.stored.borrow_mut().tokens.remove(name);
        self.save()
    }

    /// The name that a secret is for, and the origins of the pages that may use it.
    pub(crate) fn authenticate(&self, secret: &str) -> Option<(String, Vec<String>)> {
        let stored = self.stored.borrow();
        let is_match = |token: &Token| token.secret.as_bytes().ct_eq(secret.as_bytes()).into();
        let (name, token) = stored.tokens.iter().find(|(_, token)| is_match(token))?;
        (stored.owners.get(name) == Some(&self.node.id))
            .then(|| (name.clone(), token.origins.clone()))
    }

    /// Calls `apply` with the owners of all names, now and after each change.
    pub(crate) async fn follow(&self, apply: impl Fn(BTreeMap<String, NodeId>)) -> Result<()> {
        let mut records = self.records.clone();
        let mut attestations = self.attestations.changes();
        let mut members = self.node.changes();
        let mut is_applied = false;
        loop {
            let claims = self.claims();
            let is_contested = claims.windows(2).any(|pair| pair[0].name == pair[1].name);
            let claims = self.attestations.best_supported(claims).await;
            let owners = choose_owners(claims, &self.stored.borrow().owners);
            let previous = std::mem::replace(&mut self.stored.borrow_mut().owners, owners.clone());
            if !std::mem::replace(&mut is_applied, true) || previous != owners {
                apply(owners.clone());
            }
            if previous != owners {
                self.save()?;
            }
            if let Err(error) = self.attestations.publish(&owners).await {
                tracing::debug!("cannot attest the names: {error:#}");
            }
            tokio::select! {
                changed = records.changed() => changed?,
                changed = attestations.changed() => changed?,
                Ok(()) = members.changed() => {}
                () = tokio::time::sleep(CONTEST_INTERVAL), if is_contested => {}
            }
        }
    }

    /// All claims, sorted by name and precedence.
    pub(crate) fn claims(&self) -> Vec<Claim> {
        let claim = |record: &api::Record| {
            let name = record
                .name
                .strip_prefix(PREFIX)
                .filter(|name| is_valid(name))?
                .to_owned();
            let unix_ms = str::from_utf8(&record.value).ok()?.parse().ok()?;
            Some(Claim {
                name,
                unix_ms,
                node_id: record.owner_id.clone(),
                node: record.owner.clone(),
            })
        };
        let mut claims: Vec<Claim> = self.records.borrow().values().filter_map(claim).collect();
        claims.sort();
        claims
    }

    pub(crate) fn is_owner(&self, claim: &Claim) -> bool {
        self.stored.borrow().owners.get(&claim.name) == Some(&claim.node_id)
    }

    async fn claim(&self, name: &str) -> Result<()> {
        let own = self
            .claims()
            .iter()
            .filter(|claim| claim.node_id == self.node.id)
            .count();
        ensure!(
            own < NAMES_MAX,
            "this machine has {NAMES_MAX} names: release one with `hopmesh hub revoke NAME`"
        );
        let value = sdk::unix_time().as_millis().to_string().into();
        let request = api::PutRecordRequest {
            name: format!("{PREFIX}{name}"),
            value,
            ttl_s: None,
        };
        self.node.client()?.records().put(request).await?;
        tokio::time::sleep(NAME_SETTLE).await;
        if let Some(first) = self.claims().into_iter().find(|claim| claim.name == name)
            && first.node_id != self.node.id
        {
            self.release(name).await?;
            bail!(already_owned(&first));
        }
        Ok(())
    }

    /// Deletes our claim, and waits until the records show that, so that the next command does not
    /// see the claim.
    async fn release(&self, name: &str) -> Result<()> {
        let key = (format!("{PREFIX}{name}"), self.node.id.clone());
        self.node
            .client()?
            .records()
            .delete(api::DeleteRecordRequest {
                name: key.0.clone(),
            })
            .await?;
        self.records
            .clone()
            .wait_for(|records| !records.contains_key(&key))
            .await?;
        Ok(())
    }

    fn save(&self) -> Result<()> {
        file::write(&self.path, &self.stored)
    }
}

fn choose_owners(
    claims: Vec<Claim>,
    previous: &BTreeMap<String, NodeId>,
) -> BTreeMap<String, NodeId> {
    let owners = claims
        .chunk_by(|first, second| first.name == second.name)
        .filter_map(|rivals| match rivals {
            [only] => Some(only),
            _ => rivals
                .iter()
                .find(|claim| previous.get(&claim.name) == Some(&claim.node_id)),
        });
    owners
        .map(|claim| (claim.name.clone(), claim.node_id.clone()))
        .collect()
}

/// Whether a program may have this name. The webmesh package uses "ws" for the hub, and "-" for all
/// programs.
fn is_valid(name: &str) -> bool {
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    is_plain && name.starts_with(char::is_alphanumeric) && name.len() <= NAME_MAX && name != "ws"
}

fn already_owned(Claim { name, node, .. }: &Claim) -> String {
    format!(
        "the name {name} belongs to the machine {node}: choose another, or run \
         `hopmesh hub revoke {name}` there"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backdated_claim_does_not_take_a_name() {
        let claim = |node: &str, unix_ms| Claim {
            name: "shop".into(),
            unix_ms,
            node_id: node.into(),
            node: node.into(),
        };
        assert!(
            choose_owners(vec![claim("liar", 1), claim("honest", 5)], &BTreeMap::new()).is_empty()
        );
        let first = choose_owners(vec![claim("honest", 5)], &BTreeMap::new());
        assert_eq!(first["shop"], "honest");
        assert_eq!(
            choose_owners(vec![claim("liar", 1), claim("honest", 5)], &first),
            first
        );
        assert_eq!(
            choose_owners(vec![claim("late", 6)], &first)["shop"],
            "late"
        );
    }
}
