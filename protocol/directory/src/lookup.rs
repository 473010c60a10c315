//! Looks up names of services and application records in shards that other nodes hold, and caches
//! the result for a while.
//!
//! ```text
//! find ─▶ known here?  ─▶ Found at once
//!           └▶ Find ─▶ the two nearest members, then others if those do not answer ─▶ Found with their records
//! ```
//!
//! Records in an answer are verified like any other record. The cached name is then treated as if
//! it were in our own shard, so gossip keeps it up to date. We believe that a name has no records
//! if two members that hold its shard say so, or one if no other answers in time.

mod answers;

use super::{Context, Directory, DirectoryOutput};
use crate::limits::{
    CHECK_DELAY, CLAIM_SYNC_TIMEOUT, CONCURRENT_LOOKUPS_MAX, LOOKUP_CACHE_NAMES_MAX,
    LOOKUP_IDLE_TIMEOUT, LOOKUP_NEGATIVE_TTL, LOOKUP_PARALLELISM, LOOKUP_QUERY_TIMEOUT,
    LOOKUP_RESULT_TTL, LOOKUP_SECOND_ANSWER_WAIT, NAME_LOOKUP_TIMEOUT, OWN_NAMES_INTERVAL,
    OWN_NAMES_PAUSE, QUERIES_PER_LOOKUP_MAX,
};
use crate::peers::DirectoryPeer;
use crate::records::Verified;
use component::PeerState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use wire::control::{FOUND_MAX, HaveEntry, Message};
use wire::record::{AppRecordName, LookupName};
use wire::{Name, NodeId, Record, Shard, ShardKey};

/// Names that are being looked up, and cached ones.
pub(super) struct Lookups {
    names: BTreeMap<LookupName, Lookup>,
    nonce: u16,
    next: Option<Instant>,
    /// When to check next whether other nodes have our records of our own names, and the last name
    /// that was checked.
    own_names: Option<Instant>,
    last_own: Option<LookupName>,
}

/// The lookup of one name.
struct Lookup {
    query: Option<Query>,
    /// When the last query ended with a complete answer, and whether that contained any records.
    answered: Option<(Instant, bool)>,
    /// When the name was first looked up.
    began: Instant,
    /// When the cached name expires.
    until: Instant,
    /// Whether a caller is waiting for [`DirectoryOutput::Found`].
    is_wanted: bool,
    /// When to check whether our records of this name have reached the members that hold its shard.
    check: Option<Instant>,
}

/// A query in progress.
struct Query {
    began: Instant,
    asked: Vec<Queried>,
    /// When the first complete answer arrived.
    complete: Option<Instant>,
}

struct Queried {
    node: NodeId,
    nonce: u16,
    since: Instant,
    is_sent: bool,
    state: LookupState,
}

enum LookupState {
    /// Some of its records have arrived, or none yet.
    Answering(Vec<Verified>),
    /// All of its records have arrived and were merged.
    Complete(Vec<HaveEntry>),
    /// It does not hold the name's shard, or sent an invalid answer.
    Declined,
}

impl Queried {
    fn is_in_progress(&self, now: Instant) -> bool {
        matches!(self.state, LookupState::Answering(_)) && now < self.since + LOOKUP_QUERY_TIMEOUT
    }
}

impl Query {
    fn complete(&self) -> impl Iterator<Item = (NodeId, &Vec<HaveEntry>)> {
        self.asked.iter().filter_map(|asked| match &asked.state {
            LookupState::Complete(entries) => Some((asked.node, entries)),
            LookupState::Answering(_) | LookupState::Declined => None,
        })
    }
}

/// A message that answers a query ([`Message::Found`]).
pub struct LookupAnswer<'a> {
    /// The number of the query that it answers.
    pub nonce: u16,
    /// Number of records in the whole answer; `None` if the peer does not hold the name's shard.
    pub count: Option<u8>,
    /// One of these records.
    pub record: Option<&'a [u8]>,
    /// Its age in seconds, as reported by the peer.
    pub age_s: Option<u32>,
}

impl Lookups {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            names: BTreeMap::new(),
            nonce: seed as u16,
            next: None,
            own_names: None,
            last_own: None,
        }
    }

    /// A new peer is connected, which may be able to answer.
    pub(super) fn handle_connections(&mut self, now: Instant) {
        if !self.names.is_empty() {
            self.next = Some(now);
        }
        // The peer may lack our records, and we may lack its records.
        self.own_names = self.own_names.map(|at| at.min(now + OWN_NAMES_PAUSE));
    }

    /// Some of our own names may be outside our shard, because it has shrunk or because they are
    /// new.
    pub(super) fn check_own_names(&mut self, now: Instant) {
        self.own_names.get_or_insert(now + OWN_NAMES_PAUSE);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.next.into_iter().chain(self.own_names).min()
    }

    /// Names of application records that a member has answered for. Gossip keeps them up to date.
    pub(super) fn found_app_records(&self) -> impl Iterator<Item = &AppRecordName> {
        self.names
            .iter()
            .filter(|(_, lookup)| lookup.answered.is_some())
            .filter_map(|(name, _)| match name {
                LookupName::AppRecord(name) => Some(name),
                LookupName::Service(_) => None,
            })
    }
}

impl Directory {
    pub(crate) fn find(&mut self, name: &Name, context: &Context<'_>, now: Instant) -> bool {
        let key = LookupName::from(name);
        if self.knows(name) || self.is_fresh(&key, now) {
            if let Some(lookup) = self.lookups.names.get_mut(&key) {
                lookup.until = lookup.until.max(now + LOOKUP_IDLE_TIMEOUT);
            }
            self.push(DirectoryOutput::Found {
                name: name.clone(),
                is_answered: true,
            });
            return true;
        }
        let is_asked = self.start_name_query(&key, context, now);
        if is_asked && let Some(lookup) = self.lookups.names.get_mut(&key) {
            lookup.is_wanted = true;
        }
        is_asked
    }

    /// Whether the last answer is still fresh.
    pub(super) fn is_fresh(&self, name: &LookupName, now: Instant) -> bool {
        self.lookups
            .names
            .get(name)
            .and_then(|lookup| lookup.answered)
            .is_some_and(|(at, had_records)| {
                now < at
                    + if had_records {
                        LOOKUP_RESULT_TTL
                    } else {
                        LOOKUP_NEGATIVE_TTL
                    }
            })
    }

    /// Whether a member has answered a lookup of this name, or none has answered for
    /// [`CLAIM_SYNC_TIMEOUT`].
    pub fn was_asked(&self, name: &Name, now: Instant) -> bool {
        let was_asked =
            |lookup: &Lookup| lookup.answered.is_some() || now >= lookup.began + CLAIM_SYNC_TIMEOUT;
        self.lookups.names.get(&name.into()).is_some_and(was_asked)
    }

    /// Starts a query for a name. Returns whether one is in progress.
    pub(super) fn start_name_query(
        &mut self,
        name: &LookupName,
        context: &Context<'_>,
        now: Instant,
    ) -> bool {
        let names = &self.lookups.names;
        let in_progress = names
            .values()
            .filter(|lookup| lookup.query.is_some())
            .count();
        let is_known = names.contains_key(name);

        if !is_known && names.len() >= LOOKUP_CACHE_NAMES_MAX {
            // Drop the cached name that would expire first, unless all have queries in progress.
            let idle = names.iter().filter(|(_, lookup)| lookup.query.is_none());
            let Some((oldest, _)) = idle.min_by_key(|(_, lookup)| lookup.until) else {
                return false;
            };
            self.forget_name(&oldest.clone(), context, now);
        }
        if !self.registry.keep(name) {
            return false;
        }

        let until = now + LOOKUP_IDLE_TIMEOUT;
        let lookup = self.lookups.names.entry(name.clone()).or_insert(Lookup {
            query: None,
            answered: None,
            began: now,
            until,
            is_wanted: false,
            check: None,
        });
        lookup.until = lookup.until.max(until);

        if lookup.query.is_none() {
            if in_progress >= CONCURRENT_LOOKUPS_MAX {
                return false;
            }
            lookup.query = Some(Query {
                began: now,
                asked: vec![],
                complete: None,
            });
        }

        if !is_known {
            // Gossip that we have forwarded may not have reached the members that we query.
            for (record, age) in self.forwarded_about(name, now) {
                if let Ok(content) = record.content(&context.members.id()) {
                    self.take_found(
                        Verified {
                            record,
                            content,
                            age,
                        },
                        context,
                        now,
                    );
                }
            }
        }

        self.lookups.next = Some(now);
        true
    }

    fn forget_name(&mut self, name: &LookupName, context: &Context<'_>, now: Instant) {
        self.lookups.names.remove(name);
        if !self.own_names(context).contains(name) {
            let given_up = self.registry.release(name);
            self.given_up(given_up, now);
        }
        if matches!(name, LookupName::AppRecord(_)) {
            self.applications.handle_change(now);
        }
    }

    /// Names of services that we publish or claim, and of our permanent application records.
    pub(super) fn own_names(&self, context: &Context<'_>) -> BTreeSet<LookupName> {
        let services = (context.own_services)()
            .into_iter()
            .map(LookupName::Service);
        services
            .chain(
                self.applications
                    .own
                    .keys()
                    .cloned()
                    .map(LookupName::AppRecord),
            )
            .collect()
    }

    pub(super) fn run_lookups(&mut self, context: &Context<'_>, now: Instant) {
        if self.lookups.own_names.is_some_and(|at| now >= at) {
            self.query_own_names(context, now);
        }
        if self.lookups.next.is_none_or(|at| now < at) {
            return;
        }

        let names: Vec<LookupName> = self.lookups.names.keys().cloned().collect();
        let is_due =
            |lookup: &Lookup| lookup.query.is_none() && lookup.check.is_some_and(|at| now >= at);
        for name in &names {
            if self.lookups.names.get(name).is_some_and(is_due)
                && self.start_name_query(name, context, now)
                && let Some(lookup) = self.lookups.names.get_mut(name)
            {
                lookup.check = None;
            }
            self.continue_query(name, context, now);
        }

        let own = self.own_names(context);
        let over = |(name, lookup): &(&LookupName, &Lookup)| {
            lookup.query.is_none() && now >= lookup.until && !own.contains(*name)
        };
        let old: Vec<LookupName> = self
            .lookups
            .names
            .iter()
            .filter(over)
            .map(|(name, _)| name.clone())
            .collect();
        old.iter()
            .for_each(|name| self.forget_name(name, context, now));

        let end = |lookup: &Lookup| match lookup.query {
            Some(_) => now + LOOKUP_SECOND_ANSWER_WAIT,
            None if lookup.until > now => lookup.until,
            // One of our own names, which does not expire.
            None => now + LOOKUP_IDLE_TIMEOUT,
        };
        let check = |lookup: &Lookup| {
            lookup.check.map_or(now + LOOKUP_IDLE_TIMEOUT, |at| {
                at.max(now + LOOKUP_SECOND_ANSWER_WAIT)
            })
        };
        self.lookups.next = self
            .lookups
            .names
            .values()
            .map(|lookup| check(lookup).min(end(lookup)))
            .min();
    }

    /// Schedules a check after we have published a record of a name in another shard. The members
    /// that hold the shard must have received it, and gossip can get lost where no nodes compare
    /// records.
    pub(super) fn check_later(&mut self, name: &str, context: &Context<'_>, now: Instant) {
        let Ok(name) = name.parse::<LookupName>() else {
            return;
        };
        if self.knows(&name)
            || (!self.lookups.names.contains_key(&name)
                && !self.start_name_query(&name, context, now))
        {
            return;
        }
        if let Some(lookup) = self.lookups.names.get_mut(&name) {
            let at = now + CHECK_DELAY;
            lookup.check = Some(at);
            lookup.until = lookup.until.max(at + LOOKUP_IDLE_TIMEOUT);
            self.lookups.next = Some(self.lookups.next.map_or(at, |next| next.min(at)));
        }
    }

    /// Looks up our own names that are in other shards, to learn the records of other nodes and to
    /// send ours to the members that lack them.
    fn query_own_names(&mut self, context: &Context<'_>, now: Instant) {
        let own: Vec<LookupName> = self
            .own_names(context)
            .into_iter()
            .filter(|name| !self.knows(name))
            .collect();
        self.lookups.own_names = (!own.is_empty()).then_some(now + OWN_NAMES_INTERVAL);
        let last = self.lookups.last_own.take();
        for name in own
            .iter()
            .filter(|name| last.as_ref().is_none_or(|last| *name > last))
        {
            if !self.start_name_query(name, context, now) {
                // Too many lookups are in progress. Continue with the remaining names later.
                self.lookups.own_names = Some(now + OWN_NAMES_PAUSE);
                return;
            }
            self.lookups.last_own = Some(name.clone());
        }
        self.lookups.last_own = None;
    }

    /// Looks up one of our own names, if it is in another shard and has not been looked up yet.
    pub fn query_own_name(&mut self, name: &Name, context: &Context<'_>, now: Instant) {
        let name = &LookupName::from(name);
        if !self.knows(name)
            && self
                .lookups
                .names
                .get(name)
                .is_none_or(|s| s.answered.is_none() && s.query.is_none())
        {
            self.lookups
                .own_names
                .get_or_insert(now + OWN_NAMES_INTERVAL);
            self.start_name_query(name, context, now);
        }
    }

    fn continue_query(&mut self, name: &LookupName, context: &Context<'_>, now: Instant) {
        let Some(Lookup {
            query: Some(query), ..
        }) = self.lookups.names.get(name)
        else {
            return;
        };

        let complete = query.complete().count();
        let in_progress = query
            .asked
            .iter()
            .filter(|asked| asked.is_in_progress(now))
            .count();
        let has_records = query.complete().any(|(_, entries)| !entries.is_empty());
        let is_late = now >= query.began + NAME_LOOKUP_TIMEOUT;
        // One answer with records is enough if the second member is slow.
        let is_enough = has_records
            && query
                .complete
                .is_some_and(|at| now >= at + LOOKUP_SECOND_ANSWER_WAIT);
        if complete >= LOOKUP_PARALLELISM || is_enough || is_late || self.knows(name) {
            return self.end_query(name, context, now);
        }

        let wanted = LOOKUP_PARALLELISM - complete;
        let mut begun = vec![];
        if in_progress < wanted && query.asked.len() < QUERIES_PER_LOOKUP_MAX {
            let asked: BTreeSet<NodeId> = query.asked.iter().map(|asked| asked.node).collect();
            begun = self.nearest_to(name, &asked, now, wanted - in_progress);
        }
        if begun.is_empty() && in_progress == 0 && complete > 0 {
            return self.end_query(name, context, now);
        }

        let Some(Lookup {
            query: Some(query), ..
        }) = self.lookups.names.get_mut(name)
        else {
            return;
        };
        for node in begun {
            self.lookups.nonce = self.lookups.nonce.wrapping_add(1);
            let state = LookupState::Answering(vec![]);
            query.asked.push(Queried {
                node,
                nonce: self.lookups.nonce,
                since: now,
                is_sent: false,
                state,
            });
            self.outputs.push_back(DirectoryOutput::NeedSession(node));
        }

        for asked in &mut query.asked {
            if !asked.is_sent
                && self
                    .peers
                    .get(&asked.node)
                    .is_some_and(DirectoryPeer::is_connected)
            {
                asked.is_sent = true;
                let message = Message::Find {
                    nonce: asked.nonce,
                    name: name.clone(),
                };
                self.outputs.push_back(DirectoryOutput::Send {
                    to: asked.node,
                    message,
                });
            }
        }
    }

    /// Members to query for a name. Members that are known not to hold its shard, or not to know
    /// such names, come last, after those that are offline. Of the others, those that have reported
    /// their shard come first, and then the nearest in key space.
    fn nearest_to(
        &self,
        name: &LookupName,
        but: &BTreeSet<NodeId>,
        now: Instant,
        count: usize,
    ) -> Vec<NodeId> {
        let position = ShardKey::of_name(name.as_str());
        let place = |node: NodeId| {
            let peer = self.peers.get(&node);
            let connected = peer.filter(|peer| peer.is_connected());
            let reported = connected.and_then(|peer| Some(peer.reported?.1.known));
            let lacks_shard = reported.is_some_and(|known| !known.covers(position));
            let is_offline = peer.is_some_and(|it| it.connection.state(now) == PeerState::Offline);
            let distance = ShardKey::of_node(&node).distance(position);
            (lacks_shard, is_offline, reported.is_none(), distance)
        };

        // Among the members that are not peers, only the distance counts.
        let peers = self.peers.values().map(|peer| peer.node);
        let non_peers = self
            .nearest_members(Shard::WHOLE, position)
            .filter(|node| self.peers.get(node).is_none() && !but.contains(node))
            .take(count);

        let others = peers.filter(|node| !but.contains(node)).chain(non_peers);
        let mut others: Vec<_> = others.map(|node| (place(node), node)).collect();
        others.sort_unstable();
        others
            .into_iter()
            .take(count)
            .map(|(_, node)| node)
            .collect()
    }

    /// Ends a query: answers the waiting caller, and sends our records to queried members that lack
    /// them.
    fn end_query(&mut self, name: &LookupName, context: &Context<'_>, now: Instant) {
        let Some(lookup) = self.lookups.names.get_mut(name) else {
            return;
        };
        let Some(query) = lookup.query.take() else {
            return;
        };

        let has_records = query.complete().any(|(_, entries)| !entries.is_empty());
        if query.complete.is_some() {
            lookup.answered = Some((now, has_records));
        }
        let is_wanted = std::mem::take(&mut lookup.is_wanted);
        self.send_own_leases(name, &query, context, now);

        let LookupName::Service(name) = name else {
            return self.applications.handle_change(now);
        };
        if is_wanted {
            let is_answered = query.complete.is_some() || self.knows(name);
            self.push(DirectoryOutput::Found {
                name: name.clone(),
                is_answered,
            });
        }
        self.push(DirectoryOutput::LookedUp(name.clone()));
    }

    fn send_own_leases(
        &mut self,
        name: &LookupName,
        query: &Query,
        context: &Context<'_>,
        now: Instant,
    ) {
        let own: Vec<Record> = self
            .registry
            .of_name(name)
            .filter(|r| r.body().owner == self.own)
            .cloned()
            .collect();

        let mut has_sent = false;
        for (node, entries) in query.complete() {
            for record in &own {
                let knows = |entry: &HaveEntry| {
                    entry.key == record.key_hash() && entry.sequence >= record.body().sequence
                };
                // An answer holds a limited number of records, so the member may have a record that
                // its answer omits.
                if !entries.iter().any(knows) && entries.len() < usize::from(FOUND_MAX) {
                    self.send_held(&node, record, now);
                    has_sent = true;
                }
            }
        }

        if has_sent {
            self.check_later(name.as_str(), context, now);
        }
    }
}
