//! Grants of resources, for the programs that enforce them.

use std::sync::Arc;

use futures_util::stream::try_unfold;
use policy::{Grant, Inventory, Resource, Table, files};
use tokio::sync::watch;
use tonic::Status;
use wire::NodeId;

use super::{compute, current_files, reply, with_rego};
use crate::control_thread::ControlThread;
use crate::grpc::Replies;
use crate::grpc::convert::{invalid, shutting_down, texts};

impl ControlThread {
    pub(super) async fn grants_of(&self, text: &str) -> Result<api::GrantsReply, Status> {
        let read = self.run(|driver| {
            Ok((
                driver.access().policy_table(),
                driver.access().policy().clone(),
                driver.membership().claims().node,
            ))
        });
        let (table, policy, own) = read.await?;

        let text = if text.is_empty() {
            own.to_string()
        } else {
            text.to_ascii_lowercase()
        };
        let at = position(&table, &text).ok_or_else(|| {
            Status::not_found(format!(
                "{text:?} is not a node or guest of this network: `hopmesh peers` and \
                 `hopmesh guest list` list them"
            ))
        })?;
        let machine = &table.inventory().machines[at];

        let files = policy.files.unwrap_or_default();
        let grants = if files::may_grant(&files)
            && !policy.document.allows_all()
            && !table.has_rego_grants(at)
        {
            // The node is still evaluating Rego. A partial answer would make the caller disconnect
            // its clients.
            let alone = Inventory {
                machines: vec![machine.clone()],
                ..Inventory::default()
            };
            let table = compute(|| Table::compile(policy.document, alone, &[])).await?;
            with_rego(table, &files, [].into()).await.grants(0)
        } else {
            table.grants(at)
        };

        let mut addresses = machine.addresses.clone();
        addresses.sort_by_key(std::net::IpAddr::is_ipv6);
        let grant = |Grant {
                         action,
                         pattern,
                         uid,
                     }| api::Grant {
            action: action.to_owned(),
            pattern,
            uid,
        };
        Ok(api::GrantsReply {
            grants: grants.into_iter().map(grant).collect(),
            addresses: texts(&addresses),
        })
    }

    /// Answers `Allowed` for an account.
    pub(super) async fn may_log_in(
        &self,
        request: api::AllowedRequest,
    ) -> Result<api::AllowedReply, Status> {
        let account = request.port.parse().map_err(invalid)?;
        let from = self.party_name(request.source).await?;
        let to = self.party_name(request.destination).await?;
        let policy = self.policy().await?;
        current_files(&policy)?;

        let inventory = self.inventory([].into()).await?;
        let table = self
            .table_for([&from, &to], policy.document, inventory)
            .await?;
        let explanation = compute(move || table.explain_login(&from, &to, &account));
        Ok(reply(explanation.await?.map_err(Status::not_found)?, true))
    }

    /// Answers `Allowed` for a resource.
    pub(super) async fn may_use(
        &self,
        request: api::AllowedRequest,
    ) -> Result<api::AllowedReply, Status> {
        if !request.port.is_empty() {
            return Err(Status::invalid_argument(
                "a resource has no ports: leave the port empty",
            ));
        }
        let resource: Resource = request.destination.parse().map_err(invalid)?;
        let (source, uid) = policy::split_user(&request.source).map_err(invalid)?;
        let from = self.party_name(source.to_owned()).await?;
        let policy = self.policy().await?;
        let inventory = self.inventory([].into()).await?;
        let files = current_files(&policy)?;
        let document = policy.document.clone();
        let table = self.table_for([&from, &from], document, inventory).await?;
        let table = with_rego(table, files, [].into()).await;
        let explanation = compute(move || table.explain_resource(&from, uid, &resource)).await?;
        Ok(reply(
            explanation.map_err(Status::not_found)?,
            files.contains_key(files::RULES),
        ))
    }
}

/// IDs come first, because a member can choose another node's ID as its name. Programs ask by ID or
/// address, which need no search.
fn position(table: &Table, text: &str) -> Option<usize> {
    let by_id = NodeId::parse(text).and_then(|id| table.position_of(id));
    let by_address = || {
        let party = table.party_at(text.parse().ok()?, None)?;
        (party < table.inventory().machines.len()).then_some(party)
    };
    by_id
        .or_else(by_address)
        .or_else(|| table.inventory().find(text))
}

/// One message at once, and one after each change. The stream ends with an error when the daemon
/// stops.
pub(super) fn changes(
    mut tables: watch::Receiver<Option<Arc<Table>>>,
) -> Replies<api::WatchPolicyReply> {
    tables.mark_changed();
    Box::pin(try_unfold(tables, |mut tables| async {
        tables.changed().await.map_err(|_| shutting_down())?;
        Ok(Some((api::WatchPolicyReply {}, tables)))
    }))
}
