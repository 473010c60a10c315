//! Single sign-on: who gets in. `ends` has the end of a login, and `workloads` CI jobs and pods.

mod ends;
mod names;
mod provider;
mod workloads;

use std::time::Duration;

use policy::sso::Provider;
use problem::Problem;
use wire::login::LoginRefusal;
use wire::user::{Confirmation, UserRefusal, UserRequest};
use wire::{Candidate, Invite};

use self::provider::IdentityProvider;
use crate::lab::Lab;
use crate::service::name;
use component::CommandError;
use component::state::{self, StateFile};
use membership::limits::LOGIN_ADMIN_PATIENCE;
use membership::{JoinError, LoginMethod, LoginPrompt, Renewal};
use node::LoginWork;
use users::limits::{CODE_LOGINS_MAX, LOGIN_IDLE};

const SECOND: Duration = Duration::from_secs(1);
/// The interval of the checks.
const CHECK: Duration = Duration::from_secs(20);
/// How long a login is good.
const PERIOD: Duration = Duration::from_secs(400);
/// The admins `a` and `b`, and the member `c`.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// A network, and a provider with the accounts of ana and bob.
struct Company {
    lab: Lab,
    provider: IdentityProvider,
    link: Invite,
    /// The admins and the tickets of the tasks that wait for a code.
    codes: Vec<(usize, u64)>,
}

fn settings() -> Provider {
    Provider {
        issuer: "https://id.example".into(),
        page: "https://id.example/auth".into(),
        ca: None,
        client_id: "mesh".into(),
        client_secret: None,
        scopes: vec!["openid".into()],
        asks_consent: true,
        domains: vec!["corp.example".into()],
        permitted_groups: vec![],
        claims: [].into(),
        verified_claim: "email_verified".into(),
        groups_claim: "groups".into(),
        groups: vec![("SRE".into(), "ops".into())],
        period_s: PERIOD.as_secs(),
        check_interval_s: CHECK.as_secs(),
        checks_accounts: true,
        trusts_codes: false,
    }
}

impl Company {
    fn new() -> Self {
        let mut lab = Lab::with_two_admins();
        lab.allow_everything();
        for admin in [A, B] {
            lab.command(admin, |node, _| node.users_mut().handle_login_support());
        }
        let link = lab.command(A, |node, now| {
            node.access_mut()
                .set_provider(Some(&settings()), now)
                .unwrap();
            node.users_mut().login_link(now).unwrap()
        });

        let mut provider = IdentityProvider::default();
        provider.set("1", "ana@corp.example", "SRE");
        provider.set("2", "bob@corp.example", "Sales");
        let mut company = Self {
            lab,
            provider,
            link,
            codes: vec![],
        };
        company.run(3 * SECOND);
        company
    }

    /// Lets time pass, and carries out the tasks of the admins.
    fn run(&mut self, duration: Duration) {
        for _ in 0..duration.as_secs() {
            self.lab.run(SECOND);
            for admin in [A, B] {
                while let Some(task) = self.lab.node_mut(admin).users_mut().poll_task() {
                    if matches!(task.work, LoginWork::Code(_)) {
                        self.codes.push((admin, task.ticket));
                    }
                    let outcome = self.provider.carry_out(task.work);
                    self.lab.command(admin, |node, now| {
                        node.handle_login_outcome(task.ticket, outcome, now)
                    });
                }
            }
        }
    }

    /// Lets time pass until a condition holds.
    fn run_until(&mut self, is_done: impl Fn(&Lab) -> bool) {
        for _ in 0..90 {
            if is_done(&self.lab) {
                return;
            }
            self.run(SECOND);
        }
        panic!("the login makes no progress");
    }

    fn restart(&mut self, admin: usize) {
        self.lab.restart(admin);
        let file = self.lab[admin].disk.files.get(&StateFile::Logins);
        let sessions = file.map_or(vec![], |bytes| state::decode(bytes).unwrap());
        self.lab.command(admin, |node, now| {
            node.users_mut().handle_login_support();
            node.users_mut().restore_logins(sessions, now);
        });
    }

    /// Makes the link name only this machine.
    fn enter_through(&mut self, at: usize) {
        let address: Option<Candidate> = self.lab.remote(at).candidate();
        self.link.addresses = Vec::from_iter(address);
    }

    /// Begins the login of a new machine. Returns its position among the applicants.
    fn begin(&mut self, method: LoginMethod) -> usize {
        let machine = format!("laptop{}", self.lab.applicants);
        let applicant = self.lab.apply(&self.link, &machine);
        self.lab
            .world
            .with_joiner(applicant, |joiner, now| joiner.handle_login(method, now));
        applicant
    }

    fn next_prompt(&mut self, applicant: usize) -> LoginPrompt {
        self.run_until(|lab| !lab[applicant].outputs.prompts.is_empty());
        self.lab[applicant].outputs.prompts.remove(0)
    }

    fn deliver(&mut self, applicant: usize, code: String) {
        self.lab
            .world
            .with_joiner(applicant, |joiner, now| joiner.handle_grant(code, now));
    }

    /// Waits for the end of a login, and starts the node of an admitted machine.
    fn finish(&mut self, applicant: usize) -> Result<usize, JoinError> {
        self.run_until(|lab| lab[applicant].joined.is_some());
        if let Some(Err(error)) = self.lab.outcome(applicant) {
            return Err(error);
        }
        let at = self.lab.move_in(applicant);
        self.run(3 * SECOND);
        Ok(at)
    }

    /// A person logs in with the browser of a new machine.
    fn log_in(&mut self, subject: &str) -> Result<usize, JoinError> {
        let applicant = self.begin(LoginMethod::Browser);
        let request = self.next_prompt(applicant);
        let code = self.provider.authorize(subject, request);
        self.deliver(applicant, code);
        self.finish(applicant)
    }

    /// A person enters the latest code.
    fn enter_code(&mut self, subject: &str) {
        let (admin, ticket) = self.codes.pop().unwrap();
        let tokens = self.provider.tokens(subject);
        self.lab.command(admin, |node, now| {
            node.handle_login_outcome(ticket, tokens, now)
        });
    }

    /// A person enters the code of a new machine. Returns that, and the confirmation that it shows.
    fn log_in_with_code(&mut self, subject: &str) -> (usize, Confirmation) {
        let applicant = self.begin(LoginMethod::Code);
        let prompt = self.next_prompt(applicant);
        assert!(matches!(prompt, LoginPrompt::EnterCode { .. }));
        self.enter_code(subject);

        let LoginPrompt::Confirm {
            user,
            admin,
            machine,
        } = self.next_prompt(applicant)
        else {
            panic!("the machine must ask for a confirmation");
        };
        let admin = self.lab.id(if admin == name("a") { A } else { B });
        (
            applicant,
            Confirmation {
                user,
                admin,
                machine,
            },
        )
    }

    /// Sends a confirmation without the checks of the sender's own node.
    fn confirm(&mut self, at: usize, confirmation: &Confirmation) -> Result<(), CommandError> {
        let request = UserRequest::ConfirmLogin(confirmation.clone());
        self.lab
            .command(at, |node, now| node.users_mut().ask(request, now))?;
        self.run_until(|lab| !lab[at].outputs.answers.is_empty());
        self.lab[at].outputs.answers.remove(0).map(drop)
    }

    /// A person logs in with the browser of a member.
    fn renew(&mut self, at: usize, subject: &str) -> Result<(), JoinError> {
        let state = |lab: &Lab| lab.node(at).users().renewal().cloned().unwrap();
        self.lab
            .command(at, |node, now| {
                node.users_mut().renew_login(LoginMethod::Browser, now)
            })
            .unwrap();
        self.run_until(|lab| state(lab) != Renewal::Running(None));

        if let Renewal::Running(Some(request)) = state(&self.lab) {
            let code = self.provider.authorize(subject, request);
            self.lab
                .command(at, |node, now| node.users_mut().handle_grant(code, now));
        }
        self.run_until(|lab| !matches!(state(lab), Renewal::Running(_)));
        if let Renewal::Failed(error) = state(&self.lab) {
            return Err(error);
        }
        self.run(3 * SECOND);
        Ok(())
    }

    /// The user of a machine and that user's groups, as the member `c` sees them.
    fn owner_of(&self, at: usize) -> Option<String> {
        let owner = self
            .lab
            .node(C)
            .membership()
            .members()
            .user_of(&self.lab.id(at))?;
        let names = [&owner.user].into_iter().chain(&owner.groups);
        Some(Vec::from_iter(names.map(ToString::to_string)).join(" "))
    }

    fn has_access(&mut self, at: usize) -> bool {
        self.lab.send(at, C, b"hello");
        self.run(2 * SECOND);
        !self.lab.received(C).is_empty()
    }
}

fn refused(refusal: LoginRefusal) -> Result<usize, JoinError> {
    Err(refusal.into())
}

#[test]
fn a_login_creates_the_user_with_the_mapped_groups_and_a_second_one_finds_that_user() {
    let mut company = Company::new();
    let laptop = company.log_in("1").unwrap();
    let desk = company.log_in("1").unwrap();
    let tower = company.log_in("2").unwrap();

    let owners = [laptop, desk, tower].map(|at| company.owner_of(at).unwrap());
    assert_eq!(owners, ["ana ops", "ana ops", "bob"]);
    assert!(company.has_access(laptop));
}

#[test]
fn any_admin_serves_a_login_through_any_member() {
    let mut company = Company::new();
    company.lab.pause(A);
    company.enter_through(C);

    let laptop = company.log_in("1").unwrap();
    assert!(company.has_access(laptop));
}

#[test]
fn a_login_survives_the_loss_of_every_third_datagram() {
    let mut company = Company::new();
    let mut random = wire::SplitMix64::new(1);
    company.lab.lose(move |_| random.below(3) == 0);
    assert!(company.log_in("1").is_ok());
}

#[test]
fn a_member_in_the_middle_reads_no_code() {
    let mut company = Company::new();
    company.enter_through(C);
    let applicant = company.begin(LoginMethod::Browser);
    let request = company.next_prompt(applicant);
    let code = company.provider.authorize("1", request);
    company.deliver(applicant, code.clone());
    company.finish(applicant).unwrap();

    let has_code = |bytes: &[u8]| bytes.windows(16).any(|it| it == &code.as_bytes()[..16]);
    assert!(
        !company
            .lab
            .sent()
            .iter()
            .any(|flight| has_code(&flight.bytes))
    );
}

#[test]
fn a_stolen_authorization_code_admits_no_other_machine() {
    let mut company = Company::new();
    let victim = company.begin(LoginMethod::Browser);
    let request = company.next_prompt(victim);
    let code = company.provider.authorize("1", request);

    let thief = company.begin(LoginMethod::Browser);
    company.next_prompt(thief);
    company.deliver(thief, code);
    assert_eq!(company.finish(thief), refused(LoginRefusal::ForeignToken));
}

#[test]
fn an_authorization_code_goes_to_no_second_admin() {
    let mut company = Company::new();
    company.enter_through(C);
    let applicant = company.begin(LoginMethod::Browser);
    let request = company.next_prompt(applicant);
    let code = company.provider.authorize("1", request);
    company.deliver(applicant, code);

    let lab = &mut company.lab;
    let redeems = |lab: &mut Lab, admin: usize| {
        let mut logins = lab.node_mut(admin).users_mut();
        let mut tasks = std::iter::from_fn(|| logins.poll_task());
        tasks.any(|task| matches!(task.work, LoginWork::Redeem { .. }))
    };
    lab.run(2 * SECOND);
    let first = [A, B].into_iter().find(|admin| redeems(lab, *admin));
    lab.pause(first.unwrap());

    lab.run(6 * LOGIN_ADMIN_PATIENCE);
    assert!(!redeems(lab, A) && !redeems(lab, B));
}

#[test]
fn a_joiner_opens_no_other_page_than_that_of_its_link() {
    let mut company = Company::new();
    let hostile = Provider {
        page: "https://evil.example/auth".into(),
        ..settings()
    };
    company
        .lab
        .command(A, |node, now| {
            node.access_mut().set_provider(Some(&hostile), now)
        })
        .unwrap();
    company.run(3 * SECOND);

    let applicant = company.begin(LoginMethod::Browser);
    assert_eq!(company.finish(applicant), Err(JoinError::OtherLoginPage));
    assert_eq!(company.lab[applicant].outputs.prompts, []);
}

#[test]
fn a_joiner_ignores_a_former_admin_that_its_link_names() {
    let mut company = Company::new();
    // `b` does not learn that it is no admin any more.
    company.lab.pause(B);
    company
        .lab
        .command(A, |node, now| node.membership_mut().demote("b", now))
        .unwrap();
    company.link = company
        .lab
        .command(A, |node, now| node.users_mut().login_link(now).unwrap());
    for at in [A, C] {
        company.lab.pause(at);
    }
    company.restart(B);

    company.enter_through(B);
    let applicant = company.begin(LoginMethod::Browser);
    assert_eq!(company.finish(applicant), Err(JoinError::NoAnswer));
}

#[test]
fn a_changed_address_neither_loses_a_user_nor_gains_one() {
    let mut company = Company::new();
    company.log_in("1").unwrap();
    company.provider.set("1", "ana.new@corp.example", "SRE");
    company.provider.set("2", "ana@corp.example", "Sales");

    assert_eq!(company.log_in("2"), refused(LoginRefusal::NameTaken));
    let desk = company.log_in("1").unwrap();
    assert_eq!(company.owner_of(desk).unwrap(), "ana ops");
}

#[test]
fn an_account_gets_an_existing_user_only_if_an_admin_links_them() {
    let mut company = Company::new();
    let ana = name("ana");
    company
        .lab
        .command(A, |node, now| node.users_mut().add(&ana, vec![], None, now))
        .unwrap();
    company.run(SECOND);
    assert_eq!(company.log_in("1"), refused(LoginRefusal::NameTaken));

    let address = Some("Ana@corp.example");
    company
        .lab
        .command(A, |node, now| node.users_mut().link(&ana, address, now))
        .unwrap();
    company.run(SECOND);
    let laptop = company.log_in("1").unwrap();
    assert_eq!(company.owner_of(laptop).unwrap(), "ana ops");
}

#[test]
fn a_removed_user_does_not_return_with_another_address() {
    let mut company = Company::new();
    company.log_in("1").unwrap();
    company
        .lab
        .command(A, |node, now| node.users_mut().remove(&name("ana"), now))
        .unwrap();
    company.run(3 * SECOND);

    company.provider.set("1", "eve@corp.example", "SRE");
    assert_eq!(company.log_in("1"), refused(LoginRefusal::Blocked));
}

#[test]
fn a_refused_login_writes_nothing() {
    let mut company = Company::new();
    let entries = company.lab.ledger(A).len();
    company.provider.set("3", "eve@evil.example", "SRE");
    assert_eq!(company.log_in("3"), refused(LoginRefusal::NotPermitted));

    company.provider.withholds_refresh_tokens = true;
    assert_eq!(company.log_in("1"), refused(LoginRefusal::NoRefreshToken));
    company.provider.is_down = true;
    assert_eq!(
        company.log_in("1"),
        refused(LoginRefusal::ProviderUnreachable)
    );
    assert_eq!(company.lab.ledger(A).len(), entries);
}

#[test]
fn a_login_keeps_to_the_limit_of_devices() {
    let mut company = Company::new();
    company.log_in("1").unwrap();
    company
        .lab
        .command(A, |node, now| {
            node.users_mut().set_limit(&name("ana"), 1, now)
        })
        .unwrap();
    company.run(SECOND);
    assert_eq!(company.log_in("1"), refused(LoginRefusal::LimitReached));
}

#[test]
fn a_code_that_an_attacker_has_sent_to_the_victim_admits_nothing_without_the_victims_machine() {
    let mut company = Company::new();
    let victim = company.log_in("1").unwrap();
    let colleague = company.log_in("2").unwrap();
    let entries = company.lab.ledger(A).len();

    let (applicant, confirmation) = company.log_in_with_code("1");
    let as_colleague = Confirmation {
        user: name("bob"),
        ..confirmation.clone()
    };
    assert_eq!(
        company.confirm(colleague, &confirmation),
        Err(UserRefusal::NotOwned.into())
    );
    assert_eq!(
        company.confirm(colleague, &as_colleague),
        Err(UserRefusal::NoSuchLogin.into())
    );
    // A former admin could show the attacker's code on a machine that the victim really adds.
    let of_victim = Confirmation {
        machine: wire::login::fingerprint(&company.lab.id(victim)),
        ..confirmation.clone()
    };
    assert_eq!(
        company.confirm(victim, &of_victim),
        Err(UserRefusal::NoSuchLogin.into())
    );
    company.run(2 * LOGIN_IDLE);
    assert!(company.lab[applicant].joined.is_none());
    assert_eq!(company.lab.ledger(A).len(), entries);

    company.confirm(victim, &confirmation).unwrap();
    let server = company.finish(applicant).unwrap();
    assert_eq!(company.owner_of(server).unwrap(), "ana ops");
}

#[test]
fn strangers_cannot_make_an_admin_wait_for_more_than_a_few_codes() {
    let mut company = Company::new();
    company.lab.pause(B);
    for _ in 0..CODE_LOGINS_MAX + 2 {
        company.begin(LoginMethod::Code);
    }
    company.run(10 * SECOND);
    assert!(company.codes.len() > CODE_LOGINS_MAX);

    let logins = company.lab.node(A).users();
    let running = company
        .codes
        .iter()
        .filter(|(_, ticket)| logins.waits_for(*ticket));
    assert_eq!(running.count(), CODE_LOGINS_MAX);
    assert!(company.log_in("1").is_ok());
}
