//! The support of admins for claims to names, ranked as for the names of services.
//!
//! The hub of an admin attests each owner that it has accepted, with the permanent record
//! `hub/owner/NAME`, whose value is the owner's node ID. It counts only together with that node's
//! claim. So a hub that is new, or has first received a false claim, still finds the owner.

use std::collections::BTreeMap;

use anyhow::Result;
use hub_engine::NodeId;
use sdk::{Node, Records};
use tokio::sync::watch;

use super::Claim;
use crate::limits::ATTESTATIONS_MAX;

const PREFIX: &str = "hub/owner/";

/// What speaks for a claim, the weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Support {
    None,
    /// The hub of an admin has seen it first.
    Attested,
    /// An admin has delegated the service with this name to the machine.
    Delegated,
}

pub(super) struct Attestations {
    node: Node,
    records: watch::Receiver<Records>,
}

impl Attestations {
    pub(super) async fn new(node: Node) -> Result<Self> {
        let records = node.records(PREFIX).await?;
        Ok(Self { node, records })
    }

    pub(super) fn changes(&self) -> watch::Receiver<Records> {
        self.records.clone()
    }

    /// Removes each claim that has a rival with better support. `claims` are sorted by name.
    pub(super) async fn best_supported(&self, claims: Vec<Claim>) -> Vec<Claim> {
        let mut is_best = vec![];
        for rivals in claims.chunk_by(|first, second| first.name == second.name) {
            let mut support = vec![Support::None; rivals.len()];
            if rivals.len() > 1 {
                for (support, claim) in support.iter_mut().zip(rivals) {
                    *support = self.support(claim).await;
                }
            }
            let best = support.iter().max();
            is_best.extend(support.iter().map(|support| Some(support) == best));
        }
        let claims = claims.into_iter().zip(is_best);
        claims
            .filter_map(|(claim, is_best)| is_best.then_some(claim))
            .collect()
    }

    /// Makes our attestations equal to `owners`, if this machine is an admin.
    pub(super) async fn publish(&self, owners: &BTreeMap<String, NodeId>) -> Result<()> {
        if !self.is_admin(&self.node.id).await {
            return Ok(());
        }
        let client = self.node.client()?;
        let mut own: BTreeMap<String, Vec<u8>> = (self.records.borrow().values())
            .filter(|record| record.owner_id == self.node.id)
            .map(|record| (record.name.clone(), record.value.clone()))
            .collect();
        let mut count = own.len();
        for (name, owner) in owners {
            let name = format!("{PREFIX}{name}");
            match own.remove(&name) {
                Some(value) if value == owner.as_bytes() => continue,
                Some(_) => {}
                None if count >= ATTESTATIONS_MAX => continue,
                None => count += 1,
            }
            let request = api::PutRecordRequest {
                name,
                value: owner.clone().into(),
                ttl_s: None,
            };
            client.records().put(request).await?;
        }
        for name in own.into_keys() {
            let request = api::DeleteRecordRequest { name };
            client.records().delete(request).await?;
        }
        Ok(())
    }

    async fn support(&self, claim: &Claim) -> Support {
        let member = self.node.member(&claim.node_id).await;
        if member.is_ok_and(|member| member.services.contains(&claim.name)) {
            return Support::Delegated;
        }
        let name = format!("{PREFIX}{}", claim.name);
        let witnesses: Vec<NodeId> = (self.records.borrow().values())
            .filter(|record| record.name == name && record.value == claim.node_id.as_bytes())
            .map(|record| record.owner_id.clone())
            .collect();
        for witness in witnesses {
            if self.is_admin(&witness).await {
                return Support::Attested;
            }
        }
        Support::None
    }

    async fn is_admin(&self, node: &str) -> bool {
        let member = self.node.member(node).await;
        member.is_ok_and(|member| member.roles.iter().any(|role| role == "admin"))
    }
}
