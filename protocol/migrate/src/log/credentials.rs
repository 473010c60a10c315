//! The events that credentials cause: admissions, and changes of names, addresses, tags, routes and
//! roles.

use std::collections::{BTreeMap, BTreeSet};

use ledger::{Action, Details, LegacyEvent};
use wire::{Chain, Claims, NodeId};

use super::{Change, CredentialChange, LogEntry};
use crate::decisions::Decisions;

// The names of claims in entries.
const NAME: &str = "name";
const ADDRESS: &str = "address";
const ROLE: &str = "role";
const TAGS: &str = "tags";
const SERVICES: &str = "services";
const ROUTES: &str = "routes";
/// Present if the node has replaced another one.
const KEYS: &str = "keys";

/// The actions that an entry reports.
pub(super) fn actions(change: &CredentialChange) -> Vec<Action> {
    match claims_before(change) {
        Some(before) => differences(change.node, &before, &change.claims),
        None => vec![admission(change.node, change.claims.clone())],
    }
}

/// The admissions and changes that have no entry: those of the founder, and of version 0.1.
pub(super) fn unlogged(entries: &[(NodeId, &LogEntry)], decisions: &Decisions) -> Vec<LegacyEvent> {
    let mut changes = BTreeMap::<NodeId, Vec<&CredentialChange>>::new();
    for (_, entry) in entries {
        if let Change::Credential(change) = &entry.change {
            changes.entry(change.node).or_default().push(change);
        }
    }

    let nodes = decisions.nodes();
    let mut chains: Vec<&Chain> = nodes
        .filter_map(|it| decisions.last_credential(&it))
        .collect();
    // No credential is dated before that of its signer, and the founder has the lowest address.
    chains.sort_by_key(|chain| {
        let claims = chain.claims();
        (
            claims.not_before_s,
            claims.kept_ipv6.is_some(),
            claims.ipv4.addr(),
        )
    });
    let mut nodes = chains.iter().map(|chain| chain.claims().node);
    let founder = nodes.find(|node| decisions.was_admin(node));

    let events = chains.into_iter().flat_map(|chain| {
        let node = chain.claims().node;
        let logged = changes.get(&node).map_or(&[][..], Vec::as_slice);
        unlogged_of(chain, logged, founder == Some(node))
    });
    events.collect()
}

/// The events that lead to a credential, and that none of these entries reports.
fn unlogged_of(chain: &Chain, logged: &[&CredentialChange], is_founder: bool) -> Vec<LegacyEvent> {
    let claims = chain.claims();
    let signer = chain.admin().map(|admin| admin.node);
    let event = |unix_s, actor, action| LegacyEvent {
        unix_s,
        actor,
        action,
    };
    let mut events = vec![];

    // The claims before the first entry, or else the present ones. `None` if that is the admission.
    let earliest = match logged.iter().min_by_key(|change| change.serial) {
        Some(change) => claims_before(change),
        None => Some(details_of(claims)),
    };
    if let Some(earliest) = earliest {
        let mut first = earliest.clone();
        first.retain(|name, _| ![TAGS, SERVICES, ROUTES].contains(&name.as_str()));
        let changes = differences(claims.node, &first, &earliest);

        // New keys inherit the start of the old ones.
        let joined_s = match claims.kept_ipv6 {
            Some(_) => claims.issued_s(),
            None => claims.not_before_s,
        };
        events.push(if is_founder {
            let action = Action::new("created", value(&first, NAME), Some(claims.node));
            event(joined_s, Some(claims.node), action)
        } else {
            event(joined_s, signer, admission(claims.node, first))
        });

        let changed_s = if logged.is_empty() {
            claims.issued_s()
        } else {
            joined_s
        };
        events.extend(changes.into_iter().map(|it| event(changed_s, signer, it)));
    }

    let latest = logged.iter().max_by_key(|change| change.serial);
    if let Some(latest) = latest.filter(|change| change.serial < claims.serial) {
        let changes = differences(claims.node, &latest.claims, &details_of(claims));
        events.extend(
            changes
                .into_iter()
                .map(|it| event(claims.issued_s(), signer, it)),
        );
    }
    events
}

/// The claims that the log shows.
fn details_of(claims: &Claims) -> Details {
    let flag = |is_set: bool, text: &str| if is_set { text } else { "" }.to_owned();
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

/// All claims of the credential that an entry has replaced; `None` for an admission.
fn claims_before(change: &CredentialChange) -> Option<Details> {
    let (_, changed) = change.previous.as_ref()?;
    let mut claims = change.claims.clone();
    claims.extend(changed.clone());
    claims.retain(|_, value| !value.is_empty());
    Some(claims)
}

fn admission(node: NodeId, mut details: Details) -> Action {
    let name = details.remove(NAME).unwrap_or_default();
    let verb = match details.remove(KEYS) {
        Some(_) => "admitted-new-keys",
        None => "admitted",
    };
    Action {
        details,
        ..Action::new(verb, &name, Some(node))
    }
}

/// The actions that lead from one set of claims to another.
fn differences(node: NodeId, before: &Details, after: &Details) -> Vec<Action> {
    let action = |verb: &str| Action::new(verb, value(after, NAME), Some(node));
    let mut actions = vec![];
    for name in [NAME, ADDRESS, ROLE, TAGS, SERVICES] {
        let (old, new) = (value(before, name), value(after, name));
        actions.push(match (name, new) {
            _ if old == new => continue,
            (NAME, _) => action("renamed").with("former name", old),
            (ADDRESS, _) => action("assigned").with(ADDRESS, new),
            (ROLE, "") => action("demoted"),
            (ROLE, _) => action("promoted"),
            (TAGS, "") => action("untagged"),
            (TAGS, _) => action("tagged").with(TAGS, new),
            (_, "") => action("undelegated").with(SERVICES, old),
            (_, _) => action("delegated").with(SERVICES, new),
        });
    }

    let [old, new] = [before, after].map(|claims| {
        let routes = value(claims, ROUTES).split_terminator(',');
        routes.collect::<BTreeSet<_>>()
    });
    let approved = new.difference(&old).map(|route| ("approved-route", route));
    let rejected = old.difference(&new).map(|route| ("rejected-route", route));
    actions.extend(
        approved
            .chain(rejected)
            .map(|(verb, it)| action(verb).with("route", it)),
    );
    actions
}

fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(",")
}

fn value<'a>(claims: &'a Details, name: &str) -> &'a str {
    claims.get(name).map_or("", String::as_str)
}
