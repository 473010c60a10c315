//! The types of events that this version writes, and their words.

use super::reliance::{ADMIN_ID, LATEST_TIME};
use wire::NodeId;
use wire::record::{Action, Details};

/// Defines [`Verb`]. Each row has the name of a type in entries and in the API, which must never
/// change, and its sentence. In a sentence, `{}` stands for the subject, and `{name}` for a detail.
macro_rules! verbs {
    ($($verb:ident $name:literal $sentence:literal,)*) => {
        /// The type of an event.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Verb {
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
    Invited               "invited"                "created the invite {}",
    CancelledInvite       "cancelled-invite"       "cancelled the invite {}",
    AdmittedProvisionally "admitted-provisionally" "admitted {} provisionally",
    AdmittedInVain        "admitted-in-vain"       "admitted {} provisionally, but {reason}",
    CountedEphemerals     "counted-ephemerals"     "counted ephemeral machines of the invite {}: {count}",
    Confirmed             "confirmed"              "confirmed {}",
    Refused               "refused"                "refused {}, because {reason}",
    Relied                "relied"                 "took the word of {admin} for {}",
    Kept                  "kept"                   "kept {}, which the holder of the root key has signed too",
    AllowedProvisional    "allowed-provisional"    "switched provisional admission on",
    ForbadeProvisional    "forbade-provisional"    "switched provisional admission off",
    AllowedBroadcast      "allowed-broadcast"      "switched broadcast and multicast on",
    ForbadeBroadcast      "forbade-broadcast"      "switched broadcast and multicast off",
    Renamed               "renamed"                "renamed {former name} to {}",
    Assigned              "assigned"               "assigned {address} to {}",
    Tagged                "tagged"                 "tagged {} with {tags}",
    Untagged              "untagged"               "removed all tags of {}",
    Delegated             "delegated"              "reserved the names {services} for {}",
    Undelegated           "undelegated"            "released the names reserved for {}",
    ApprovedRoute         "approved-route"         "approved the route {route} via {}",
    RejectedRoute         "rejected-route"         "rejected the route {route} via {}",
    Promoted              "promoted"               "promoted {} to admin",
    Demoted               "demoted"                "demoted {} to member",
    Revoked               "revoked"                "revoked {}",
    RevokedOldKeys        "revoked-old-keys"       "revoked the old keys of {}",
    ConfirmedRevocation   "confirmed-revocation"   "confirmed the revocation of {}",
    KeptRevocations       "kept-revocations"       "kept the revocations by {} in force: {count}",
    RemovedGuest          "removed-guest"          "removed the guest {}",
    Left                  "left"                   "left the network",
    RotatedNetworkKey     "rotated-network-key"    "rotated the network key",
    CopiedRootKey         "copied-root-key"        "printed a copy of the root key",
    RecoveredRootKey      "recovered-root-key"     "restored the root key from a copy",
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
}

/// The detail with the number of a network key.
const EPOCH: &str = "epoch";
/// The details that only programs need.
const HIDDEN: [&str; 3] = [EPOCH, ADMIN_ID, LATEST_TIME];

impl Verb {
    /// An action that concerns the whole network.
    pub(crate) fn of_network(self) -> Action {
        self.of("")
    }

    /// An action that concerns something other than a node.
    pub(crate) fn of(self, subject: &str) -> Action {
        Action {
            name: self.name().to_owned(),
            subject: subject.to_owned(),
            node: None,
            details: Details::new(),
        }
    }

    /// An action that concerns a node.
    pub(crate) fn of_node(self, node: NodeId, name: &str) -> Action {
        Action {
            node: Some(node),
            ..self.of(name)
        }
    }

    /// The start of the epoch with this number.
    pub(crate) fn rotated_network_key(epoch: u64) -> Action {
        Self::RotatedNetworkKey.of_network().with(EPOCH, epoch)
    }

    pub(super) fn is_revocation(action: &Action) -> bool {
        [
            Self::Revoked,
            Self::RevokedOldKeys,
            Self::ConfirmedRevocation,
        ]
        .iter()
        .any(|verb| verb.name() == action.name)
    }

    pub(super) fn name(self) -> &'static str {
        VERBS[self as usize].0
    }
}

/// An action in words. Details that its sentence does not mention follow in parentheses. An action
/// of a later version is shown with its name.
pub(super) fn sentence(action: &Action) -> String {
    let unknown = || format!("{} {{}}", action.name.replace(['-', '{', '}'], " "));
    let known = VERBS.iter().find(|(name, _)| *name == action.name);
    let template = known.map_or_else(unknown, |(_, template)| (*template).to_owned());
    let mut details = action.details.clone();
    details.retain(|name, _| !HIDDEN.contains(&name.as_str()));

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
            sentence(&Verb::rotated_network_key(2)),
            "rotated the network key"
        );
    }

    #[test]
    fn an_action_of_a_later_version_is_readable() {
        let action = Action {
            name: "locked-out".to_owned(),
            ..Verb::Left.of("web").with("days", 3)
        };
        assert_eq!(sentence(&action), "locked out web (days 3)");
    }
}
