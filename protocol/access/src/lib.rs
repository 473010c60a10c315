//! Access: the policy that applies on this node, and the workers' filter.
//!
//! ```text
//! handle_versions ─▶ history ─▶ files ─▶ document ─┐
//! handle_inventory, handle_rego ───────────────────┴─▶ filter_for(peer)
//! ```
//!
//! `versions` prepares an admin's changes, and `reports` tells admins which policy each machine
//! applies. `inbound` keeps the owner's own filter, and `broadcast` chooses who gets a broadcast.
//!
//! A missing policy **must never** open the node. The number of the latest version is stored with
//! the membership, and a joiner gets it with its credential. While the ledger has only older
//! versions, the node keeps the rules that it has, or denies everything if it has none.

mod broadcast;
mod enforcement;
mod inbound;
pub mod limits;
mod queries;
mod rego;
mod reports;
mod versions;

pub use enforcement::Placement;
pub use enforcement::add_named_services;
pub use enforcement::add_service;
pub use enforcement::period_of_former_names;
pub(crate) use enforcement::traffic_to;
pub use inbound::Exposure;
pub use queries::AccessQueries;
pub use rego::RegoRequest;
pub use reports::MachinePolicy;

use crate::broadcast::Broadcasts;
use crate::limits::{REGO_PAIRS_MAX, REJECTION_INTERVAL, RESET_DELAY};
use component::{CommandError, WaitReason};
use enforcement::Enforcement;
use inbound::InboundState;
use keys::Random;
use membership::Members;
use policy::dns::Entries;
use policy::files::{self, RULES};
use policy::limits::FLOW_AGE_INTERVAL;
use policy::{Document, Filter, History, Inventory, RegoResults, Table};
use problem::{Limit, Problem};
use registry::Zone;
use rego::RegoCache;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;
use wire::policy::{PolicyFiles, PolicyVersion};
use wire::record::{PolicyReport, REPORTED_VERSIONS_MAX};
use wire::{ChunkId, NodeId, Revision};

/// The policy of a node at one moment.
#[derive(Debug, Clone, Default)]
pub struct PolicyView {
    /// The versions that count.
    pub history: Arc<History>,
    /// The versions that are void.
    pub void: Vec<PolicyVersion>,
    /// The files that apply. `None` if the node is waiting for them and denies everything.
    pub files: Option<Arc<PolicyFiles>>,
    /// The files that admins have signed: `files` without this node's holds. Every change starts
    /// from these, because a hold is local.
    pub signed: Option<Arc<PolicyFiles>>,
    /// The rules in `files`.
    pub document: Arc<Document>,
    /// The DNS entries in them.
    pub dns: Arc<Entries>,
    /// Whether the node knows of a later version than it holds.
    pub is_outdated: bool,
}

impl PolicyView {
    /// Fails until an admin has decided what other people may reach, even if that is everything.
    ///
    /// # Errors
    /// [`CommandError::PolicyNeeded`] and [`CommandError::PolicyMissing`].
    pub fn must_have_rules(&self) -> Result<(), CommandError> {
        match &self.signed {
            Some(files) if files.contains_key(RULES) => Ok(()),
            Some(_) => Err(CommandError::PolicyNeeded),
            None => Err(CommandError::PolicyMissing),
        }
    }
}

/// The state of access.
pub struct Access {
    policy: PolicyView,
    /// The highest version number that we know to exist.
    required: Option<u64>,
    /// The policy report that this node publishes.
    report: PolicyReport,
    /// The files that cannot be parsed or merged, or were dropped.
    file_problems: Vec<Problem>,
    /// `None` until it is needed: most networks have no policy.
    enforcement: Option<Enforcement>,
    /// Whether there has been a reserved name or a private replica since the start. Both need a
    /// table even without a policy.
    needs_table: bool,
    rego: RegoCache,
    /// Whether the inventory may have changed.
    is_inventory_old: bool,
    /// The times at which the former names in the inventory are the valid ones, in seconds since
    /// 1970.
    inventory_period_s: Range<u64>,
    /// When to read the versions again.
    versions_due: Option<Instant>,
    /// When peers may get answers to rejected packets again.
    refill_due: Option<Instant>,
    next_aging: Instant,
    /// Before this time, forbidden connections are not reset.
    resets_from: Instant,
    inbound: InboundState,
    broadcasts: Broadcasts,
}

impl Access {
    /// Access before any version is read. `required` is the number of the latest one that we knew.
    pub fn new(required: Option<u64>, revision: Revision, now: Instant) -> Self {
        Self {
            policy: PolicyView::default(),
            required,
            report: PolicyReport {
                versions: vec![],
                is_closed: true,
                has_rego: false,
                revision: revision.number(),
            },
            file_problems: vec![],
            enforcement: None,
            needs_table: false,
            rego: RegoCache::default(),
            is_inventory_old: true,
            inventory_period_s: 0..u64::MAX,
            versions_due: Some(now),
            refill_due: None,
            next_aging: now + FLOW_AGE_INTERVAL,
            resets_from: now + RESET_DELAY,
            inbound: InboundState::new(now),
            broadcasts: Broadcasts::default(),
        }
    }

    /// The policy that applies.
    pub fn policy(&self) -> &PolicyView {
        &self.policy
    }

    /// The table of the latest snapshot. `None` if the network has no policy, and nothing else
    /// needs one.
    pub fn table(&self) -> Option<&Arc<Table>> {
        self.enforcement
            .as_ref()
            .map(|enforcement| &enforcement.table)
    }

    /// Notes that the table is needed even without a policy.
    pub fn require_table(&mut self) {
        self.needs_table = true;
    }

    /// The number of the latest version, which must survive a restart.
    pub fn required(&self) -> Option<u64> {
        self.required
    }

    /// Goes back to the number that is on disk.
    pub fn require(&mut self, number: Option<u64>) {
        self.required = number;
    }

    pub(crate) fn report(&self) -> &PolicyReport {
        &self.report
    }

    /// Notes that the caller can evaluate Rego documents.
    pub fn handle_rego_support(&mut self) {
        self.report.has_rego = true;
    }

    /// Notes that the versions in the ledger have changed.
    pub fn outdate_versions(&mut self, now: Instant) {
        self.versions_due = Some(now);
    }

    /// Handles a new zone. Most differ in nothing that a rule names, such as the order of instances.
    pub fn handle_zone(&mut self, zone: &Zone) {
        let mut new = Inventory::default();
        add_named_services(&mut new, &self.policy.document, zone);
        self.is_inventory_old |= self.table().map(|it| it.inventory()).is_none_or(|old| {
            old.services != new.services || old.unknown_services != new.unknown_services
        });
    }

    /// Notes that members, guests or routes may have changed.
    pub fn outdate_inventory(&mut self) {
        self.is_inventory_old = true;
    }

    /// The next deadline of [`Access::handle_versions`] or [`Access::handle_timeout`].
    pub fn deadline(&self) -> Option<(Instant, WaitReason)> {
        let all = [self.versions_due, self.refill_due];
        all.into_iter()
            .flatten()
            .min()
            .map(|at| (at, WaitReason::Policy))
    }

    /// Reads the versions in the ledger if that is due. Returns whether the policy may have
    /// changed.
    pub fn handle_versions(&mut self, members: &Members, now: Instant) -> bool {
        if self.versions_due.take().is_none() {
            return false;
        }

        let ledger = members.ledger();
        let history = Arc::new(History::new(ledger.verdict().versions.clone()));
        let signed = history.merged(&history.heads());
        self.policy.void = ledger.void_versions().collect();
        self.policy.history = history.clone();

        // The version that we wait for may have become void. But one from before the ledger has no
        // hold, so its rules never give way to the absence of rules.
        let inherited = members.legacy().policy_number;
        let void = self.policy.void.iter().map(|version| version.header.number);
        let void = void.chain(inherited.filter(|_| signed.contains_key(RULES)));
        let latest = history.latest_number();
        self.policy.is_outdated = void.chain(latest).max() < self.required;
        if self.policy.is_outdated {
            return false;
        }

        let mut files = self.policy.signed.insert(Arc::new(signed)).clone();
        let holds = self.apply_holds(&mut files, &ledger.held_versions());

        let required = latest.or(self.required.map(|_| 0));
        if std::mem::replace(&mut self.required, required) != required {
            self.resets_from = now;
        }
        self.needs_table |= !holds.is_empty();

        // With a void version in its report, this machine counts as up to date for nobody.
        self.report.versions = [history.heads(), holds].concat();
        self.report.versions.truncate(REPORTED_VERSIONS_MAX);
        self.apply(files);
        true
    }

    /// Removes the access that these void versions have taken away. Returns those that remove any.
    fn apply_holds(&self, files: &mut Arc<PolicyFiles>, held: &[PolicyVersion]) -> Vec<ChunkId> {
        let history = &self.policy.history;
        let all = history.with(&self.policy.void);

        let mut effective = vec![];
        for version in held {
            // If its base is unknown, a hold removes all that its version does not allow.
            let base = history.before_void(version, &all);
            let base = base.as_ref().unwrap_or(files);
            let remaining = files::without_removed(files, base, &all.files(version));
            if remaining != **files {
                *files = remaining.into();
                effective.push(version.id);
            }
        }
        effective
    }

    fn apply(&mut self, files: Arc<PolicyFiles>) {
        let conflict = |(file, edits): (&str, &str)| Problem::PolicyConflict {
            file: file.to_owned(),
            edits: edits.to_owned(),
        };
        let signed = self.policy.signed.as_deref().unwrap_or(&files);
        self.file_problems = files::conflicts(signed).map(conflict).collect();
        let document = Document::parse(files::rules(&files));
        self.report.is_closed = document.is_err();
        self.policy.document = Arc::new(document.unwrap_or_else(|error| {
            self.file_problems.push(Problem::PolicyUnreadable {
                file: RULES.to_owned(),
                reason: error.to_string(),
            });
            Document::default()
        }));
        self.rego.handle_documents(files::rego(&files));
        self.policy.dns = Arc::new(Entries::read(&files));
        self.policy.files = Some(files);
        self.is_inventory_old = true;
    }

    /// Ages flows if that is due. Returns whether the peers' budgets for rejections must be
    /// refilled.
    pub fn handle_timeout(&mut self, unix_s: u64, now: Instant) -> bool {
        self.inbound.age_flows(now);
        let must_age = self.enforcement.is_some() && now >= self.next_aging;
        if must_age && let Some(enforcement) = &self.enforcement {
            enforcement.filter.age_flows();
            self.next_aging = now + FLOW_AGE_INTERVAL;
            self.is_inventory_old |= self.rego.retry_failures();
            self.is_inventory_old |= !self.inventory_period_s.contains(&unix_s);
        }

        self.refill_due.take_if(|at| now >= *at).is_some() || must_age
    }

    /// Whether [`Access::handle_inventory`] must be called before the next snapshot.
    pub fn needs_inventory(&self) -> bool {
        self.is_inventory_old && (self.required.is_some() || self.needs_table)
    }

    /// Compiles the policy, unless nothing has changed.
    pub fn handle_inventory(
        &mut self,
        inventory: Inventory,
        period_s: Range<u64>,
        placement: Placement,
        random: &mut Random,
    ) {
        self.is_inventory_old = false;
        self.inventory_period_s = period_s;
        let has_new_results = self.rego.handle_inventory(&inventory);
        let before = self.enforcement.take();
        let document = &self.policy.document;
        self.enforcement = Some(match before {
            Some(before) if !has_new_results && before.is_for(document, &inventory, &placement) => {
                before
            }
            _ => Enforcement::new(
                document.clone(),
                inventory,
                placement,
                &self.rego.results,
                before,
                random,
            ),
        });
    }

    /// Notes the peers with a session. Rego documents are evaluated for them.
    pub fn handle_sessions(&mut self, peers: impl FnOnce() -> BTreeSet<NodeId>) {
        if let Some(enforcement) = &self.enforcement
            && !self.policy.document.allows_all()
        {
            self.rego
                .handle_sessions(peers, enforcement.placement.own, &enforcement.table);
        }
    }

    /// The next questions for the Rego documents.
    pub fn poll_rego(&mut self) -> Option<RegoRequest> {
        self.rego.poll_request()
    }

    /// Handles the answers to those.
    pub fn handle_rego(&mut self, request: &RegoRequest, results: RegoResults) {
        self.rego.handle_results(request, results);
        self.is_inventory_old = true;
    }

    /// The filter for the packets of a peer, or between our own ports. `None` if everything is
    /// allowed.
    pub fn filter_for(&self, node: &NodeId) -> Option<Arc<Filter>> {
        let is_needed = |it: &&Enforcement| {
            !self.policy.document.allows_all() || it.placement.has_private_replica
        };
        let enforcement = self.enforcement.as_ref().filter(is_needed)?;
        (!enforcement.is_unrestricted(node)).then(|| enforcement.filter.clone())
    }

    /// Whether the filters have all answers of the Rego documents that this node will ever get.
    pub fn is_complete(&self) -> bool {
        !self.report.has_rego || self.rego.is_complete()
    }

    /// Notes a rejected packet, and returns whether its sender gets an answer. It gets none while
    /// the rejection may be temporary, so that it retransmits instead of giving up.
    pub fn handle_rejection(&mut self, sender: &NodeId, packet: &[u8], now: Instant) -> bool {
        self.refill_due.get_or_insert(now + REJECTION_INTERVAL);
        let is_early = now < self.resets_from && wire::reset::tcp_reset(packet).is_some();
        self.policy.files.is_some() && !self.rego.is_pending(sender) && !is_early
    }

    /// The problems of the policy on this node.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = self.file_problems.clone();
        if self.policy.is_outdated {
            let has_rules = self.policy.files.is_some();
            problems.push(if has_rules {
                Problem::PolicyOutdated
            } else {
                Problem::PolicyMissing
            });
        }
        problems.extend(self.rego.problem());
        if self.required.is_some()
            && let Some(enforcement) = &self.enforcement
        {
            problems.extend(enforcement.problems.iter().cloned());
        }
        problems
    }

    /// Each limit of Rego, how much of it is used, and its maximum.
    pub fn rego_usage(&self) -> [(Limit, usize, usize); 2] {
        [
            (Limit::RegoPairs, self.rego.wanted_pairs, REGO_PAIRS_MAX),
            (Limit::RegoGrants, self.rego.wanted_grants, REGO_PAIRS_MAX),
        ]
    }
}
