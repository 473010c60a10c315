//! Decides what each caller may do.
//!
//! Every user can connect to the socket. The kernel identifies the user of each connection, and
//! each method is authorized before its request is parsed.

use config::Permission;
use platform::accounts::Accounts;
use platform::advice::{BECOME_OPERATOR, ROOT, WITH_PRIVILEGES};
use platform::paths::CALLER_FOLDERS;
use platform::service::GROUP;
use platform::socket::{Connection, Credentials};
use tonic::Status;

use super::programs::{Permissions, permissions_of};

/// Maximum length of an account's name in the log, in bytes: that of `useradd`.
const ACCOUNT_LENGTH_MAX: usize = 32;

/// The callers that a method accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Only root and the daemon's own user, who can read the daemon's keys from the state
    /// directory. Members of the group can control the daemon, but that right can be revoked; a
    /// copied key cannot.
    Owner,
    /// Also members of the group [`GROUP`].
    Operator,
    /// Also the users of programs with this permission.
    Program(Permission),
    /// Every user, as a viewer. Operators, and programs with this permission, are not limited as
    /// viewers are. The method must change nothing, and return no secret.
    Viewer(Option<Permission>),
    /// Operators, and the users in `desktop.users`. The method must not change the network.
    Desktop,
    /// Every user, with the limits of a viewer, even if viewers are not admitted. The method must
    /// act only for the caller's own account.
    Everyone,
}

/// The user of a connection, according to the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Caller {
    /// Effective user ID, if the kernel provides it.
    pub(crate) uid: Option<u32>,
    rights: Rights,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Rights {
    Owner,
    Operator,
    /// The user of a program, or any other user.
    Program(Permissions),
}

impl Caller {
    /// Identifies the process at the other end of `connection`. The account files are read again
    /// for each connection, so that new members of the group need not wait for a restart. Root and
    /// the daemon's own user do not need them.
    pub(super) fn of(connection: &Connection, daemon_uid: u32) -> Self {
        let Some(Credentials { uid, gid }) = connection.peer() else {
            return Self {
                uid: None,
                rights: Rights::Program(Permissions::default()),
            };
        };
        let rights = rights(uid, &[], daemon_uid, None).unwrap_or_else(|| {
            let accounts = Accounts::read();
            let groups = [accounts.groups_of(uid), vec![gid]].concat();
            let program =
                || Rights::Program(permissions_of(&accounts.names_of(uid), CALLER_FOLDERS));
            rights(uid, &groups, daemon_uid, accounts.group_id(GROUP)).unwrap_or_else(program)
        });
        Self {
            uid: Some(uid),
            rights,
        }
    }

    /// For the fuzzer: root, an operator, or a user without rights.
    pub(crate) fn of_kind(kind: u8) -> Self {
        let (uid, rights) = match kind % 3 {
            0 => (0, Rights::Owner),
            1 => (1000, Rights::Operator),
            _ => (1001, Rights::Program(Permissions::default())),
        };
        Self {
            uid: Some(uid),
            rights,
        }
    }

    /// Whether the caller is root.
    pub(crate) fn is_root(&self) -> bool {
        self.uid == Some(0)
    }

    /// Whether the caller can read the node's keys.
    pub(crate) fn has_keys(&self) -> bool {
        self.rights == Rights::Owner
    }

    /// The name of the caller's account, for the log. Root may name the account that has run sudo.
    pub(crate) fn account(&self, sudo_user: Option<&str>) -> Option<String> {
        let uid = self.uid?;
        if self.is_root() {
            let person = sudo_user.filter(|name| is_account_name(name));
            return Some(person.unwrap_or("root").to_owned());
        }

        let accounts = Accounts::read();
        let names = accounts.names_of(uid);
        let name = names.iter().find(|name| is_account_name(name));
        Some(name.map_or_else(|| format!("uid/{uid}"), ToString::to_string))
    }

    /// The user ID of a program, which sees only its own objects. `None` for callers who control
    /// the daemon.
    pub(crate) fn program(&self) -> Option<u32> {
        matches!(self.rights, Rights::Program(_)).then(|| self.uid.unwrap_or(u32::MAX))
    }

    /// Whether the caller has no rights beyond those of every user.
    pub(super) fn is_unprivileged(&self) -> bool {
        matches!(&self.rights, Rights::Program(Permissions { allow, .. }) if allow.is_empty())
    }

    /// Like [`Caller::check`], as if there were no viewers and no desktop users.
    pub(crate) fn check_own_rights(&self, access: Access) -> Result<(), Status> {
        match access {
            Access::Viewer(permission) => {
                self.check(permission.map_or(Access::Operator, Access::Program))
            }
            Access::Desktop | Access::Everyone => self.check(Access::Operator),
            Access::Owner | Access::Operator | Access::Program(_) => self.check(access),
        }
    }

    /// Returns `PERMISSION_DENIED` with an explanation, unless the caller may call a method with
    /// this access.
    pub(super) fn check(&self, access: Access) -> Result<(), Status> {
        let refusal = match (&self.rights, access) {
            (Rights::Owner, _) | (_, Access::Viewer(_) | Access::Desktop | Access::Everyone) => {
                return Ok(());
            }
            (Rights::Operator, Access::Operator | Access::Program(_)) => return Ok(()),
            (Rights::Program(Permissions { allow, .. }), Access::Program(needed))
                if allow.contains(&needed) =>
            {
                return Ok(());
            }
            (_, Access::Owner) => {
                format!(
                    "only {ROOT} may do this, because it handles the root key: run it {WITH_PRIVILEGES}"
                )
            }
            (Rights::Program(Permissions { allow, .. }), Access::Program(needed))
                if !allow.is_empty() =>
            {
                let folder = administrators_folder();
                format!(
                    "{} may not do this: add \"{needed}\" to `allow` in its file in {folder}",
                    self.name()
                )
            }
            (Rights::Program(_), Access::Operator | Access::Program(_)) => {
                let advice = BECOME_OPERATOR;
                format!("{} may not control this daemon: {advice}", self.name())
            }
        };

        Err(Status::permission_denied(refusal))
    }

    /// Returns `PERMISSION_DENIED` with an explanation, unless the caller may write this
    /// application record.
    pub(crate) fn check_record(&self, name: &str) -> Result<(), Status> {
        let mut parts = name.split('/');
        let namespace = parts.next().unwrap_or_default();
        self.check_namespace(namespace)?;

        // Programs share this namespace, and the node acts on their behalf. So each may use only
        // `replicas/PURPOSE/NAMESPACE/…` with a namespace of its own.
        if namespace == "replicas" {
            let own = parts.nth(1).filter(|own| *own != namespace);
            self.check_namespace(own.unwrap_or("NAMESPACE"))?;
        }
        Ok(())
    }

    fn check_namespace(&self, namespace: &str) -> Result<(), Status> {
        match &self.rights {
            Rights::Program(Permissions { namespaces, .. }) if !namespaces.contains(namespace) => {
                let folder = administrators_folder();
                Err(Status::permission_denied(format!(
                    "{} may not write records in the namespace {namespace}: add \"{namespace}\" \
                     to `namespaces` in its file in {folder}",
                    self.name()
                )))
            }
            Rights::Owner | Rights::Operator | Rights::Program(_) => Ok(()),
        }
    }

    /// The user in messages.
    fn name(&self) -> String {
        self.uid
            .map_or_else(|| "an unknown user".to_owned(), |uid| format!("user {uid}"))
    }
}

/// Whether a list of names and IDs from the configuration has a user.
pub(crate) fn is_listed(uid: u32, users: &[String]) -> bool {
    if users.is_empty() {
        return false;
    }
    let accounts = Accounts::read();
    let names = accounts.names_of(uid);
    users
        .iter()
        .any(|user| user.parse() == Ok(uid) || names.iter().any(|name| name == user))
}

/// Whether a name is short and plain enough for the log.
fn is_account_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    (1..=ACCOUNT_LENGTH_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}

/// The folder in which the administrator permits more to a program.
fn administrators_folder() -> &'static str {
    CALLER_FOLDERS
        .first()
        .unwrap_or(&"a folder that only Linux and macOS have")
}

/// The rights of a user in these groups, or `None` if the user is neither the owner nor an
/// operator. `group` is the ID of [`GROUP`], if that exists.
fn rights(uid: u32, groups: &[u32], daemon_uid: u32, group: Option<u32>) -> Option<Rights> {
    if [0, daemon_uid].contains(&uid) {
        Some(Rights::Owner)
    } else {
        group
            .filter(|group| groups.contains(group))
            .map(|_| Rights::Operator)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::control) fn owner() -> Caller {
        Caller {
            uid: Some(0),
            rights: Rights::Owner,
        }
    }

    /// A user of no program, or of one with these permissions.
    pub(in crate::control) fn user(uid: u32, permissions: &[Permission]) -> Caller {
        let allow = permissions.iter().copied().collect();
        Caller {
            uid: Some(uid),
            rights: Rights::Program(Permissions {
                allow,
                ..Permissions::default()
            }),
        }
    }

    #[test]
    fn only_root_the_daemons_user_and_the_group_are_authorized() {
        let daemon = 500;
        let hopmesh = Some(990);
        for (uid, groups, expected) in [
            (0, &[0][..], Some(Rights::Owner)),
            (500, &[500], Some(Rights::Owner)),
            (1000, &[990], Some(Rights::Operator)),
            (1000, &[27, 990, 1000], Some(Rights::Operator)),
            (1000, &[27, 1000], None),
            (1000, &[500, 500], None),
            (990, &[1000], None),
            (u32::MAX, &[0, 0], None),
        ] {
            assert_eq!(
                rights(uid, groups, daemon, hopmesh),
                expected,
                "{uid} {groups:?}"
            );
        }
        assert_eq!(
            rights(1000, &[0, 0], daemon, None),
            None,
            "without a group, no user may get the rights of its members"
        );
    }

    #[test]
    fn a_denial_names_the_caller_and_the_solution() {
        let status = user(1000, &[]).check(Access::Operator).unwrap_err();
        assert_eq!(status.code(), tonic::Code::PermissionDenied);
        assert_eq!(
            status.message(),
            "user 1000 may not control this daemon: use sudo, or join the group hopmesh"
        );
        let unknown = Caller {
            uid: None,
            ..user(0, &[])
        };
        assert!(unknown.check(Access::Operator).is_err());
        assert!(!unknown.is_root());
    }

    #[test]
    fn only_root_can_name_another_account() {
        let account = |caller: Caller, sudo_user| caller.account(sudo_user).unwrap();

        assert_eq!(account(owner(), None), "root");
        assert_eq!(account(owner(), Some("ana")), "ana");
        assert_eq!(account(owner(), Some("ana revoked nas")), "root");
        assert_eq!(account(user(47_110, &[]), Some("ana")), "uid/47110");
    }

    #[test]
    fn each_access_admits_its_callers() {
        let [owner, operator] = [Rights::Owner, Rights::Operator].map(|rights| Caller {
            uid: Some(1000),
            rights,
        });
        let hub = user(990, &[Permission::WhoIs]);
        let [whois, watch] = [Permission::WhoIs, Permission::Watch].map(Access::Program);
        for (access, admitted) in [
            (Access::Owner, [true, false, false]),
            (Access::Operator, [true, true, false]),
            (whois, [true, true, true]),
            (watch, [true, true, false]),
        ] {
            let callers = [&owner, &operator, &hub];
            assert_eq!(
                callers.map(|caller| caller.check(access).is_ok()),
                admitted,
                "{access:?}"
            );
        }
        let refusal = hub.check(watch).unwrap_err();
        assert_eq!(
            refusal.message(),
            "user 990 may not do this: add \"watch\" to `allow` in its file in /etc/hopmesh/callers"
        );
        assert!(
            operator
                .check(Access::Owner)
                .unwrap_err()
                .message()
                .ends_with("run it with sudo")
        );
    }

    #[test]
    fn a_program_cannot_reserve_or_lease_for_another_program() {
        let permissions = Permissions {
            allow: [Permission::Records].into(),
            namespaces: ["jobs".to_owned(), "replicas".to_owned()].into(),
        };
        let jobs = Caller {
            uid: Some(990),
            rights: Rights::Program(permissions),
        };

        assert!(jobs.check_record("replicas/leased/jobs/0").is_ok());
        for name in [
            "replicas/leased/hub/0",
            "replicas/reserve/work/0",
            "replicas/leased/replicas/0",
            "replicas/other",
        ] {
            assert!(jobs.check_record(name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_program_writes_records_only_in_its_namespaces() {
        let permissions = Permissions {
            allow: [Permission::Records].into(),
            namespaces: ["hub".to_owned()].into(),
        };
        let hub = Caller {
            uid: Some(990),
            rights: Rights::Program(permissions),
        };
        assert!(hub.check_namespace("hub").is_ok());
        let refusal = hub.check_namespace("work").unwrap_err();
        assert_eq!(refusal.code(), tonic::Code::PermissionDenied);
        assert_eq!(
            refusal.message(),
            "user 990 may not write records in the namespace work: add \"work\" to `namespaces` \
             in its file in /etc/hopmesh/callers"
        );
        assert!(
            user(990, &[Permission::Records])
                .check_namespace("hub")
                .is_err()
        );
        for rights in [Rights::Owner, Rights::Operator] {
            assert!(
                Caller {
                    uid: Some(1000),
                    rights
                }
                .check_namespace("work")
                .is_ok()
            );
        }
    }

    #[tokio::test]
    async fn our_own_process_is_the_daemons_user() {
        let (ours, _theirs) = tokio::net::UnixStream::pair().unwrap();
        let uid = rustix::process::geteuid().as_raw();
        assert_eq!(
            Caller::of(&ours.into(), uid),
            Caller {
                uid: Some(uid),
                rights: Rights::Owner
            }
        );
    }
}
