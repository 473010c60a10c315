//! People log in at real identity providers. The tests of `overlay` have the cases that take hours.

use std::net::IpAddr;

use netns_tests::{
    DEADLINE, IdentityProvider, Lab, Machine, Process, ProviderKind, Up, await_output, refused,
    wait_until, words,
};
use serde_json::json;

/// A network whose admin has named a provider, at which Ana has an account.
struct Company {
    provider: IdentityProvider,
    link: String,
    admin: Machine,
    admin_address: IpAddr,
}

impl Company {
    fn new(kind: ProviderKind, host: &Machine, lab: &Lab, options: &str) -> Self {
        let admin = lab.machine("admin");
        let admin_address = admin.up().v4.into();
        admin.allow_everything();
        let provider = IdentityProvider::start(kind, host, None);
        provider.set_account(host, "ana", &json!({}));

        let command = format!(
            "sso set --issuer {} --ca {} --client-id hopmesh --domain example.org --check-every 5s {options}",
            provider.issuer,
            provider.ca()
        );
        let link = admin.json(&words(command.trim()))["link"].clone();
        Self {
            provider,
            link: link.as_str().expect("it prints the link").to_owned(),
            admin,
            admin_address,
        }
    }

    /// Runs `login`, and lets a person do what it says.
    fn begin(&self, machine: &Machine, account: &str, options: &[&str]) -> Process {
        let command = [
            &["login", &self.link, "--machine-name", machine.name()],
            options,
        ]
        .concat();
        let login = machine.launch(&[], &command, None);
        self.provider.log_in(machine, account, &login);
        login
    }

    fn log_in(&self, machine: &Machine, account: &str) -> Up {
        let up = machine.adopt(self.begin(machine, account, &[]));
        machine.await_ping(self.admin_address, DEADLINE);
        up
    }

    fn must_refuse(&self, machine: &Machine, account: &str, reason: &str) {
        refused(self.begin(machine, account, &[]).done(DEADLINE), &[reason]);
    }

    fn set_account(&self, name: &str, changes: &serde_json::Value) {
        self.provider.set_account(&self.admin, name, changes);
    }

    fn await_block_of(&self, machine: &Machine) {
        machine.await_problem("has ended");
        let ping = [
            "ping",
            "-c",
            "1",
            "-W",
            "1",
            &self.admin_address.to_string(),
        ];
        assert_ne!(machine.run(&ping).code, Some(0));
    }
}

/// The arguments of the command that a machine shows for its confirmation.
fn confirmation(login: &Process) -> String {
    let command = login.wait_stderr(DEADLINE, |text| {
        let (line, _) = text.split_once("sudo hopmesh ")?.1.split_once('\n')?;
        Some(line.to_owned())
    });
    command.unwrap_or_else(|| panic!("no confirmation in {}", login.stderr()))
}

fn an_employee_joins_changes_her_team_and_leaves(kind: ProviderKind, options: &str) {
    let lab = Lab::new();
    let [host, laptop, server] = ["provider", "laptop", "server"].map(|it| lab.machine(it));
    let company = Company::new(kind, &host, &lab, &format!("--group SRE=ops {options}"));
    let admin = &company.admin;
    // Each login needs the other settings, and Glewlwyd the secret.
    admin.json(&words("sso set --period 30d"));
    company.log_in(&laptop, "ana");

    let mut waiting = company.begin(&server, "ana", &["--code"]);
    let command = confirmation(&waiting);
    assert!(waiting.runs() && waiting.stdout().is_empty());
    assert_eq!(laptop.json(&words(&command))["changed"], true);
    assert_eq!(server.adopt(waiting).json["changed"], true);
    assert_eq!(laptop.json(&words(&command))["changed"], false);
    server.await_ping(company.admin_address, DEADLINE);

    // The refresh token must survive a restart.
    admin.stop();
    admin.up();
    company.set_account("ana", &json!({ "groups": ["SRE"] }));
    let users = await_output(admin, "user list", "ops");
    assert_eq!(users["users"][0]["machines"], json!(["laptop", "server"]));
    assert_eq!(users["users"][0]["login"], "valid");
    assert_eq!(users["users"][0]["is_approved"], false);
    let approved = admin.json(&words("user approve ana"));
    assert_eq!(approved["user"]["is_approved"], true);
    assert_eq!(approved["changed"], true);
    assert_eq!(admin.json(&words("user approve ana"))["changed"], false);

    company.set_account("ana", &json!({ "is_enabled": false }));
    company.await_block_of(&laptop);
    company.await_block_of(&server);

    company.set_account("ana", &json!({}));
    let renewal = laptop.launch(&[], &["login"], None);
    company.provider.log_in(&laptop, "ana", &renewal);
    assert!(renewal.done(DEADLINE).ok().contains("ana"));
    server.await_ping(company.admin_address, DEADLINE);
}

#[test]
fn an_employee_joins_changes_her_team_and_leaves_with_oidc_provider() {
    an_employee_joins_changes_her_team_and_leaves(ProviderKind::OidcProvider, "");
}

#[test]
fn an_employee_joins_changes_her_team_and_leaves_with_glewlwyd() {
    let secret = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/identity_provider/glewlwyd.secret"
    );
    let options = format!("--scope openid --client-secret-file {secret}");
    an_employee_joins_changes_her_team_and_leaves(ProviderKind::Glewlwyd, &options);
}

#[test]
fn a_forged_or_foreign_token_and_a_wrong_account_admit_nobody() {
    let lab = Lab::new();
    let [host, laptop, thief] = ["provider", "laptop", "thief"].map(|it| lab.machine(it));
    let company = Company::new(
        ProviderKind::OidcProvider,
        &host,
        &lab,
        "--permit-group Staff",
    );

    for (forgery, reason) in [
        ("no signature", "not signed"),
        ("public key as secret", "not signed"),
        ("other key", "not signed"),
        (r#"{"iss": "https://evil.example"}"#, "not signed"),
        (r#"{"exp": 1}"#, "expired"),
        (r#"{"aud": "wiki"}"#, "another client"),
        (r#"{"nonce": "of another machine"}"#, "another client"),
    ] {
        println!("forgery: {forgery}");
        company.provider.forge(forgery);
        company.must_refuse(&thief, "ana", reason);
    }
    company.provider.forge("{}");
    company.log_in(&laptop, "ana");

    for (account, reason) in [
        (json!({ "is_verified": false }), "not verified"),
        (json!({ "address": "eve@evil.example" }), "may not join"),
        (json!({ "groups": ["Guests"] }), "may not join"),
        (json!({ "address": "ana@example.org" }), "is taken"),
    ] {
        company.set_account("eve", &account);
        company.must_refuse(&thief, "eve", reason);
    }
    let users = company.admin.json(&["user", "list"])["users"].take();
    assert_eq!(users.as_array().unwrap().len(), 1);
    assert_eq!(users[0]["machines"], json!(["laptop"]));
}

#[test]
fn an_admin_that_stops_during_a_check_keeps_the_new_refresh_token() {
    let lab = Lab::new();
    let [host, laptop] = ["provider", "laptop"].map(|it| lab.machine(it));
    let company = Company::new(ProviderKind::OidcProvider, &host, &lab, "--group SRE=ops");
    company.log_in(&laptop, "ana");

    company.provider.delay_next_check();
    company.admin.stop();
    company.set_account("ana", &json!({ "groups": ["SRE"] }));
    company.admin.up();
    await_output(&company.admin, "user list", "ops");
}

#[test]
fn members_outlast_the_provider_and_logins_its_new_key() {
    let lab = Lab::new();
    let [host, laptop, desk] = ["provider", "laptop", "desk"].map(|it| lab.machine(it));
    let mut company = Company::new(ProviderKind::OidcProvider, &host, &lab, "");
    company.log_in(&laptop, "ana");

    company.provider.stop();
    company.admin.await_problem("gives no valid answer");
    laptop.must_ping(company.admin_address);

    company.provider.rotate_key(&host);
    company.log_in(&desk, "ana");
    wait_until("the problem is over", DEADLINE, || {
        company.admin.problems().is_empty().then_some(())
    });
}

#[test]
fn a_repeated_sso_set_changes_only_the_given_options() {
    let lab = Lab::new();
    let host = lab.machine("provider");
    let options = "--permit-group Staff --group SRE=ops --claim team=a --trust-codes";
    let Company {
        admin,
        provider: _running,
        ..
    } = Company::new(ProviderKind::OidcProvider, &host, &lab, options);
    let set = |options| admin.json(&words(&format!("sso set {options}")))["provider"].take();

    let mut expected = admin.json(&words("sso show"))["provider"].take();
    expected["period_s"] = json!(3600);
    assert_eq!(set("--period 1h"), expected);

    expected["permitted_groups"] = json!([]);
    expected["trusts_codes"] = json!(false);
    assert_eq!(set("--clear permit-group --clear trust-codes"), expected);
    admin.refused(
        &words("sso set --clear domain"),
        &["name a domain or a group"],
    );
}
