//! Tests and signs a change of the policy, and lists the access that the current policy
//! gives.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use node::limits::REGO_PAIRS_MAX;
use node::{AppRecords, CommandError};
use platform::paths::CALLER_FOLDERS;
use policy::files::{self, RULES};
use policy::{AccessChange, Document, Findings, Relation, Resource, Table, compare};
use problem::Warning;
use tonic::Status;
use wire::policy::PolicyFiles;

use super::{compute, current_files, with_rego};
use crate::control_thread::ControlThread;
use crate::grpc::convert::{invalid, notices, status, texts};
use crate::rego;

/// Maximum number of names in the list of changes, which keeps the reply far below the 4 MiB that
/// gRPC clients accept.
const LISTED_NAMES_MAX: usize = 20_000;
/// Maximum number of failures, and of warnings, that are also sent as data, for the same reason.
const DETAILS_MAX: usize = 1000;

/// A change that is ready to be signed, unless its effect lists failures.
struct Tested {
    /// The name of the document.
    name: String,
    /// Its text, with the edits that other admins have made meanwhile.
    text: String,
    effect: api::PolicyEffect,
}

impl ControlThread {
    pub(super) async fn test_change(
        &self,
        change: api::PolicyChange,
    ) -> Result<api::PolicyEffect, Status> {
        Ok(self.test(change).await?.effect)
    }

    pub(super) async fn sign_change(
        &self,
        change: api::PolicyChange,
    ) -> Result<api::PolicyEffect, Status> {
        let Tested {
            name,
            text,
            mut effect,
        } = self.test(change).await?;
        if let Some(failure) = effect.failures.first() {
            return Err(Status::failed_precondition(format!(
                "the policy is unchanged, because {failure}"
            )));
        }

        let digest = effect.digest.clone();
        let signed = self.change(move |driver, now| {
            driver
                .access_mut()
                .sign_document(&name, &text, &digest, now)
        });
        let version = signed.await?;
        effect.is_unchanged = version.is_none();
        effect.version = version.map(|it| it.to_string()).unwrap_or_default();
        Ok(effect)
    }

    async fn test(&self, change: api::PolicyChange) -> Result<Tested, Status> {
        let policy = self.policy().await?;
        let current = policy.signed.clone().unwrap_or_default();
        let digest = files::digest(&current);
        // The repetition of a change that has succeeded has an old digest.
        let name = Some(change.document.as_str()).filter(|it| !it.is_empty());
        let is_signed = current.get(name.unwrap_or(RULES)) == Some(&change.text);
        if !is_signed && change.digest.as_ref().is_some_and(|seen| *seen != digest) {
            return Err(status(CommandError::PolicyChanged));
        }

        let (name, text) = edited_document(change, &current).await?;
        let files = files::with_document(&current, &name, &text);
        let to_check = files.clone();
        let checked = self.run(move |driver| {
            let access = driver.access();
            let is_needed = access.check_version(&to_check).map_err(status)?;
            let records = driver.directory().app_records();
            Ok((is_needed, access.policy_warnings(&to_check), records))
        });
        let (is_needed, warnings, records) = checked.await?;

        let documents = [
            Arc::new(Document::parse(files::rules(&current)).unwrap_or_default()),
            Arc::new(Document::parse(files::rules(&files)).map_err(invalid)?),
        ];
        let [before, after, proof] = self.compile(documents).await?;

        let mut findings = check(proof, &files).await?;
        findings.warnings.extend(warnings);
        let settled = files::conflicts(&current).map(|(file, edits)| Warning::ConflictSettled {
            file: file.to_owned(),
            edits: edits.to_owned(),
        });
        findings.warnings.extend(settled);
        if has_too_many_pairs(&after) && files::rego(&files) != files::rego(&current) {
            findings.warnings.push(Warning::RegoPartlyEvaluated {
                pairs: REGO_PAIRS_MAX,
            });
        }

        // Evaluate both policies for the same pairs, so that only the change causes differences.
        let pairs = rego_pairs(&after);
        let before = with_rego(before, &current, pairs.clone()).await;
        let after = with_rego(after, &files, pairs).await;
        let add_ons = AddOns {
            records,
            texts: files.values().cloned().collect(),
        };
        let effect = compute(move || effect(&before, &after, findings, &add_ons)).await?;

        let effect = api::PolicyEffect {
            is_unchanged: !is_needed,
            is_proven: files::rego(&files).is_empty(),
            digest,
            ..effect
        };
        Ok(Tested { name, text, effect })
    }

    /// Compares the policy with one that allows nothing.
    pub(super) async fn list_access(&self) -> Result<api::AccessReply, Status> {
        let policy = self.policy().await?;
        let files = current_files(&policy)?;
        let document = policy.document.clone();
        let inventory = self
            .inventory(document.services().cloned().collect())
            .await?;
        let compile = move || {
            let prefixes = Vec::from_iter(document.prefixes());
            [Arc::default(), document].map(|it| Table::compile(it, inventory.clone(), &prefixes))
        };
        let [closed, table] = compute(compile).await?;

        let skips_pairs = has_too_many_pairs(&table) && !files::rego(files).is_empty();
        let pairs = rego_pairs(&table);
        let table = with_rego(table, files, pairs).await;
        let (mut entries, omitted) = compute(move || abridge(compare(&closed, &table))).await?;
        entries.retain(|change| change.is_gained);
        Ok(api::AccessReply {
            entries,
            is_partial: skips_pairs || omitted > 0,
        })
    }

    /// The two tables of a preview, and the one that proves the expectations of the second document.
    async fn compile(&self, documents: [Arc<Document>; 2]) -> Result<[Table; 3], Status> {
        let services = documents.iter().flat_map(|document| document.services());
        let inventory = self.inventory(services.cloned().collect()).await?;
        let prospects = self.prospects().await?;
        compute(move || {
            let proof = Table::compile(documents[1].clone(), inventory.clone(), &[]);
            let [before, after] = Table::for_preview(documents, inventory, &prospects);
            [before, after, proof.for_proof(&prospects)]
        })
        .await
    }
}

/// Checks the syntax of a change. Returns the name of its document, and the text after it.
async fn edited_document(
    change: api::PolicyChange,
    current: &PolicyFiles,
) -> Result<(String, String), Status> {
    let api::PolicyChange {
        document,
        text,
        base,
        ..
    } = change;
    let overtaken = |name: &str, edits: &str| {
        Status::failed_precondition(format!(
            "another change of {name} contradicts this one: {edits}; start again from the \
             current text"
        ))
    };

    if document.is_empty() || document == RULES {
        Document::parse(&text).map_err(|error| mistake(&error, Some(error.line)))?;
        let present = files::rules(current).to_owned();
        let rebase = move || policy::rebase(base.as_ref().unwrap_or(&present), &text, &present);
        let text = compute(rebase).await?;
        return Ok((RULES.to_owned(), text.map_err(|it| overtaken(RULES, &it))?));
    }

    if !files::is_rego(&document) {
        return Err(invalid(format!(
            "{document:?} is not the name of a document: use {RULES}, or a name such as teams.rego"
        )));
    }
    if !text.is_empty() {
        let edited = files::with(current, &document, &text);
        let checked = rego::check(&files::rego(&edited)).await;
        checked.map_err(|error| mistake(&error, rego::line_of(&error, &document)))?;
    }

    let present = current.get(&document).cloned().unwrap_or_default();
    match base {
        Some(base) if base == text => Ok((document, present)),
        Some(base) if base != present && text != present => {
            Err(overtaken(&document, "Rego cannot be merged"))
        }
        Some(_) | None => Ok((document, text)),
    }
}

async fn check(proof: Table, files: &PolicyFiles) -> Result<Findings, Status> {
    let pairs = rego_pairs(&proof);
    let proof = with_rego(proof, files, pairs).await;
    compute(move || proof.check()).await
}

fn has_too_many_pairs(table: &Table) -> bool {
    table.inventory().machines.len().pow(2) > REGO_PAIRS_MAX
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
    findings: Findings,
    add_ons: &AddOns,
) -> api::PolicyEffect {
    let Findings {
        expectations,
        failures,
        warnings,
    } = findings;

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
        services,
        logins,
        relation,
        ..
    } in changes
    {
        names += sources.len() + destinations.len();
        if names <= LISTED_NAMES_MAX {
            let ports = (!ports.is_empty()).then(|| ports.to_string());
            let traffic: Vec<String> = ports.into_iter().chain(services).chain(logins).collect();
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
