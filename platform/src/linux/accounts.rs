//! Users and groups of this machine, read from `/etc/passwd` and `/etc/group`.
//!
//! NSS sources such as LDAP are not queried: that would require the C library, and a daemon that
//! controls the network must not wait for a directory server. Their users are authorized by their
//! primary group, or as root.

use std::fs;

/// The contents of the two files.
#[derive(Debug, Default)]
pub struct Accounts {
    passwd: String,
    group: String,
}

impl Accounts {
    /// Reads both files. A file that cannot be read counts as empty, so it authorizes no user.
    pub fn read() -> Self {
        let text = |path| {
            fs::read(path)
                .map(|b| String::from_utf8_lossy(&b).into_owned())
                .unwrap_or_default()
        };
        Self {
            passwd: text("/etc/passwd"),
            group: text("/etc/group"),
        }
    }

    pub fn group_id(&self, name: &str) -> Option<u32> {
        entries(&self.group)
            .find(|group| group.name == name)
            .map(|group| group.id)
    }

    /// All names of user `uid`. Several names may share a UID.
    pub fn names_of(&self, uid: u32) -> Vec<&str> {
        let users = entries(&self.passwd).filter(|user| user.id == uid && !user.name.is_empty());
        users.map(|user| user.name).collect()
    }

    /// The IDs of the groups that list any user name of `uid` as a member.
    pub fn groups_of(&self, uid: u32) -> Vec<u32> {
        let names = self.names_of(uid);
        let has_user = |group: &Entry<'_>| {
            group
                .members
                .split(',')
                .any(|member| names.contains(&member))
        };
        entries(&self.group)
            .filter(has_user)
            .map(|group| group.id)
            .collect()
    }
}

/// A user or a group.
struct Entry<'a> {
    name: &'a str,
    id: u32,
    /// Only meaningful for a group.
    members: &'a str,
}

/// Parses lines that begin like `name:password:id:member,member`. Skips all others.
fn entries(text: &str) -> impl Iterator<Item = Entry<'_>> {
    text.lines().filter_map(|line| {
        let [name, _password, id, members, ..] = line.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Entry {
            name,
            id: id.parse().ok()?,
            members,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/bash\nada:x:1000:1000::/home/ada:/bin/sh\n\
        ada2:x:1000:1000::/:/bin/sh\nbob:x:1001:1001::/home/bob:/bin/sh\n:x:1002:1::/:/bin/sh\nbroken\n";
    const GROUP: &str = "root:x:0:\nhopmesh:x:990:ada,carl\nlab:x:991:bob,ada2\nempty:x:992:\nbad:x:nine:bob\nshort:x\n";

    #[test]
    fn finds_groups_by_name_and_by_member() {
        let accounts = Accounts {
            passwd: PASSWD.into(),
            group: GROUP.into(),
        };
        assert_eq!(accounts.group_id("hopmesh"), Some(990));
        assert_eq!(accounts.group_id("hop"), None);
        assert_eq!(accounts.group_id("bad"), None);
        assert_eq!(
            accounts.groups_of(1000),
            [990, 991],
            "both names of the user must count"
        );
        assert_eq!(accounts.names_of(1000), ["ada", "ada2"]);
        assert_eq!(accounts.groups_of(1001), [991]);
        assert!(
            accounts.groups_of(1002).is_empty(),
            "an empty name must not match groups without members"
        );
        assert!(accounts.groups_of(4242).is_empty());
        assert!(Accounts::default().groups_of(0).is_empty());
    }
}
