//! CI jobs and pods.

use policy::sso::Workload;

use super::*;

impl Company {
    /// A company whose project 42 gets the tag `ci`.
    fn with_workload() -> Self {
        let mut company = Self::new();
        company.set_workload(Some(&Workload {
            issuer: "https://ci.example".into(),
            keys: None,
            ca: None,
            claims: [("project".into(), "42".into())].into(),
            tags: vec!["ci".into()],
        }));
        company
    }

    fn set_workload(&mut self, workload: Option<&Workload>) {
        self.lab
            .command(A, |node, now| {
                node.access_mut().set_workload(&name("ci"), workload, now)
            })
            .unwrap();
        self.run(3 * SECOND);
    }

    /// A token with these claims, which expires after this many seconds.
    fn token(&self, claims: &str, life_s: u64) -> String {
        format!("{claims} exp={}", self.lab.unix_s() + life_s)
    }

    fn show(&mut self, token: &str) -> Result<usize, JoinError> {
        let applicant = self.begin(LoginMethod::Token(token.to_owned().into()));
        self.finish(applicant)
    }
}

#[test]
fn a_token_with_the_required_claims_gives_an_ephemeral_member_with_tags() {
    let mut company = Company::with_workload();
    // It needs several datagrams.
    let token = company.token(&format!("project=42 padding={}", "x".repeat(5000)), 600);
    let job = company.show(&token).unwrap();

    let own = company.lab.view(job).own;
    assert!(own.roles.is_ephemeral);
    let tags = company.lab.node(C).access().tags_of(own.name.as_str());
    assert_eq!(tags.unwrap(), [name("ci")]);
    assert!(company.has_access(job));
}

#[test]
fn a_token_of_another_project_or_with_a_wrong_life_admits_nobody() {
    let mut company = Company::with_workload();
    let early = format!("project=42 nbf={}", company.lab.unix_s() + 3600);
    for (claims, life_s, refusal) in [
        ("project=43", 600, LoginRefusal::UnknownWorkload),
        ("project=42", 0, LoginRefusal::InvalidToken),
        (&early, 7200, LoginRefusal::InvalidToken),
        ("project=42", 7 * 24 * 3600, LoginRefusal::LastingToken),
    ] {
        let token = company.token(claims, life_s);
        assert_eq!(company.show(&token), refused(refusal), "{token}");
    }
}

#[test]
fn a_replayed_token_is_refused_by_the_other_admin_and_after_a_restart() {
    let mut company = Company::with_workload();
    let token = company.token("project=42", 3600);
    company.show(&token).unwrap();

    for (on, off) in [(A, B), (B, A)] {
        company.lab.pause(off);
        company.restart(on);
        company.enter_through(on);
        company.run(5 * SECOND);
        assert_eq!(company.show(&token), refused(LoginRefusal::SpentToken));
    }
}

#[test]
fn later_jobs_add_nothing_to_the_ledger() {
    let mut company = Company::with_workload();
    company.lab.pause(B);
    let mut lengths = vec![];
    for job in 0..3 {
        let token = company.token(&format!("project=42 job={job}"), 600);
        company.show(&token).unwrap();
        lengths.push(company.lab.ledger(A).len());
    }
    assert_eq!(lengths[1..], [lengths[0]; 2]);
}

#[test]
fn the_removal_of_a_workload_keeps_its_running_machines_and_admits_no_others() {
    let mut company = Company::with_workload();
    let token = company.token("project=42 job=1", 600);
    let job = company.show(&token).unwrap();
    company.set_workload(None);

    let token = company.token("project=42 job=2", 600);
    assert_eq!(company.show(&token), refused(LoginRefusal::UnknownWorkload));
    assert!(company.has_access(job));
}
