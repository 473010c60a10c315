//! The events that credentials cause: admissions, and changes of names, addresses, tags, routes and
//! roles.
//!
//! An entry contains the claims before and after a change. Each entry of a node must therefore
//! continue the previous one, and the node's real credential must equal the last. Any difference is
//! a change that has no entry. A renewal changes none of these claims, so it needs none.

use super::{EventSource, LogEvent, LogSources, Verb};
use std::collections::{BTreeMap, BTreeSet};
use wire::record::{Action, Change, CredentialChange, Details, LogEntry};
use wire::{Claims, NodeId};

// The names of claims in entries. They must never change.
const NAME: &str = "name";
const ADDRESS: &str = "address";
const ROLE: &str = "role";
const TAGS: &str = "tags";
const SERVICES: &str = "services";
const ROUTES: &str = "routes";
/// Present if the node has replaced another one.
const KEYS: &str = "keys";

/// The latest credential of a node.
#[derive(Debug, Clone)]
pub(crate) struct Credential {
    pub(crate) claims: Claims,
    /// The admin that signed it; `None` for the root key.
    pub(crate) signer: Option<NodeId>,
    /// The date of the record in which the signer published it, in seconds since 1970.
    pub(crate) published_s: Option<u64>,
    /// Whether its signer is no longer an admin, and so may have signed it afterwards, or whether
    /// it is provisional.
    pub(crate) is_void: bool,
    /// Whether the node is or was an admin.
    pub(crate) was_admin: bool,
}

/// The entry for a new credential; `None` if it differs in nothing that the log shows.
pub(crate) fn credential_change(
    before: Option<&Claims>,
    after: &Claims,
) -> Option<CredentialChange> {
    let claims = details_of(after);
    let previous = before.map(|before| {
        let old = details_of(before);
        let changed = old
            .keys()
            .chain(claims.keys())
            .filter(|name| old.get(*name) != claims.get(*name));
        let changed: Details = changed
            .map(|name| (name.clone(), value(&old, name).to_owned()))
            .collect();
        (before.serial, changed)
    });
    let is_renewal = previous
        .as_ref()
        .is_some_and(|(_, changed)| changed.is_empty());
    (!is_renewal).then_some(CredentialChange {
        node: after.node,
        serial: after.serial,
        claims,
        previous,
    })
}

/// The claims that the log shows. Blocks for guests are not among them, because admins allocate
/// those automatically.
fn details_of(claims: &Claims) -> Details {
    let flag = |is_set: bool, text: &str| {
        if is_set {
            text.to_owned()
        } else {
            String::new()
        }
    };
    let all = [
        (NAME, claims.name.to_string()),
        (ADDRESS, claims.ipv4.addr().to_string()),
        (ROLE, flag(claims.roles.admin, "admin")),
        (TAGS, list(&claims.tags)),
        (SERVICES, list(&claims.services)),
        (ROUTES, list(claims.routed_prefixes())),
        (KEYS, flag(claims.kept_ipv6.is_some(), "replaced")),
    ];
    let set = all.into_iter().filter(|(_, value)| !value.is_empty());
    set.map(|(name, value)| (name.to_owned(), value)).collect()
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(",")
}

fn value<'a>(claims: &'a Details, name: &str) -> &'a str {
    claims.get(name).map_or("", String::as_str)
}

/// An entry about a credential.
struct Logged<'a> {
    admin: NodeId,
    entry: &'a LogEntry,
    change: &'a CredentialChange,
}

/// A credential that is known to have existed.
struct Evidence {
    serial: u64,
    claims: Details,
    /// The admin that made it, if that is known.
    signer: Option<NodeId>,
    /// When it existed at the latest, in seconds since 1970.
    seen_s: u64,
}

impl LogSources {
    pub(super) fn credential_events(&self, entries: &[(NodeId, LogEntry)]) -> Vec<LogEvent> {
        // Group the entries by node. Nodes without any are included, because their credentials then
        // show unlogged changes.
        let mut nodes: BTreeMap<NodeId, Vec<Logged<'_>>> = self
            .credentials
            .keys()
            .map(|node| (*node, vec![]))
            .collect();
        for (admin, entry) in entries {
            if let Change::Credential(change) = &entry.change {
                nodes.entry(change.node).or_default().push(Logged {
                    admin: *admin,
                    entry,
                    change,
                });
            }
        }

        let founder = self.founder();
        let take_overs = self.first_take_overs(entries);
        let mut events = vec![];
        for (node, mut logged) in nodes {
            logged.sort_by_key(|logged| logged.change.serial);
            for Logged {
                admin,
                entry,
                change,
            } in &logged
            {
                let actions = match claims_before(change) {
                    Some((_, before)) => differences(node, &before, &change.claims),
                    None => vec![admission(node, &change.claims)],
                };
                let source = EventSource::Entry(entry.number);
                events.extend(
                    actions
                        .into_iter()
                        .map(|it| self.event(entry.signed_s, Some(*admin), it, source)),
                );
            }

            // Add the changes that no entry explains. A void credential proves none: it is
            // provisional, or a former admin may have signed it after its end.
            if let Some(real) = self
                .credentials
                .get(&node)
                .filter(|credential| !credential.is_void)
            {
                let evidence = evidence(real, &logged, &take_overs);
                events.extend(self.unlogged_changes(
                    real,
                    evidence,
                    &logged,
                    founder == Some(node),
                ));
            }
        }

        events
    }

    /// When each admin first revoked or demoted another one, in seconds since 1970. It has then
    /// signed that admin's credentials again, so its signature no longer shows who made a change.
    fn first_take_overs(&self, entries: &[(NodeId, LogEntry)]) -> BTreeMap<NodeId, u64> {
        let was_admin = |node: NodeId| self.credentials.get(&node).is_some_and(|it| it.was_admin);
        let ends_admin = |change: &Change| match change {
            Change::Credential(change) => change
                .previous
                .as_ref()
                .is_some_and(|(_, changed)| !value(changed, ROLE).is_empty()),
            Change::Other(action) => {
                Verb::is_revocation(action) && action.node.is_some_and(was_admin)
            }
        };
        let mut first = BTreeMap::new();
        for (admin, entry) in entries
            .iter()
            .filter(|(_, entry)| ends_admin(&entry.change))
        {
            let first_s = first.entry(*admin).or_insert(u64::MAX);
            *first_s = entry.signed_s.min(*first_s);
        }
        first
    }

    /// The first admin. No credential is dated before that of its signer, and the founder starts
    /// with the lowest address.
    fn founder(&self) -> Option<NodeId> {
        let admins = self
            .credentials
            .values()
            .filter(|credential| credential.was_admin);
        let rank = |claims: &&Claims| {
            (
                claims.not_before_s,
                claims.kept_ipv6.is_some(),
                claims.ipv4.addr(),
            )
        };
        admins
            .map(|credential| &credential.claims)
            .min_by_key(rank)
            .map(|claims| claims.node)
    }

    /// The changes of a node that its entries do not explain. `logged` is sorted by serial.
    fn unlogged_changes(
        &self,
        real: &Credential,
        evidence: Vec<Evidence>,
        logged: &[Logged<'_>],
        is_founder: bool,
    ) -> Vec<LogEvent> {
        let node = real.claims.node;
        let mut events = vec![];
        // The claims that the node is assumed to have started with, if its admission has no entry.
        let mut first: Option<Details> = None;

        for evidence in evidence {
            let earlier =
                &logged[..logged.partition_point(|it| it.change.serial <= evidence.serial)];
            // Admins that could not reach each other may have used the same serial.
            let latest = earlier
                .chunk_by(|one, next| one.change.serial == next.change.serial)
                .next_back();
            let expected: Vec<&Details> = match latest {
                Some(latest) => latest.iter().map(|it| &it.change.claims).collect(),
                None => vec![&*first.get_or_insert_with(|| {
                    let mut claims = evidence.claims.clone();
                    claims.retain(|name, _| ![TAGS, SERVICES, ROUTES].contains(&name.as_str()));
                    events.push(self.unlogged_admission(
                        &real.claims,
                        &claims,
                        evidence.signer,
                        is_founder,
                    ));
                    claims
                })],
            };

            let candidates = expected
                .into_iter()
                .map(|claims| differences(node, claims, &evidence.claims));
            for action in candidates.min_by_key(Vec::len).unwrap_or_default() {
                events.push(self.event(
                    evidence.seen_s,
                    evidence.signer,
                    action,
                    EventSource::Unlogged,
                ));
            }
        }

        events
    }

    fn unlogged_admission(
        &self,
        real: &Claims,
        first: &Details,
        signer: Option<NodeId>,
        is_founder: bool,
    ) -> LogEvent {
        // New keys inherit the start of the old ones.
        let unix_s = if real.kept_ipv6.is_some() {
            real.issued_s()
        } else {
            real.not_before_s
        };
        if is_founder {
            let action = Verb::Created.of_node(real.node, value(first, NAME));
            return self.event(unix_s, Some(real.node), action, EventSource::Foundation);
        }
        self.event(
            unix_s,
            signer,
            admission(real.node, first),
            EventSource::Unlogged,
        )
    }
}

/// The credentials that a node's entries have replaced, and then the real one.
fn evidence(
    real: &Credential,
    logged: &[Logged<'_>],
    take_overs: &BTreeMap<NodeId, u64>,
) -> Vec<Evidence> {
    let replaced = logged.iter().filter_map(|logged| {
        let (serial, claims) = claims_before(logged.change)?;
        Some(Evidence {
            serial,
            claims,
            signer: None,
            seen_s: logged.entry.signed_s,
        })
    });
    let seen_s = real.published_s.unwrap_or(real.claims.issued_s());
    let real = Evidence {
        serial: real.claims.serial,
        claims: details_of(&real.claims),
        signer: real.signer.filter(|signer| {
            take_overs
                .get(signer)
                .is_none_or(|first_s| seen_s < *first_s)
        }),
        seen_s,
    };
    replaced.chain([real]).collect()
}

/// The serial and all claims of the credential that an entry has replaced. The serial is below the
/// entry's own, so that no entry explains itself.
fn claims_before(change: &CredentialChange) -> Option<(u64, Details)> {
    let (serial, changed) = change.previous.as_ref()?;
    let mut claims = change.claims.clone();
    claims.extend(changed.clone());
    claims.retain(|_, value| !value.is_empty());
    // An entry with the lowest serial has no predecessor, so it is an admission.
    Some((change.serial.checked_sub(1)?.min(*serial), claims))
}

fn admission(node: NodeId, claims: &Details) -> Action {
    let mut details = claims.clone();
    let name = details.remove(NAME).unwrap_or_default();
    let verb = if details.remove(KEYS).is_some() {
        Verb::AdmittedNewKeys
    } else {
        Verb::Admitted
    };
    Action {
        details,
        ..verb.of_node(node, &name)
    }
}

/// The actions that lead from one set of claims to another.
fn differences(node: NodeId, before: &Details, after: &Details) -> Vec<Action> {
    let action = |verb: Verb| verb.of_node(node, value(after, NAME));
    let changed = |name| Some(value(after, name)).filter(|new| *new != value(before, name));

    let mut actions = vec![];
    actions.extend(
        changed(NAME).map(|_| action(Verb::Renamed).with("former name", value(before, NAME))),
    );
    actions.extend(changed(ADDRESS).map(|address| action(Verb::Assigned).with(ADDRESS, address)));
    actions.extend(changed(ROLE).map(|role| {
        action(if role.is_empty() {
            Verb::Demoted
        } else {
            Verb::Promoted
        })
    }));

    for (name, set, cleared) in [
        (TAGS, Verb::Tagged, Verb::Untagged),
        (SERVICES, Verb::Delegated, Verb::Undelegated),
    ] {
        actions.extend(changed(name).map(|new| {
            if new.is_empty() {
                action(cleared)
            } else {
                action(set).with(name, new)
            }
        }));
    }

    // Routes are approved and rejected one by one, so each has its own action.
    let [old, new] = [before, after].map(|claims| {
        value(claims, ROUTES)
            .split_terminator(',')
            .collect::<BTreeSet<_>>()
    });
    actions.extend(
        new.difference(&old)
            .map(|route| action(Verb::ApprovedRoute).with("route", route)),
    );
    actions.extend(
        old.difference(&new)
            .map(|route| action(Verb::RejectedRoute).with("route", route)),
    );

    actions
}
