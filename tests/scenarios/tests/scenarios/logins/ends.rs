//! The end of a login, and its renewal.

use super::*;

/// Enough for a check, and for its entry to spread.
const AFTER_CHECK: Duration = Duration::from_secs(CHECK.as_secs() + 10);

impl Company {
    fn has_problem(&self, at: usize, is_wanted: impl Fn(&Problem) -> bool) -> bool {
        self.lab.view(at).problems.iter().any(is_wanted)
    }
}

#[test]
fn a_disabled_account_loses_all_its_machines_also_after_a_restart_of_the_admins() {
    let mut company = Company::new();
    let machines = ["1", "1", "2"].map(|subject| company.log_in(subject).unwrap());
    company.run(3 * CHECK);
    company.restart(A);
    company.restart(B);
    company.run(AFTER_CHECK);
    assert_eq!(machines.map(|at| company.has_access(at)), [true; 3]);

    company.provider.disable("1");
    company.run(AFTER_CHECK);
    assert_eq!(
        machines.map(|at| company.has_access(at)),
        [false, false, true]
    );
    assert!(company.has_problem(machines[0], |it| matches!(it, Problem::LoginEnded { .. })));
    assert_eq!(
        company.renew(machines[0], "1"),
        Err(LoginRefusal::Denied.into())
    );
}

#[test]
fn groups_and_domains_follow_the_provider_without_a_new_login() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    company.provider.set("1", "ana@corp.example", "Sales");
    company.run(AFTER_CHECK);
    assert_eq!(company.owner_of(laptop).unwrap(), "ana");

    company.provider.set("1", "ana@alumni.example", "Sales");
    company.run(AFTER_CHECK);
    assert!(!company.has_access(laptop));
}

#[test]
fn status_warns_before_the_end_and_a_renewal_brings_all_machines_back() {
    let mut company = Company::new();
    let machines = ["1", "1"].map(|subject| company.log_in(subject).unwrap());
    let is_warning = |it: &Problem| matches!(it, Problem::LoginEndsSoon { .. });
    company.run(PERIOD / 2);
    assert!(!company.has_problem(machines[0], is_warning));

    company.run(PERIOD * 3 / 8);
    assert!(company.has_problem(machines[0], is_warning) && company.has_access(machines[0]));
    company.run(PERIOD / 8 + AFTER_CHECK);
    assert_eq!(machines.map(|at| company.has_access(at)), [false; 2]);

    company.renew(machines[0], "1").unwrap();
    company.run(AFTER_CHECK);
    assert_eq!(machines.map(|at| company.has_access(at)), [true; 2]);
}

#[test]
fn members_keep_working_while_the_provider_is_down_and_get_time_to_log_in_afterwards() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    company.provider.is_down = true;
    company.run(PERIOD + 2 * CHECK);
    assert!(company.has_access(laptop));
    assert!(company.has_problem(A, |it| matches!(it, Problem::ProviderFails { .. })));

    company.provider.is_down = false;
    company.run(CHECK - 5 * SECOND);
    assert!(company.has_access(laptop));
    company.run(2 * AFTER_CHECK);
    assert!(!company.has_access(laptop));
}

#[test]
fn members_keep_working_while_all_admins_are_off() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    for admin in [A, B] {
        company.lab.pause(admin);
    }
    company.run(PERIOD + 2 * CHECK);
    assert!(company.has_access(laptop));
}

#[test]
fn one_admin_with_a_fast_clock_ends_no_login() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    company.lab.set_clock(B, 365 * 24 * 3600);
    company.run(3 * AFTER_CHECK);
    assert!(company.has_access(laptop));
}

#[test]
fn a_colleagues_account_renews_nothing_on_a_machine() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    assert_eq!(
        company.renew(laptop, "2"),
        Err(LoginRefusal::OtherOwner.into())
    );
}

#[test]
fn the_only_admin_renews_the_login_of_its_own_user() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    company
        .lab
        .command(A, |node, now| {
            node.users_mut().assign("a", Some(name("ana")), now)
        })
        .unwrap();
    company.lab.pause(B);
    company.run(PERIOD + AFTER_CHECK);
    assert!(!company.has_access(laptop));

    company.lab.lose(|_| true);
    company.renew(A, "1").unwrap();
    company.lab.lose(|_| false);
    company.run(AFTER_CHECK);
    assert!(company.has_access(laptop));
}

#[test]
fn no_refresh_token_goes_to_another_provider() {
    let mut company = Company::new();
    company.log_in("1").unwrap();
    let other = Provider {
        issuer: "https://other.example".into(),
        ..settings()
    };
    company
        .lab
        .command(A, |node, now| {
            node.access_mut().set_provider(Some(&other), now)
        })
        .unwrap();

    company.lab.run(AFTER_CHECK);
    for admin in [A, B] {
        let mut logins = company.lab.node_mut(admin).users_mut();
        let mut tasks = std::iter::from_fn(|| logins.poll_task());
        assert!(tasks.all(|task| matches!(task.work, LoginWork::Probe(_))));
    }
}

#[test]
fn a_renewal_through_an_admin_that_then_goes_away_evades_no_check() {
    let mut company = Company::new();
    company.lab.pause(B);
    let laptop = company.log_in("1").unwrap();
    company.restart(B);
    company.run(10 * SECOND);

    company.lab.pause(A);
    company.renew(laptop, "1").unwrap();
    company.restart(A);
    company.run(AFTER_CHECK);
    company.lab.pause(B);
    company.run(4 * CHECK);
    assert!(company.has_access(laptop));

    company.provider.disable("1");
    company.run(AFTER_CHECK);
    assert!(!company.has_access(laptop));
}

#[test]
fn an_admin_that_has_lost_a_refresh_token_says_so() {
    let mut company = Company::new();
    company.lab.pause(B);
    let laptop = company.log_in("1").unwrap();
    let is_unchecked = |it: &Problem| matches!(it, Problem::LoginsUnchecked { .. });

    company.lab[A].disk.files.remove(&StateFile::Logins);
    company.restart(A);
    company.run(AFTER_CHECK);
    assert!(company.has_problem(A, is_unchecked));

    company.renew(laptop, "1").unwrap();
    assert!(!company.has_problem(A, is_unchecked));
}
