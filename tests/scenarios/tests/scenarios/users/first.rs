//! A new user needs a policy, and a name that no earlier user has had.

use ledger::{Decision, UserChange};
use policy::files::{self, RULES};

use super::*;

impl Lab {
    /// Signs the shortest policy with which a network may have users.
    pub(crate) fn allow_everything(&mut self) {
        self.sign_rules("default = 'allow'\n");
    }

    pub(crate) fn sign_rules(&mut self, text: &str) {
        let change = |present: &_| files::with(present, RULES, text);
        self.command(ADMIN, |node, now| {
            node.access_mut().change_files(change, now)
        })
        .unwrap();
    }

    /// Gives a removed user's name to another person, as an admin with version 0.3 can.
    pub(super) fn add_namesake(&mut self, user: &str) {
        let (user, change) = (name(user), UserChange::Add);
        self.spread(
            ADMIN,
            &mut self.ledger(ADMIN),
            Decision::User { user, change },
        );
        self.run(SECOND);
    }

    fn add_user(&mut self, user: &str) -> Option<CommandError> {
        self.administer(|users, now| users.add(&name(user), vec![], None, now))
            .err()
    }
}

#[test]
fn the_first_user_needs_a_policy() {
    let mut lab = Lab::with(&["nas"]);
    assert_eq!(lab.add_user("ana"), Some(CommandError::PolicyNeeded));

    // The users of version 0.3 may have none.
    lab.add_namesake("bob");
    assert_eq!(lab.add_user("ana"), None);
}

#[test]
fn the_name_of_a_removed_user_is_not_given_again() {
    let mut lab = office();
    lab.administer(|users, now| users.remove(&name("ana"), now))
        .unwrap();

    let refusal = CommandError::FormerUser(name("ana"));
    assert_eq!(lab.add_user("ana"), Some(refusal));
}
