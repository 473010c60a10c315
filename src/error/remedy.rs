//! What a user of the command line can do about an error. The errors themselves name no command,
//! because programs get them too.

use std::error::Error;
use std::io::ErrorKind;

use node::{CommandError, JoinError, PublishError};
use platform::advice::{CHANGE_OWNER, WITH_PRIVILEGES};
use wire::enrolment::EnrolmentRefusal;
use wire::user::UserRefusal;

use crate::driver::enrol::{ExpiredInvite, Unanswered};
use crate::driver::state::RESTORE_KEYS;
use crate::store::StoreError;

/// A clause that can follow the text of the error.
pub(super) fn find(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref() {
        for_command(error)
    } else if let Some(error) = error.downcast_ref() {
        for_service(error)
    } else if let Some(JoinError::Refused(refusal)) = error.downcast_ref() {
        for_enrolment(refusal)
    } else if error.is::<ExpiredInvite>() {
        Some("create a new one with `hopmesh invite`, or set the clock".to_owned())
    } else if let Some(Unanswered { remedy, .. }) = error.downcast_ref() {
        Some((*remedy).to_owned())
    } else {
        for_store(error.downcast_ref()?)
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the text of the other errors says enough"
)]
fn for_command(error: &CommandError) -> Option<String> {
    let remedy = match error {
        CommandError::NotAdmin => {
            "run the command on a machine with the role admin in `hopmesh machines`"
        }
        CommandError::NotRoot => {
            "give its printed copy with --root-key FILE, run the command on a machine that holds \
             it, or restore it here with `hopmesh recovery use`"
        }
        CommandError::RootKeyElsewhere(holder) => &format!(
            "run the command on {holder}, or give the printed key with --root-key FILE; if that \
             machine is lost, restore the key here with `hopmesh recovery use`"
        ),
        CommandError::LoanTooLong => "add `--expires 1h`",
        CommandError::NoRootCopy => "print one with `hopmesh recovery create` first",
        CommandError::PolicyChanged => "check the effect of your change again",
        CommandError::NoSuchEntry(..) => {
            "`hopmesh status` and `hopmesh log` show the IDs of entries"
        }
        CommandError::AmbiguousEntry(..) => "enter more characters from `hopmesh log --json`",
        CommandError::LedgerFull => "`hopmesh status` names the limit, and what helps",
        CommandError::LedgerMissing => "try again when it is connected to another machine",
        CommandError::Unconfirmed(..) => "try again when `hopmesh machines` shows it as a member",
        CommandError::Revoked => "`hopmesh status` says how it can return",
        CommandError::NoSuchNode(..) => "`hopmesh machines` lists all of them",
        CommandError::UnknownGuest(..) => "`hopmesh guest list` lists them",
        CommandError::IsGuest(_, host) => &format!(
            "all its traffic passes {host}, where `hopmesh guest list` shows its last \
             handshake"
        ),
        CommandError::GuestAddress(guest, host, address) => &format!(
            "on {host}, run `hopmesh guest remove {guest}`, then `hopmesh guest add {guest} \
             --address {address}`"
        ),
        CommandError::GuestElsewhere(_, host) => &format!("run this command on {host}"),
        CommandError::GuestNameInUse(name) => &format!(
            "remove them with `hopmesh tag {name} --clear` or `hopmesh services remove NAME`, and \
             add them again under the new name"
        ),
        CommandError::GuestKeyRemoved => {
            "create a new key on the device, or leave out --public-key"
        }
        CommandError::NoSuchRoute(..) => "`hopmesh route list` shows the approved routers",
        CommandError::ExitNotApproved(..) => "an admin can give it with `hopmesh exit approve`",
        CommandError::NoRouter(..) => "`hopmesh route list` shows the routers of each subnet",
        CommandError::NoExit(..) => {
            "run `hopmesh exit offer` on it, or choose one from `hopmesh exit list`"
        }
        CommandError::Uses => "for more, use --reusable",
        CommandError::SingleUse => "leave out --uses and --reusable",
        CommandError::NoSuchInvite(..) => "`hopmesh invite list` lists them",
        CommandError::AmbiguousInvite(..) => {
            "enter more characters from `hopmesh invite list --json`"
        }
        CommandError::Oneself(..) => "name another, or run the command on another machine",
        CommandError::LastRoot => {
            "unless you have a copy, print one with `hopmesh recovery create`; then run \
             `hopmesh leave --force`"
        }
        CommandError::PolicyMissing => {
            "wait until it is connected to another machine, or replace the policy with \
             `hopmesh policy set FILE`"
        }
        CommandError::NameInPolicy(name) => &format!("`hopmesh rename MACHINE {name}`"),
        CommandError::ServiceNotDelegated(_, machine, names) => &format!(
            "choose it with `hopmesh delegate {machine} {}`, or choose another machine; then \
             repeat the change",
            Vec::from_iter(names.iter().map(|name| name.as_str())).join(" ")
        ),
        CommandError::FormerNameInPolicy(..) => {
            "change that with `hopmesh policy edit` or `hopmesh dns forward` first"
        }
        CommandError::NotOpen => {
            "add a machine with `hopmesh invite`, or create another network with `hopmesh up \
             --network NAME --open`"
        }
        CommandError::EphemeralAdmin => "an admin must join with an invite without --ephemeral",
        CommandError::NoSuchGuest(_, None) => "`hopmesh guest list` lists them",
        _ => return for_user(error),
    };
    Some(remedy.to_owned())
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the text of the other errors says enough"
)]
fn for_user(error: &CommandError) -> Option<String> {
    let remedy = match error {
        CommandError::NoSuchUser(_) => "`hopmesh user list` lists them",
        CommandError::UserExists(user) => &format!(
            "change that one with `hopmesh group add` or `hopmesh user limit`; `hopmesh invite \
                 --user {user}` prints another invite"
        ),
        CommandError::FormerUser(_) => "choose another name",
        CommandError::UserNotApproved(user) => {
            &format!("if it should, an admin runs `hopmesh user approve {user}`")
        }
        CommandError::PolicyNeeded => {
            "sign one with `hopmesh policy edit` or `hopmesh policy set FILE`; the line default = \
             \"allow\" is enough to permit that"
        }
        CommandError::UserSuspended(user) => &format!("`hopmesh user resume {user}` ends that"),
        CommandError::OwnerBlocked(_) => {
            "run the command on another admin, or give the printed root key with --root-key FILE"
        }
        CommandError::LoggedOut(_) => "the user must run `hopmesh login`",
        CommandError::UserDisputed(user) => {
            &format!("run `hopmesh user remove {user}`, and add a user for each")
        }
        CommandError::NoOwner => "an admin can give it to one with `hopmesh user assign`",
        CommandError::NoProvider => "an admin sets it up with `hopmesh sso set`",
        CommandError::NoSuchWorkload(_) => "`hopmesh sso show` lists them",
        CommandError::AddressLinked(user) => {
            &format!("if that person has left, run `hopmesh user remove {user}` first")
        }
        CommandError::Suspended(machine) => {
            &format!("`hopmesh machines show {machine}` names the user")
        }
        CommandError::HasTags(machine) => &format!("run `hopmesh tag {machine} --clear` first"),
        CommandError::HasOwner(machine, _) => &format!(
            "put the user into a group with `hopmesh group add`, or run `hopmesh user unassign \
             {machine}` first"
        ),
        CommandError::UserTerms => "use only --machine-name and --expires, or ask an admin",
        CommandError::GuestWithoutUser => "add --user USER, or run the command on the host",
        CommandError::NoAdminAnswers => {
            "try again when a machine with the role admin is online in `hopmesh machines`"
        }
        CommandError::HostSilent(host) => &format!("`hopmesh why {host}` may show the reason"),
        CommandError::Refused(UserRefusal::NotOwned) => {
            "`hopmesh user list` shows the devices of each user"
        }
        CommandError::Refused(UserRefusal::LimitReached(_)) => {
            "remove one with `hopmesh revoke MACHINE` or `hopmesh invite remove ID`, or ask an \
             admin to run `hopmesh user limit USER COUNT`"
        }
        CommandError::Refused(UserRefusal::NotHosting) => {
            "its owner can allow that with `hopmesh set guests.for_users true`"
        }
        CommandError::Refused(UserRefusal::SshDisabled) => "run `sudo hopmesh ssh enable` there",
        CommandError::Refused(UserRefusal::NoSshGrant) => {
            "ask an admin for a rule such as `to = \"node:SERVER ssh:ACCOUNT\"`"
        }
        CommandError::OtherLocalAccount(uid, user) => &format!(
            "if it should, add {user}={uid} to the list in `hopmesh get ssh.accounts` with `hopmesh set`"
        ),
        CommandError::Refused(UserRefusal::NoInternet) => {
            "leave out --full-tunnel, or choose a host from `hopmesh exit list`"
        }
        _ => return None,
    };
    Some(remedy.to_owned())
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the text of the other errors says enough"
)]
fn for_service(error: &PublishError) -> Option<String> {
    let remedy = match error {
        PublishError::Revoked => "`hopmesh status` says how it can return",
        PublishError::Taken { name, holder } => &format!(
            "choose another, publish it on {holder} again with `--allow-publisher MACHINE`, or \
             ask an admin to run `hopmesh delegate MACHINE {name}`"
        ),
        PublishError::NotShared(name) => {
            &format!("ask an admin to publish {name} with `--allow-publisher any`")
        }
        PublishError::NotPublished(..) => "`hopmesh services` lists all services",
        _ => return None,
    };
    Some(remedy.to_owned())
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the text of the other errors says enough"
)]
fn for_enrolment(error: &EnrolmentRefusal) -> Option<String> {
    let remedy = match error {
        EnrolmentRefusal::Used => "create another with `hopmesh invite`",
        EnrolmentRefusal::Expired => "create another with `hopmesh invite`",
        EnrolmentRefusal::NameTaken => {
            "choose another with --machine-name; a name that the access policy uses must be in \
             the invite"
        }
        EnrolmentRefusal::AddressTaken => "create another invite with a different --address",
        EnrolmentRefusal::Revoked => "remove its old keys with `hopmesh leave`, then join again",
        EnrolmentRefusal::Unable => "check `hopmesh status` there",
        _ => return None,
    };
    Some(remedy.to_owned())
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the text of the other errors says enough"
)]
fn for_store(error: &StoreError) -> Option<String> {
    let remedy = match error {
        StoreError::AlreadyRunning(_) => "stop it with `hopmesh down` first",
        StoreError::NotADirectory(_) => "choose another --state-dir",
        StoreError::WrongOwner { us: 0, .. } => {
            &format!("run hopmesh as that user, or change the owner with `{CHANGE_OWNER}`")
        }
        StoreError::WrongOwner { .. } => &format!(
            "run hopmesh {WITH_PRIVILEGES}; if this is its service, change the owner with \
             `{CHANGE_OWNER}`; --userspace starts a node of your own"
        ),
        StoreError::Unwritable(_, source) if source.kind() != ErrorKind::ReadOnlyFilesystem => {
            &format!(
                "run hopmesh {WITH_PRIVILEGES}, start it with --userspace, or choose another \
                 --state-dir"
            )
        }
        StoreError::Corrupt {
            is_essential: true, ..
        } => RESTORE_KEYS,
        _ => return None,
    };
    Some(remedy.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{CallError, CallErrorKind};

    #[test]
    fn only_the_remedy_names_a_command() {
        let unknown = CommandError::NoSuchGuest("nobody".parse().unwrap(), None);
        let CallError {
            message, remedy, ..
        } = unknown.into();

        assert!(!message.contains("hopmesh"), "{message}");
        assert!(remedy.unwrap().contains("hopmesh guest list"));
    }

    #[test]
    fn a_missing_root_key_has_its_own_kind_and_names_the_option() {
        let elsewhere = CommandError::RootKeyElsewhere("a".parse().unwrap());
        for error in [CommandError::NotRoot, elsewhere] {
            let CallError { kind, remedy, .. } = error.into();

            assert_eq!(kind, CallErrorKind::NeedsRootKey);
            assert!(remedy.unwrap().contains("--root-key"));
        }
    }
}
