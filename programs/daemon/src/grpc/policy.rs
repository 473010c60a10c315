//! The access policy: its documents, their history, tags, and questions. `change` tests a new
//! document.
//!
//! Calls take a copy of the policy from the control thread, and compute on another thread: a policy
//! can be long.

mod change;
mod grants;

use std::collections::BTreeSet;
use std::sync::Arc;

use hopmesh::engine::Driver;
use node::limits::REGO_PAIRS_MAX;
use node::{CommandError, MachinePolicy, PolicyView, RegoRequest, add_service};
use platform::clock;
use policy::files::{self, RULES};
use policy::{Document, Explanation, History, Inventory, Ports, Prospects, Resource, Table};
use tonic::{Request, Response, Status};
use wire::policy::{PolicyFiles, PolicyVersion};
use wire::{ChunkId, Name};

use super::convert::{invalid, parse_name_set, parse_node, status, texts, without_domain};
use super::{Replies, Reply};
use crate::control_thread::ControlThread;
use crate::rego;

/// Number of versions in the log unless the caller asks for more.
const LOG_LENGTH: usize = 20;
/// Maximum number of differences that the log lists for one version.
const LOG_CHANGES_MAX: usize = 50;

#[tonic::async_trait]
impl api::policy_server::Policy for ControlThread {
    async fn get(&self, call: Request<api::GetPolicyRequest>) -> Reply<api::GetPolicyReply> {
        let policy = self.policy().await?;
        let api::GetPolicyRequest {
            version: id,
            before,
        } = call.into_inner();
        let files = if id.is_empty() {
            let signed = policy.signed.as_deref().cloned();
            signed.ok_or_else(|| status(CommandError::PolicyMissing))?
        } else {
            let history = policy.history.with(&policy.void);
            let version = find_version(&history, &id)?;
            if before {
                history.merged(&version.header.parents)
            } else {
                history.files(version)
            }
        };
        let documents = files::with(&files::rego(&files), RULES, files::rules(&files));
        Ok(Response::new(api::GetPolicyReply {
            documents,
            is_set: files.contains_key(RULES),
            digest: files::digest(&files),
        }))
    }

    async fn test(&self, call: Request<api::PolicyChange>) -> Reply<api::PolicyEffect> {
        self.test_change(call.into_inner()).await.map(Response::new)
    }

    async fn set(&self, call: Request<api::PolicyChange>) -> Reply<api::PolicyEffect> {
        self.sign_change(call.into_inner()).await.map(Response::new)
    }

    async fn log(&self, call: Request<api::PolicyLogRequest>) -> Reply<api::PolicyLogReply> {
        let count = Some(call.into_inner().count as usize)
            .filter(|count| *count > 0)
            .unwrap_or(LOG_LENGTH);
        let snapshot = self.run(move |driver| {
            let history = driver.access().policy().history.clone();
            let latest = history.versions().into_iter().take(count);
            let authors: Vec<Name> = latest
                .map(|version| driver.membership().name_of(&version.author))
                .collect();
            Ok((history, authors))
        });
        let (history, authors) = snapshot.await?;

        let list = move || {
            let versions = history.versions().into_iter().zip(&authors);
            versions
                .map(|(version, author)| log_entry(&history, version, author))
                .collect()
        };
        Ok(Response::new(api::PolicyLogReply {
            versions: compute(list).await?,
        }))
    }

    async fn machines(
        &self,
        _: Request<api::PolicyMachinesRequest>,
    ) -> Reply<api::PolicyMachinesReply> {
        self.survey().await?;
        let read = self.run(|driver| {
            let access = driver.access();
            let void = Vec::from_iter(access.policy().void.iter().map(|version| version.id));
            Ok((
                access.policy().history.heads(),
                void,
                access.machine_policies(),
            ))
        });
        let (latest, void, machines) = read.await?;
        Ok(Response::new(api::PolicyMachinesReply {
            versions: texts(&latest),
            machines: machines
                .iter()
                .map(|machine| machine_entry(machine, &latest, &void))
                .collect(),
        }))
    }

    async fn access(&self, _: Request<api::AccessRequest>) -> Reply<api::AccessReply> {
        self.list_access().await.map(Response::new)
    }

    async fn allowed(&self, call: Request<api::AllowedRequest>) -> Reply<api::AllowedReply> {
        // Viewers take turns, so that they occupy at most one core.
        static VIEWERS_TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = if self.is_viewer {
            Some(VIEWERS_TURN.lock().await)
        } else {
            None
        };

        // A destination such as `topic:garden/#` is a resource, which grants decide.
        if Resource::has_kind(&call.get_ref().destination) {
            return self.may_use(call.into_inner()).await.map(Response::new);
        }

        if call.get_ref().port.starts_with(policy::ssh::PREFIX) {
            return self.may_log_in(call.into_inner()).await.map(Response::new);
        }

        let api::AllowedRequest {
            source,
            destination,
            port,
        } = call.into_inner();
        let ports = parse_port(&port).map_err(invalid)?;
        let from = self.party_name(source).await?;
        let to = self.party_name(destination).await?;

        let policy = self.policy().await?;
        let files = current_files(&policy)?;
        let document = policy.document.clone();

        // The destination may be a service that the document does not name, in another shard.
        let service = to.strip_prefix("service:").unwrap_or(&to).parse().ok();
        let inventory = self
            .inventory(document.services().cloned().chain(service).collect())
            .await?;

        let table = self.table_for([&from, &to], document, inventory).await?;
        let questions = table
            .questions(&from, &to, ports.as_ref())
            .map_err(Status::not_found)?;
        // Rego is evaluated only for the pairs that the question is about.
        let pairs = questions
            .iter()
            .take(REGO_PAIRS_MAX)
            .map(|question| (question.from, question.to))
            .collect();
        let table = with_rego(table, files, pairs).await;

        let is_set = files.contains_key(RULES);
        let explanation = compute(move || table.explain(&table.decisive(&questions))).await?;
        let reply = reply(explanation, is_set);
        let filtered = self.run(move |driver| Ok(with_inbound_filter(reply, driver, &to, ports)));
        filtered.await.map(Response::new)
    }

    async fn grants(&self, call: Request<api::GrantsRequest>) -> Reply<api::GrantsReply> {
        self.grants_of(&call.into_inner().machine)
            .await
            .map(Response::new)
    }

    type WatchStream = Replies<api::WatchPolicyReply>;

    async fn watch(&self, _: Request<api::WatchPolicyRequest>) -> Reply<Self::WatchStream> {
        let tables = self
            .run(|driver| {
                driver.access_mut().keep_policy_table();
                Ok(driver.subscribe_grants())
            })
            .await?;
        Ok(Response::new(grants::changes(tables)))
    }

    async fn tag(&self, call: Request<api::TagRequest>) -> Reply<api::TagReply> {
        let api::TagRequest { machine, tags } = call.into_inner();
        let machine = parse_node(machine)?;
        let tags = parse_name_set(&tags)?;

        let names = tags.clone();
        let name = self
            .change(move |driver, now| driver.access_mut().tag(&machine, names, now))
            .await?;
        Ok(Response::new(tag_reply(name, &tags)))
    }

    async fn change_tags(&self, call: Request<api::ChangeTagsRequest>) -> Reply<api::TagReply> {
        let request = call.into_inner();
        let machines = [request.further_machines, vec![request.machine]].concat();
        let machines = machines.into_iter().map(parse_node);
        let machines = machines.collect::<Result<Vec<_>, _>>()?;
        let add = parse_name_set(&request.add)?;
        let remove = parse_name_set(&request.remove)?;
        if let Some(tag) = add.iter().find(|tag| remove.contains(tag)) {
            return Err(invalid(format!("{tag} cannot be both added and removed")));
        }

        for tag in remove.clone() {
            let description = format!("tag {tag}");
            let exists = move |driver: &Driver| {
                let machines = driver.access().inventory().machines;
                machines.iter().any(|machine| machine.tags.contains(&tag))
            };
            self.must_have_existed(description, exists).await?;
        }

        // The reply is about `machine`, which comes last.
        let changed = self.change(move |driver, now| {
            machines.iter().try_fold(<_>::default(), |_, machine| {
                driver.access_mut().change_tags(machine, &add, &remove, now)
            })
        });
        let (name, tags) = changed.await?;
        Ok(Response::new(tag_reply(name, &tags)))
    }
}

impl ControlThread {
    async fn policy(&self) -> Result<PolicyView, Status> {
        self.run(|driver| Ok(driver.access().policy().clone()))
            .await
    }

    async fn prospects(&self) -> Result<Prospects, Status> {
        self.run(|driver| Ok(driver.access().prospects(clock::now())))
            .await
    }

    /// The table for a question with these ends, which may name machines that do not exist yet.
    async fn table_for(
        &self,
        ends: [&str; 2],
        document: Arc<Document>,
        inventory: Inventory,
    ) -> Result<Table, Status> {
        let prospects = self.prospects().await?;
        let [from, to] = ends.map(str::to_owned);
        compute(move || {
            Table::compile(document, inventory, &[]).for_question([&from, &to], &prospects)
        })
        .await
    }

    /// The inventory with all known services and the given ones. Services of other shards are
    /// looked up.
    async fn inventory(&self, services: BTreeSet<Name>) -> Result<Inventory, Status> {
        let (mut inventory, zone) = self
            .run(|driver| Ok((driver.access().inventory(), driver.naming().zone())))
            .await?;
        // `service:*` needs all of them.
        for name in zone.services.keys().filter(|name| zone.knows(name)) {
            add_service(&mut inventory, &zone, name);
        }
        for name in services {
            let found = if zone.knows(&name) {
                None
            } else {
                self.find(name.clone()).await.ok()
            };
            add_service(&mut inventory, found.as_ref().unwrap_or(&zone), &name);
        }
        Ok(inventory)
    }

    /// The policy's name for the node or guest that a text selects. An empty text selects this
    /// node. Other texts are returned in lower case, without the network's domain.
    async fn party_name(&self, text: String) -> Result<String, Status> {
        self.run(move |driver| match driver.membership().select(&text) {
            _ if text.is_empty() => Ok(driver.membership().name().to_string()),
            Ok(selected) => Ok(selected.name.to_string()),
            Err(CommandError::IsGuest(guest, host)) => Ok(format!("{guest}@{host}")),
            Err(blocked @ CommandError::Suspended(_)) => Err(status(blocked)),
            Err(_) => Ok(without_domain(&text, driver)),
        })
        .await
    }
}

async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Status::internal(error.to_string()))
}

fn current_files(policy: &PolicyView) -> Result<&PolicyFiles, Status> {
    policy
        .files
        .as_deref()
        .ok_or_else(|| status(CommandError::PolicyMissing))
}

fn find_version<'a>(history: &'a History, id: &str) -> Result<&'a PolicyVersion, Status> {
    let mut found = history
        .versions()
        .into_iter()
        .filter(|version| version.id.to_string().starts_with(id));
    let only = found.next().filter(|_| found.next().is_none());
    only.ok_or_else(|| {
        Status::not_found(format!(
            "{id:?} does not identify a version: `hopmesh policy log` lists them"
        ))
    })
}

fn log_entry(history: &History, version: &PolicyVersion, author: &Name) -> api::PolicyVersion {
    let before = history.merged(&version.header.parents);
    let after = history.files(version);

    let mut changes = files::differences(&before, &after);
    let omitted = changes.len().saturating_sub(LOG_CHANGES_MAX);
    changes.truncate(LOG_CHANGES_MAX);
    changes.extend((omitted > 0).then(|| format!("  and {omitted} more changes")));
    api::PolicyVersion {
        id: version.id.to_string(),
        parents: texts(&version.header.parents),
        follows_gap: history.follows_gap(version),
        author: author.to_string(),
        author_id: version.author.to_string(),
        signed_unix: version.header.signed_s,
        changes,
        changes_rules: files::rules_differ(&before, &after),
    }
}

fn tag_reply(machine: String, tags: &[Name]) -> api::TagReply {
    api::TagReply {
        machine,
        tags: texts(tags),
        ..<_>::default()
    }
}

fn machine_entry(
    machine: &MachinePolicy,
    latest: &[ChunkId],
    void: &[ChunkId],
) -> api::MachinePolicy {
    // A machine reports the versions that it holds after those that count.
    let has_hold = |versions: &[ChunkId]| {
        let others = versions.strip_prefix(latest);
        others.is_some_and(|others| others.iter().all(|it| void.contains(it)))
    };
    let state = match &machine.report {
        Some(report) if report.is_closed => api::PolicyState::Closed,
        Some(report) if report.versions == latest => api::PolicyState::Current,
        Some(report) if has_hold(&report.versions) => api::PolicyState::Held,
        Some(_) => api::PolicyState::Different,
        None => api::PolicyState::Unspecified,
    };
    let versions = machine
        .report
        .iter()
        .flat_map(|report| &report.versions)
        .map(ToString::to_string);
    api::MachinePolicy {
        name: machine.name.to_string(),
        state: state.into(),
        versions: versions.collect(),
    }
}

/// A number alone is a TCP port.
fn parse_port(text: &str) -> Result<Option<Ports>, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "" => Ok(None),
        port if port.starts_with(|first: char| first.is_ascii_digit()) => {
            format!("tcp/{port}").parse().map(Some)
        }
        ports => ports.parse().map(Some),
    }
}

/// Adds the answers of the Rego documents for these pairs of parties, and for the grants of all
/// machines.
async fn with_rego(table: Table, files: &PolicyFiles, pairs: BTreeSet<(usize, usize)>) -> Table {
    let documents = Arc::new(files::rego(files));
    if documents.is_empty() {
        return table;
    }
    let machine = |party: usize| table.inventory().machines.get(party).cloned();
    let grantees = if files::may_grant(files) {
        REGO_PAIRS_MAX
    } else {
        0
    };
    let pairs = pairs
        .into_iter()
        .filter(|(from, to)| from != to)
        .chain((0..grantees).map(|party| (party, party)))
        .filter_map(|(from, to)| machine(from).zip(machine(to)));
    let request = RegoRequest {
        documents,
        pairs: pairs.collect(),
    };
    table.with_rego(&rego::evaluate(&request).await)
}

/// Denies what the policy allows if the destination is this machine, and its inbound filter is
/// closed for it.
fn with_inbound_filter(
    reply: api::AllowedReply,
    driver: &Driver,
    to: &str,
    ports: Option<Ports>,
) -> api::AllowedReply {
    let open = driver.access().exposed_ports();
    let is_open = ports.map_or(!open.is_empty(), |ports| open.union(&ports) == open);
    if !reply.is_allowed || is_open || to != driver.membership().name().as_str() {
        return reply;
    }
    let reason = "the policy allows it, but this machine's inbound filter does not: publish the \
        port, or add it to `inbound.allow`";
    api::AllowedReply {
        reason: reason.to_owned(),
        ..api::AllowedReply::default()
    }
}

fn reply(explanation: Explanation, is_set: bool) -> api::AllowedReply {
    if !is_set && explanation.is_allowed {
        let reason = "this network has no access policy, so it is allowed".to_owned();
        return api::AllowedReply {
            is_allowed: true,
            reason,
            ..api::AllowedReply::default()
        };
    }
    api::AllowedReply {
        is_allowed: explanation.is_allowed,
        reason: explanation.reason,
        document: explanation.document.unwrap_or_default(),
        line: explanation.line.unwrap_or(0) as u32,
        details: explanation.details,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::Revision;
    use wire::record::PolicyReport;

    #[test]
    fn only_a_machine_that_receives_the_ledger_is_expected_to_catch_up() {
        let (previous, latest) = ([ChunkId([1; 32])], [ChunkId([2; 32])]);
        let void = ChunkId([3; 32]);
        let state = |versions: Option<&[ChunkId]>| {
            let report = versions.map(|versions| PolicyReport {
                versions: versions.to_vec(),
                is_closed: false,
                has_rego: false,
                revision: Revision::CURRENT.number(),
            });
            let machine = MachinePolicy {
                name: "pi".parse().unwrap(),
                report,
                revision: Some(Revision::CURRENT),
            };
            machine_entry(&machine, &latest, &[void]).state()
        };

        assert_eq!(state(Some(&previous)), api::PolicyState::Different);
        assert_eq!(state(Some(&[latest[0], void])), api::PolicyState::Held);
        assert_eq!(state(None), api::PolicyState::Unspecified);
        assert_eq!(state(Some(&latest)), api::PolicyState::Current);
    }
}
