//! Tests a change of the policy before it is signed, and lists the access that the current policy
//! gives.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use overlay::AppRecords;
use overlay::limits::REGO_PAIRS_MAX;
use platform::paths::CALLER_FOLDERS;
use policy::files::{self, RULES};
use policy::{AccessChange, Document, Findings, Relation, Resource, Table, compare};
use problem::Warning;
use tonic::Status;
use wire::ChunkId;
use wire::policy::PolicyFiles;

use super::{compute, current_files, with_rego};
use crate::control_thread::ControlThread;
use crate::grpc::convert::{invalid, notices, texts};
use crate::rego;

/// Maximum number of names in the list of changes, which keeps the reply far below the 4 MiB that
/// gRPC clients accept.
const LISTED_NAMES_MAX: usize = 20_000;
/// Maximum number of failures, and of warnings, that are also sent as data, for the same reason.
const DETAILS_MAX: usize = 1000;

/// A change that is ready to be signed, unless its effect lists failures.
pub(super) struct Tested {
    pub(super) files: PolicyFiles,
    /// The versions that `files` include.
    pub(super) parents: Vec<ChunkId>,
    pub(super) effect: api::PolicyEffect,
}

impl ControlThread {
    pub(super) async fn test_change(&self, change: api::PolicyChange) -> Result<Tested, Status> {
        let policy = self.policy().await?;
        let current = policy.signed.clone().unwrap_or_default();
        let files = apply(&change, &current).await?;
        let documents = [
            Arc::new(Document::parse(files::rules(&current)).unwrap_or_default()),
            Arc::new(Document::parse(files::rules(&files)).map_err(invalid)?),
        ];

        let new_files = files.clone();
        let mut warnings = self
            .run(move |driver| Ok(driver.node.access().policy_warnings(&new_files)))
            .await?;

        // Evaluate both policies for the same pairs, so that only the change causes differences.
        let [before, after] = self.compile(documents).await?;
        let is_partial = after.inventory().machines.len().pow(2) > REGO_PAIRS_MAX
            && files::rego(&files) != files::rego(&current);
        let pairs = rego_pairs(&after);
        let before = with_rego(before, &current, pairs.clone()).await;
        let after = with_rego(after, &files, pairs).await;

        if is_partial {
            warnings.push(Warning::RegoPartlyEvaluated {
                pairs: REGO_PAIRS_MAX,
            });
        }

        let add_ons = AddOns {
            records: self
                .run(|driver| Ok(driver.node.directory().app_records()))
                .await?,
            texts: files.values().cloned().collect(),
        };
        let mut effect = compute(move || effect(&before, &after, warnings, &add_ons)).await?;
        let parents = policy.history.heads();
        // The same files still need a new version if it merges several heads, or if this node lacks
        // the latest version.
        effect.is_unchanged = files == *current && parents.len() <= 1 && !policy.is_outdated;

        Ok(Tested {
            files,
            parents,
            effect,
        })
    }

    /// Compares the policy with one that allows nothing.
    pub(super) async fn list_access(&self) -> Result<api::AccessReply, Status> {
        let policy = self.policy().await?;
        let files = current_files(&policy)?;
        let [closed, table] = self
            .compile([Arc::default(), policy.document.clone()])
            .await?;
        let skips_pairs = table.inventory().machines.len().pow(2) > REGO_PAIRS_MAX
            && !files::rego(files).is_empty();
        let pairs = rego_pairs(&table);
        let table = with_rego(table, files, pairs).await;
        let (mut entries, omitted) = compute(move || abridge(compare(&closed, &table))).await?;
        entries.retain(|change| change.is_gained);
        Ok(api::AccessReply {
            entries,
            is_partial: skips_pairs || omitted > 0,
        })
    }

    /// Compiles two documents to tables with the same parties.
    async fn compile(&self, documents: [Arc<Document>; 2]) -> Result<[Table; 2], Status> {
        let services = documents
            .iter()
            .flat_map(|document| document.services())
            .cloned()
            .collect();
        let inventory = self.inventory(services).await?;
        compute(move || {
            let prefixes: Vec<_> = documents
                .iter()
                .flat_map(|document| document.prefixes())
                .collect();
            documents.map(|document| Table::compile(document, inventory.clone(), &prefixes))
        })
        .await
    }
}

/// Checks the syntax of a change, and returns the files after it.
async fn apply(change: &api::PolicyChange, current: &PolicyFiles) -> Result<PolicyFiles, Status> {
    let name = if change.document.is_empty() {
        RULES
    } else {
        &change.document
    };
    let edited = files::with(current, name, &change.text);

    if name == RULES {
        Document::parse(&change.text).map_err(|error| mistake(&error, Some(error.line)))?;
    } else if !files::is_rego(name) {
        let message = format!(
            "{name:?} is not the name of a document: use {RULES}, or a name such as teams.rego"
        );
        return Err(invalid(message));
    } else if !change.text.is_empty() {
        let checked = rego::check(&files::rego(&edited)).await;
        checked.map_err(|error| mistake(&error, rego::line_of(&error, name)))?;
    }

    let Some(base) = &change.base else {
        return Ok(edited);
    };
    let (merged, conflicts) = files::merge(&files::with(current, name, base), &edited, current);
    if conflicts.is_empty() {
        return Ok(merged);
    }
    Err(Status::failed_precondition(format!(
        "another admin has changed {name} in the meantime: edit it again"
    )))
}

/// The error for a mistake in the changed document. Editors get its line from the metadata.
fn mistake(message: &impl ToString, line: Option<usize>) -> Status {
    let mut status = invalid(message.to_string());
    if let Some(line) = line {
        status.metadata_mut().insert(api::ERROR_LINE, line.into());
    }
    status
}

/// The pairs of the expectations, and as many other pairs of machines as the limit permits.
fn rego_pairs(table: &Table) -> BTreeSet<(usize, usize)> {
    let count = table.inventory().machines.len();
    let all = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
    table
        .expected_pairs()
        .take(REGO_PAIRS_MAX)
        .chain(all.take(REGO_PAIRS_MAX))
        .collect()
}

fn effect(
    before: &Table,
    after: &Table,
    other_warnings: Vec<Warning>,
    add_ons: &AddOns,
) -> api::PolicyEffect {
    let Findings {
        expectations,
        failures,
        mut warnings,
    } = after.check();
    warnings.extend(other_warnings);

    let changes = add_ons.without_unused(compare(before, after));
    let kept = if changes.iter().any(|change| !change.is_gained) {
        add_ons.without_unused(policy::kept(before, after))
    } else {
        vec![]
    };

    let (changes, changes_omitted) = abridge(changes);
    let (kept, kept_omitted) = abridge(kept);
    let expectations = expectations as u32;
    api::PolicyEffect {
        expectations,
        failures: texts(&failures),
        failure_details: notices(failures.iter().take(DETAILS_MAX)),
        warnings: texts(&warnings),
        warning_details: notices(warnings.iter().take(DETAILS_MAX)),
        changes,
        changes_omitted,
        kept,
        kept_omitted,
        ..Default::default()
    }
}

/// The signs that an add-on matters to a change.
struct AddOns {
    records: Arc<AppRecords>,
    /// The documents after the change.
    texts: Vec<String>,
}

impl AddOns {
    /// Omits the resources that only `default` grants, for an add-on that nobody runs.
    fn without_unused(&self, mut changes: Vec<AccessChange>) -> Vec<AccessChange> {
        let mut known = BTreeMap::new();
        for change in &mut changes {
            change.destinations.retain(|destination| {
                Resource::add_on_of(destination)
                    .is_none_or(|name| *known.entry(name).or_insert_with(|| self.is_used(name)))
            });
        }
        changes.retain(|change| !change.destinations.is_empty());
        changes
    }

    /// Whether an add-on is installed here, has records from any machine, or occurs in a rule.
    fn is_used(&self, add_on: &str) -> bool {
        let file = format!("hopmesh-{add_on}.toml");
        let is_installed = CALLER_FOLDERS
            .iter()
            .any(|it| Path::new(it).join(&file).exists());
        let may_have_records = !self.records.is_complete()
            || !self.records.with_prefix(&format!("{add_on}/")).is_empty();

        let mut words = self
            .texts
            .iter()
            .flat_map(|text| text.split(['"', '\'', '`']));
        is_installed
            || may_have_records
            || words.any(|word| Resource::add_on_of(word) == Some(add_on))
    }
}

/// The changes of access that fit into a reply, and the number of the others.
fn abridge(changes: Vec<AccessChange>) -> (Vec<api::AccessChange>, u32) {
    let mut listed = vec![];
    let mut omitted = 0;
    let mut names = 0;

    for AccessChange {
        is_gained,
        sources,
        destinations,
        ports,
        logins,
        relation,
    } in changes
    {
        names += sources.len() + destinations.len();
        if names <= LISTED_NAMES_MAX {
            let ports = (!ports.is_empty()).then(|| ports.to_string());
            let traffic: Vec<String> = ports.into_iter().chain(logins).collect();
            listed.push(api::AccessChange {
                is_gained,
                sources,
                destinations,
                ports: traffic.join(" "),
                pairs: pairs(relation).into(),
            });
        } else {
            omitted += 1;
        }
    }
    (listed, omitted)
}

fn pairs(relation: Option<Relation>) -> api::Pairs {
    match relation {
        None => api::Pairs::All,
        Some(Relation::SameOwner) => api::Pairs::SameOwner,
        Some(Relation::Unrelated) => api::Pairs::Unrelated,
    }
}
