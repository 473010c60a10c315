//! A login gains no access by its name alone.

use policy::ssh::Login;

use super::*;

#[test]
fn the_first_provider_needs_a_policy() {
    let mut lab = Lab::with_two_admins();
    let set = lab.command(A, |node, now| {
        node.access_mut().set_provider(Some(&settings()), now)
    });
    assert_eq!(set, Err(CommandError::PolicyNeeded));
}

#[test]
fn a_login_gets_the_account_of_its_name_only_after_an_approval() {
    let mut company = Company::new();
    let rules = "default = 'allow'\n[[allow]]\nfrom = 'user:*'\nto = 'ssh:{user}'\n";
    company.lab.sign_rules(rules);
    company.provider.set("3", "deploy@corp.example", "Sales");
    let laptop = company.log_in("3").unwrap();

    let login = Login {
        account: "deploy".to_owned(),
        is_system_account: false,
        uid: 1000,
        is_owner: true,
    };
    let check = |company: &Company| {
        let node = &company.lab.node(laptop);
        (
            node.access().has_ssh_grant(),
            node.users().ssh_server("c", &login).err(),
        )
    };
    let deploy = name("deploy");
    let refusal = CommandError::UserNotApproved(deploy.clone());
    assert_eq!(check(&company), (Some(false), Some(refusal)));

    for is_first in [true, false] {
        let lab = &mut company.lab;
        let outcome = lab.command(B, |node, now| node.users_mut().approve(&deploy, now));
        let outcome = outcome.unwrap();
        assert_eq!(outcome.is_changed, is_first);
        assert!(outcome.user.sso.login().is_some(), "the login must stay");
    }
    company.run(3 * SECOND);
    assert_eq!(check(&company), (Some(true), None));
}
