//! A server believes a client only about that client's own local accounts.

use wire::user::{SshCredentials, SshRequest, UserRefusal, UserRequest};

use super::*;
use node::{Granted, SshLogin};

impl Lab {
    /// Asks the server for a certificate, like a client that skips its own check. Returns the login
    /// that the server's caller has certified.
    fn log_in(&mut self, at: usize, account: &str) -> Result<SshLogin, CommandError> {
        let request = UserRequest::Ssh(SshRequest {
            server: self.id(NAS),
            account: account.to_owned(),
            uid: 1000,
            is_owner: true,
            key: [1; 32].into(),
        });
        self.command(at, |node, now| node.users_mut().ask(request, now))?;
        self.run(SECOND / 4);

        let login = self.command(NAS, |node, _| {
            let request = node.users_mut().poll_ssh()?;
            let credentials = SshCredentials {
                certificate: vec![2; 800].into(),
                host_key: vec![3; 172].into(),
            };
            node.users_mut().certify(&request, Ok(credentials));
            Some(request.login)
        });
        self.run(SECOND);

        let granted = self[at].outputs.answers.remove(0)?;
        assert!(matches!(granted, Granted::Ssh(_)));
        Ok(login.unwrap())
    }

    fn may_stay(&self, login: &SshLogin) -> bool {
        let users = self.node(NAS).users();
        users.check_ssh_login(login).is_ok()
    }
}

#[test]
fn the_server_certifies_only_what_its_policy_grants() {
    let mut lab = office();
    let refusal = Err(CommandError::Refused(UserRefusal::NoSshGrant));
    assert_eq!(lab.log_in(LAPTOP, "root"), refusal);

    lab.set_rules(&[("user:ana", "node:nas ssh:*")]);
    let login = lab.log_in(LAPTOP, "root").unwrap();
    assert_eq!(login.user, Some(name("ana")));
    assert_eq!(lab.log_in(TOWER, "root"), refusal);
    assert_eq!(lab.log_in(LAPTOP, "a\nroot"), refusal);
}

#[test]
fn a_login_ends_with_its_user_its_machine_or_its_rule() {
    let changes: [fn(&mut Lab); 4] = [
        |lab| drop(lab.administer(|users, now| users.suspend(&name("ana"), now))),
        |lab| drop(lab.administer(|users, now| users.remove(&name("ana"), now))),
        |lab| drop(lab.administer(|users, now| users.assign("laptop", Some(name("bob")), now))),
        |lab| lab.set_rules(&[("user:*", "node:nas")]),
    ];
    for change in changes {
        let mut lab = office();
        lab.set_rules(&[("user:*", "ssh:root")]);
        let login = lab.log_in(LAPTOP, "root").unwrap();

        lab.restart(NAS);
        assert!(lab.may_stay(&login), "a restart must end no session");
        lab.run(10 * SECOND);
        change(&mut lab);
        assert!(!lab.may_stay(&login));
    }
}
