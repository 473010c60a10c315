//! The types of events and their words.

use ledger::Action;
use wire::NodeId;

/// Defines [`Verb`]. Each row has the name of a type in the API, which must never
/// change, and its sentence. In a sentence, `{}` stands for the subject, and `{name}` for a detail.
macro_rules! verbs {
    ($($verb:ident $name:literal $sentence:literal,)*) => {
        /// The type of an event.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Verb {
            $($verb,)*
        }

        /// Names and sentences, in the order of [`Verb`].
        const VERBS: &[(&str, &str)] = &[$(($name, $sentence),)*];
    };
}

verbs! {
    Created               "created"                "created the network",
    Admitted              "admitted"               "admitted {}",
    AdmittedNewKeys       "admitted-new-keys"      "admitted the new keys of {}",
    Approved              "approved"               "approved {}",
    Invited               "invited"                "created the invite {}",
    CancelledInvite       "cancelled-invite"       "cancelled the invite {}",
    ClosedInvite          "closed-invite"          "closed the expired invite {}",
    CountedEphemerals     "counted-ephemerals"     "counted ephemeral machines of the invite {}: {count}",
    AllowedProvisional    "allowed-provisional"    "switched provisional admission on",
    ForbadeProvisional    "forbade-provisional"    "switched provisional admission off",
    AllowedBroadcast      "allowed-broadcast"      "switched broadcast and multicast on",
    ForbadeBroadcast      "forbade-broadcast"      "switched broadcast and multicast off",
    Renamed               "renamed"                "renamed {former name} to {}",
    Assigned              "assigned"               "assigned {address} to {}",
    Tagged                "tagged"                 "tagged {} with {tags}",
    Untagged              "untagged"               "removed all tags of {}",
    RemovedTags           "removed-tags"           "removed the tags {tags} of {}",
    Delegated             "delegated"              "reserved the names {services} for {}",
    Undelegated           "undelegated"            "released the names {services} of {}",
    ApprovedRoute         "approved-route"         "approved the route {route} via {}",
    RejectedRoute         "rejected-route"         "rejected the route {route} via {}",
    GaveAddresses         "gave-addresses"         "gave {} the addresses {addresses} for guests",
    TookAddresses         "took-addresses"         "took the addresses {addresses} for guests from {}",
    AddedUser             "added-user"             "added the user {}",
    RemovedUser           "removed-user"           "removed the user {}",
    SuspendedUser         "suspended-user"         "suspended the user {}",
    ResumedUser           "resumed-user"           "resumed the user {}",
    LimitedUser           "limited-user"           "limited the user {} to {limit} devices",
    AddedToGroup          "added-to-group"         "added {} to the group {group}",
    RemovedFromGroup      "removed-from-group"     "removed {} from the group {group}",
    GaveToUser            "gave-to-user"           "gave {} to the user {user}",
    TookFromUser          "took-from-user"         "took {} from its user",
    LoggedIn              "logged-in"              "accepted the login of {} as {address}",
    LoggedOut             "logged-out"             "ended the login of {}",
    LinkedUser            "linked-user"            "linked the user {} to {address}",
    UnlinkedUser          "unlinked-user"          "unlinked the user {} from the identity provider",
    SetProvider           "set-provider"           "set the identity provider",
    RemovedProvider       "removed-provider"       "removed the identity provider",
    SetWorkload           "set-workload"           "set the workload {}",
    RemovedWorkload       "removed-workload"       "removed the workload {}",
    Promoted              "promoted"               "promoted {} to admin",
    Demoted               "demoted"                "demoted {} to member",
    WidenedCut            "approved-decisions"     "approved further decisions of the former admin {}",
    Dismissed             "dismissed"              "dismissed decisions that do not hold: {count}",
    Revoked               "revoked"                "revoked {}",
    RevokedOldKeys        "revoked-old-keys"       "revoked the old keys of {}",
    RemovedGuest          "removed-guest"          "removed the guest {}",
    Left                  "left"                   "left the network",
    ForgedDeparture       "forged-departure"       "signed a departure in another machine's name",
    RotatedNetworkKey     "rotated-network-key"    "rotated the network key",
    ChangedAuthority      "changed-authority"      "set the CA to generation {generation}, in which admins certify for {days} days",
    CopiedRootKey         "copied-root-key"        "printed a copy of the root key",
    RecoveredRootKey      "recovered-root-key"     "restored the root key from a copy",
    ErasedRootKey         "erased-root-key"        "erased the root key",
    ChangedPolicy         "changed-policy"         "changed the access policy",
    ChangedSetting        "changed-setting"        "changed the {}",
    SetDnsRecords         "set-dns-records"        "set the DNS records of {} to {records}",
    RemovedDnsRecords     "removed-dns-records"    "removed the DNS records of {}",
    ForwardedDns          "forwarded-dns"          "forwarded DNS queries for {} to {servers}",
    UnforwardedDns        "unforwarded-dns"        "stopped forwarding DNS queries for {}",
    Certified             "certified"              "issued a certificate for {name} to {}",
    Opened                "opened"                 "opened the network to the public",
    Closed                "closed"                 "closed the network to the public",
    Limited               "limited"                "limited public members to {limit}",
    Upgraded              "upgraded"               "was upgraded from version 0.2 or earlier",
    Inherited             "inherited"              "took over {} from version 0.2 or earlier",
    InheritedRemoval      "inherited-removal"      "took over the removal of {} from version 0.2 or earlier",
    CompletedUpgrade      "completed-upgrade"      "completed the upgrade from version 0.2 or earlier",
    Unknown               "unknown"                "took a decision that this version cannot read",
}

/// The names and sentences of the types that only events from before the ledger have.
#[rustfmt::skip]
const FORMER_VERBS: &[(&str, &str)] = &[
    ("admitted-provisionally", "admitted {} provisionally"),
    ("confirmed",              "confirmed {}"),
    ("refused",                "refused {}, because {reason}"),
    ("relied",                 "took the word of {admin} for {}"),
    ("kept",                   "kept {}, which the holder of the root key has signed too"),
    ("confirmed-revocation",   "confirmed the revocation of {}"),
    ("kept-revocations",       "kept the revocations by {} in force: {count}"),
];

/// The detail with the number of a network key. Only programs need it.
pub(super) const EPOCH: &str = "epoch";

impl Verb {
    /// An action that concerns the whole network.
    pub(super) fn of_network(self) -> Action {
        self.of("")
    }

    /// An action that concerns something other than a node.
    pub(super) fn of(self, subject: &str) -> Action {
        Action::new(self.name(), subject, None)
    }

    /// An action that concerns a node.
    pub(super) fn of_node(self, node: NodeId, name: &str) -> Action {
        Action::new(self.name(), name, Some(node))
    }

    pub(super) fn name(self) -> &'static str {
        VERBS[self as usize].0
    }
}

/// An action in words. Details that its sentence does not mention follow in parentheses.
pub(super) fn sentence(action: &Action) -> String {
    let mut verbs = VERBS.iter().chain(FORMER_VERBS);
    let known = verbs.find(|(name, _)| *name == action.name);
    let template = known.map_or("{}", |(_, template)| template);
    let mut details = action.details.clone();
    details.remove(EPOCH);

    let mut text = String::new();
    for part in template.split_inclusive('}') {
        let (words, name) = part.trim_end_matches('}').split_once('{').unzip();
        text += words.unwrap_or(part);
        match name {
            None => {}
            Some("") => text += &action.subject,
            Some(name) => text += &details.remove(name).unwrap_or_default(),
        }
    }

    let others: Vec<String> = details
        .iter()
        .map(|(name, value)| format!("{name} {value}"))
        .collect();
    let text = text.trim_end();
    if others.is_empty() {
        text.to_owned()
    } else {
        format!("{text} ({})", others.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_fill_the_sentence_or_follow_it() {
        let action = Verb::Tagged
            .of("web")
            .with("tags", "{a},b")
            .with("colour", "red");
        assert_eq!(sentence(&action), "tagged web with {a},b (colour red)");
        assert_eq!(
            sentence(&Verb::RotatedNetworkKey.of_network().with(EPOCH, 2)),
            "rotated the network key"
        );
    }
}
