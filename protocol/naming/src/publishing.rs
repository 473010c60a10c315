//! Turns the services that are published here into records: claims their names, signs and renews
//! leases, and withdraws them.
//!
//! ```text
//! publish, unpublish, health, others' claims ─▶ review ─▶ for each name: who owns it?
//!                     no node                      claim it, publish the instances
//!                     this node                    renew the claim, publish the instances
//!                     another, after a conflict    renew our claim: we get the name if the owner gives it up
//!                     another, which shares it     publish the instances
//!                     another, or it names a node  wait
//! ```
//!
//! A node makes no new claim to a name that another node holds. After a start it therefore waits
//! until a peer has the same records, or until it has waited long enough for a peer.

use super::{Context, Naming, NamingInputs, NamingOutput, Step};
use crate::limits::{CLAIM_CHECK_INTERVAL, PUBLIC_TTL_S_MIN};
use crate::service::PublishedService;
use crate::services::{NameStatus, check_record};
use component::Event;
use directory::limits::CLAIM_SYNC_TIMEOUT;
use keys::Random;
use registry::zone::{CHECKED_LABEL, IPV4_ONLY_LABEL};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wire::record::{Content, TTL_S_MAX, key_of_claim, key_of_service};
use wire::service::{HealthCheck, Sharing, Version};
use wire::{Kind, Name, NodeId, Record};

/// The services that this node publishes.
pub(super) struct PublishedServices {
    pub(super) offered: BTreeMap<(Name, Option<Version>), LocalInstance>,
    /// Names that we claim, with the claim's content and renewal time.
    claimed: BTreeMap<Name, Claimed>,
    name_statuses: BTreeMap<Name, NameStatus>,
    /// When to review all names again.
    pub(super) next: Option<Instant>,
    knows_taken_names: bool,
}

/// A service that this node publishes.
pub(super) struct LocalInstance {
    pub(super) published: PublishedService,
    pub(super) is_healthy: bool,
    /// Whether its server listens only on IPv4.
    pub(super) is_ipv4_only: bool,
    /// The labels of its record, from [`labels_of`].
    pub(super) labels: BTreeMap<String, String>,
    /// Whether it was published at run time, and is therefore written and restored after a restart.
    pub(super) is_written: bool,
    /// When to renew its lease; `None` signs one at the next review.
    pub(super) renewal: Option<Instant>,
}

struct Claimed {
    sharing: Sharing,
    renewal: Instant,
}

impl PublishedServices {
    pub(super) fn new(published_services: Vec<PublishedService>, now: Instant) -> Self {
        let offered = |published: PublishedService| {
            let key = (published.name.clone(), published.version.clone());
            (
                key,
                LocalInstance {
                    labels: labels_of(&published, false),
                    published,
                    is_healthy: true,
                    is_ipv4_only: false,
                    is_written: true,
                    renewal: None,
                },
            )
        };
        Self {
            next: (!published_services.is_empty()).then_some(now),
            offered: published_services.into_iter().map(offered).collect(),
            claimed: BTreeMap::new(),
            name_statuses: BTreeMap::new(),
            knows_taken_names: false,
        }
    }

    fn offers_under(&self, name: &Name) -> bool {
        self.offered.keys().any(|(offered, _)| offered == name)
    }

    /// Our instances under a name, by version.
    fn instances_of(
        &mut self,
        name: &Name,
    ) -> impl Iterator<Item = (Option<&Version>, &mut LocalInstance)> {
        let of_name = self
            .offered
            .iter_mut()
            .filter(move |((offered, _), _)| offered == name);
        of_name.map(|((_, version), offered)| (version.as_ref(), offered))
    }
}

impl Naming {
    pub(crate) fn name_status(&self, name: &Name) -> NameStatus {
        self.publishing
            .name_statuses
            .get(name)
            .copied()
            .unwrap_or(NameStatus::Waiting)
    }

    /// Status of all service names that we publish under.
    pub(crate) fn name_statuses(&self) -> impl Iterator<Item = (&Name, NameStatus)> {
        self.publishing
            .name_statuses
            .iter()
            .map(|(name, name_status)| (name, *name_status))
    }

    /// Service names that this node publishes under or claims.
    pub fn own_names(&self) -> BTreeSet<Name> {
        let PublishedServices {
            offered, claimed, ..
        } = &self.publishing;
        offered
            .keys()
            .map(|(name, _)| name)
            .chain(claimed.keys())
            .cloned()
            .collect()
    }

    /// Schedules a review of all our names.
    pub fn review_services(&mut self, now: Instant) {
        self.publishing.next = Some(now);
    }

    /// Schedules a review if we use this name, because a lookup of it has ended.
    pub fn handle_looked_up(&mut self, name: &Name, now: Instant) {
        if self.publishing.offers_under(name) || self.publishing.claimed.contains_key(name) {
            self.review_services(now);
        }
    }

    /// Renews the records of our services, because others may have outdated ones.
    pub fn renew_services(&mut self, now: Instant) {
        self.publishing
            .offered
            .values_mut()
            .for_each(|offered| offered.renewal = None);
        self.publishing
            .claimed
            .values_mut()
            .for_each(|claimed| claimed.renewal = now);
        self.review_services(now);
    }

    /// Schedules reviews and a new zone, because claims, instances or members have changed, ours or
    /// others'.
    pub(super) fn services_changed(&mut self, context: Context<'_>, now: Instant) {
        self.outdate_zone();
        self.names_changed(context, now);
        if !self.publishing.offered.is_empty() || !self.publishing.claimed.is_empty() {
            self.review_services(now);
        }
    }

    /// Begins a review of all names that we publish under or claim, if it is due.
    pub(super) fn refresh_services(
        &mut self,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        now: Instant,
    ) {
        if self.publishing.next.is_none_or(|at| now < at) {
            return;
        }
        self.publishing.next = None;
        if context.is_revoked {
            return;
        }
        // Note whether we know enough by now to tell which names are taken.
        self.publishing.knows_taken_names = self.publishing.knows_taken_names
            || now >= self.started + CLAIM_SYNC_TIMEOUT
            || context.members.iter().nth(1).is_none()
            || (facts.has_agreement)();
        let names = self.own_names().into_iter();
        let mut steps: Vec<Step> = names
            .flat_map(|name| [Step::LookUp(name.clone()), Step::Claim(name)])
            .collect();
        steps.extend([Step::WithdrawUnwanted, Step::ScheduleRefresh]);
        self.do_next(steps);
    }

    /// The ownership of a name, from this node's point of view.
    pub(super) fn name_status_of(&self, name: &Name, context: Context<'_>) -> NameStatus {
        if let Some(node) = self.named_node(name, context.members) {
            return NameStatus::NodeName(node);
        }
        let own = context.own();
        let Some(ownership) = self.ownership(name, context.members) else {
            return NameStatus::Waiting;
        };
        let holder = ownership.holder.node;
        if ownership.is_guest {
            NameStatus::Taken(holder)
        } else if holder == own.node {
            NameStatus::Held
        } else if own.services.contains(name) && !ownership.holder.is_delegated {
            // The name is delegated to us, so we claim it.
            NameStatus::Waiting
        } else if ownership.admits(own, name) {
            NameStatus::Shared(holder)
        } else {
            NameStatus::Taken(holder)
        }
    }

    /// Claims a name or gives up our claim, depending on who owns the name.
    pub(super) fn claim(
        &mut self,
        name: Name,
        context: Context<'_>,
        facts: NamingInputs<'_>,
        random: &mut Random,
        now: Instant,
    ) {
        let is_offered = self.publishing.offers_under(&name);
        let status = self.name_status_of(&name, context);
        let claims = match status {
            NameStatus::Waiting if context.own().roles.is_public() => false,
            NameStatus::Waiting => {
                is_offered && self.publishing.knows_taken_names && facts.may_judge(&name)
            }
            NameStatus::Held => is_offered || self.others_publish_under(&name, context),
            NameStatus::Taken(_) | NameStatus::Shared(_) => {
                is_offered && self.services.is_claimed_by(&name, &context.own().node)
            }
            NameStatus::NodeName(_) => false,
        };
        if claims {
            self.renew_claim(&name, context, random, now);
        } else {
            self.publishing.claimed.remove(&name);
        }
        // A new claim can change the status.
        self.do_next([Step::Offer(name, (!claims).then_some(status))]);
    }

    fn others_publish_under(&self, name: &Name, context: Context<'_>) -> bool {
        let others = |ownership| {
            self.services
                .has_other_publishers(name, ownership, |node| context.credentials(node))
        };
        self.ownership(name, context.members).is_some_and(others)
    }

    /// Publishes our instances under a name if they count, and notes the status of the name.
    /// `status` is `None` if we claim it.
    pub(super) fn offer_instances(
        &mut self,
        name: &Name,
        status: Option<NameStatus>,
        context: Context<'_>,
        random: &mut Random,
        now: Instant,
    ) {
        if !self.publishing.offers_under(name) {
            self.publishing.name_statuses.remove(name);
            return;
        }

        let name_status = status.unwrap_or_else(|| self.name_status_of(name, context));
        let before = self
            .publishing
            .name_statuses
            .insert(name.clone(), name_status);
        match (before, name_status) {
            (before, _) if before == Some(name_status) => {}
            (Some(NameStatus::Taken(_) | NameStatus::NodeName(_)), NameStatus::Held) => {
                self.outputs
                    .push_back(NamingOutput::Event(Event::NameWon(name.clone())));
            }
            (_, NameStatus::Taken(holder) | NameStatus::NodeName(holder)) => {
                let event = Event::NameLost(name.clone(), holder, context.members.name_of(&holder));
                self.outputs.push_back(NamingOutput::Event(event));
            }
            _ => {}
        }

        // While we claim the name, we publish even after losing a conflict. Instances without a
        // renewal time are withdrawn later in this review, by `withdraw_unwanted`.
        if status.is_none_or(|status| matches!(status, NameStatus::Shared(_))) {
            self.renew_instances(name, context, random, now);
        } else {
            self.publishing
                .instances_of(name)
                .for_each(|(_, offered)| offered.renewal = None);
        }
    }

    /// Signs our claim to a name if there is none, its content has changed, or its renewal is due.
    fn renew_claim(
        &mut self,
        name: &Name,
        context: Context<'_>,
        random: &mut Random,
        now: Instant,
    ) {
        let node = context.own().node;
        let offered = self
            .publishing
            .offered
            .values()
            .find(|o| o.published.name == *name);
        let sharing = match (offered, self.publishing.claimed.get(name)) {
            (Some(offered), _) => offered.published.sharing.clone(),
            (None, Some(claimed)) => claimed.sharing.clone(),
            // A claim from before a restart. Its service is gone, and with it the sharing rules.
            (None, None) => return,
        };

        let is_held = self.services.is_claimed_by(name, &node);
        let is_unchanged =
            |claimed: &Claimed| is_held && claimed.sharing == sharing && now < claimed.renewal;
        if self.publishing.claimed.get(name).is_some_and(is_unchanged) {
            return;
        }

        let renewal = now + renewal_pause(TTL_S_MAX, random);
        self.publishing.claimed.insert(
            name.clone(),
            Claimed {
                sharing: sharing.clone(),
                renewal,
            },
        );

        let content = Content::Claim {
            node,
            name: name.clone(),
            sharing,
        };
        self.publish_record(content, key_of_claim(node, name), TTL_S_MAX);
    }

    /// Signs our instances under a name that are missing, have changed, or are due for renewal.
    fn renew_instances(
        &mut self,
        name: &Name,
        context: Context<'_>,
        random: &mut Random,
        now: Instant,
    ) {
        let node = context.own().node;
        if !context.members.is_listed(&node) {
            return self
                .publishing
                .instances_of(name)
                .for_each(|(_, offered)| offered.renewal = None);
        }

        let ttl_s_min = if context.own().roles.is_public() {
            PUBLIC_TTL_S_MIN
        } else {
            0
        };
        for (version, offered) in self.publishing.instances_of(name) {
            let published = &offered.published;
            let ttl_s = offered.published.ttl_s.max(ttl_s_min);
            let key = key_of_service(node, name, version);
            let content = content_of(node, published, offered.is_healthy);
            let labels = offered.labels.clone();

            let is_unchanged = |record: &Record| {
                let body = record.body();
                record.content(&context.members.id()).as_ref() == Ok(&content)
                    && (body.ttl_s, &body.labels) == (ttl_s, &labels)
            };
            let is_current = offered.renewal.is_some_and(|at| now < at);
            if is_current && context.registry.get(&key).is_some_and(is_unchanged) {
                continue;
            }

            if offered.renewal.is_none() {
                // The filter admits only services that our zone lists, and a peer may connect as
                // soon as it has the record.
                self.zone.end_pause();
            }
            offered.renewal = Some(now + renewal_pause(ttl_s, random));
            let publish = NamingOutput::Publish {
                content: Box::new(content),
                key,
                ttl_s,
                labels,
            };
            self.outputs.push_back(publish);
        }
    }

    /// Withdraws records of ours that no longer apply, including those from before a restart.
    pub(super) fn withdraw_unwanted(&mut self, context: Context<'_>) {
        let own = context.own().node;
        let wants = |record: &Record| match record.content(&context.members.id()) {
            Ok(Content::Service { name, version, .. }) => {
                let offered = self.publishing.offered.get(&(name, version));
                offered.is_some_and(|offered| offered.renewal.is_some())
            }
            Ok(Content::Claim { name, .. }) => self.publishing.claimed.contains_key(&name),
            _ => true,
        };
        let leases = [Kind::Service, Kind::Claim].map(|kind| context.registry.of_owner(kind, own));
        let unwanted = leases.into_iter().flatten().filter(|record| !wants(record));
        self.outputs
            .extend(unwanted.map(|record| NamingOutput::Withdraw(record.key())));
    }

    /// Decides when to review all names again.
    pub(super) fn schedule_refresh(&mut self, facts: NamingInputs<'_>, now: Instant) {
        let PublishedServices {
            offered,
            claimed,
            knows_taken_names,
            ..
        } = &self.publishing;
        let renewals = offered.values().filter_map(|offered| offered.renewal);
        let renewals = renewals.chain(claimed.values().map(|claimed| claimed.renewal));
        let waits = offered.keys().any(|(name, _)| !facts.may_judge(name))
            || (!knows_taken_names && !offered.is_empty());
        self.publishing.next = renewals
            .chain(waits.then(|| now + CLAIM_CHECK_INTERVAL))
            .min();
    }

    /// Withdraws all our instances at shutdown. We keep the names until the claims expire.
    pub fn withdraw_instances(&mut self, context: Context<'_>) {
        let own = context.registry.of_owner(Kind::Service, context.own().node);
        let live = own.filter(|record| !record.is_tombstone());
        self.outputs
            .extend(live.map(|record| NamingOutput::Withdraw(record.key())));
    }

    /// Cancels the next review, which would publish the instances again.
    pub fn cancel_refresh(&mut self) {
        self.publishing.next = None;
    }
}

/// When to renew a lease: after 40 to 50 % of its life, so that one renewal may get lost.
fn renewal_pause(ttl_s: u32, random: &mut Random) -> Duration {
    random.jitter(Duration::from_secs(ttl_s.into()).mul_f64(0.4))
}

/// The content of an instance's record.
pub(super) fn content_of(node: NodeId, published: &PublishedService, is_healthy: bool) -> Content {
    let PublishedService {
        name,
        version,
        protocol,
        port,
        ..
    } = published.clone();
    Content::Service {
        node,
        name,
        version,
        protocol,
        port,
        is_healthy,
    }
}

/// The labels of an instance's record: those of the user, and ours as far as they leave room.
pub(super) fn labels_of(
    published: &PublishedService,
    is_ipv4_only: bool,
) -> BTreeMap<String, String> {
    let ours = [
        (IPV4_ONLY_LABEL, is_ipv4_only),
        (CHECKED_LABEL, published.health != HealthCheck::None),
    ];
    let mut labels = published.labels.clone();
    for (label, _) in ours.into_iter().filter(|(_, applies)| *applies) {
        labels.insert(label.to_owned(), true.to_string());
        if check_record(published, labels.clone()).is_err() {
            labels.remove(label);
        }
    }
    labels
}
