use super::*;

fn provider() -> Provider {
    Provider {
        issuer: "https://id.example".into(),
        page: "https://id.example/auth".into(),
        ca: None,
        client_id: "mesh".into(),
        client_secret: None,
        scopes: vec!["openid".into()],
        asks_consent: true,
        domains: vec!["corp.example".into(), "partner.example".into()],
        permitted_groups: vec![],
        claims: Conditions::new(),
        verified_claim: "email_verified".into(),
        groups_claim: "groups".into(),
        groups: vec![
            ("Admins".into(), "ops".into()),
            ("SRE".into(), "ops".into()),
        ],
        period_s: 3600,
        check_interval_s: 60,
        checks_accounts: true,
        trusts_codes: false,
    }
}

fn claims(pairs: &[(&str, &str)]) -> Claims {
    let mut claims = Claims::default();
    for (name, value) in pairs {
        let values = claims.0.entry((*name).to_owned()).or_default();
        values.push((*value).to_owned());
    }
    claims
}

fn account(address: &str, more: &[(&str, &str)]) -> Claims {
    let usual = [("sub", "1"), ("email", address), ("email_verified", "true")];
    claims(&[&usual[..], more].concat())
}

#[test]
fn only_a_verified_address_in_a_permitted_domain_may_join() {
    let refusal = |claims: Claims| provider().permit(&claims).err();
    assert_eq!(refusal(account("Ana@Corp.example", &[])), None);

    for other in [
        "ana@sub.corp.example",
        "ana@notcorp.example",
        "ana@corp.example.org",
    ] {
        let expected = Some(LoginRefusal::NotPermitted);
        assert_eq!(refusal(account(other, &[])), expected, "{other}");
    }
    for unverified in [
        account("ana@evil.example@corp.example", &[]),
        account("ana@corp.exampl\u{435}", &[]),
        account("ana@corp.example", &[("email", "ana@evil.example")]),
        claims(&[("sub", "1"), ("email", "ana@corp.example")]),
    ] {
        assert_eq!(refusal(unverified), Some(LoginRefusal::UnverifiedAddress));
    }
}

#[test]
fn the_domain_the_group_and_the_claims_must_all_match() {
    let provider = Provider {
        permitted_groups: vec!["Staff".into()],
        claims: [("hd".into(), "corp.*".into())].into(),
        ..provider()
    };
    let permits = |address, more: &[_]| provider.permit(&account(address, more)).is_ok();
    let [group, claim] = [("groups", "Staff"), ("hd", "corp.example")];

    assert!(permits("ana@corp.example", &[group, claim]));
    assert!(!permits("ana@corp.example", &[group]));
    assert!(!permits("ana@corp.example", &[claim]));
    assert!(!permits("ana@evil.example", &[group, claim]));
}

#[test]
fn one_of_several_groups_at_the_provider_gives_ours() {
    let is_operator = |more: &[_]| {
        let person = provider().permit(&account("ana@corp.example", more));
        Vec::from_iter(person.unwrap().groups.into_values())
    };
    assert_eq!(is_operator(&[("groups", "Admins")]), [true]);
    assert_eq!(is_operator(&[("groups", "ops")]), [false]);
}

#[test]
fn only_the_first_domain_gives_short_names() {
    let name = |address| provider().user_name(address).map(|it| it.to_string());
    assert_eq!(name("ana.b@corp.example").unwrap(), "ana-b");
    assert_eq!(name("ana@partner.example").unwrap(), "ana-partner-example");
    assert_eq!(name("_ana@corp.example"), None);
}

#[test]
fn settings_that_would_admit_anybody_or_have_unknown_fields_admit_nobody() {
    let open = Provider {
        domains: vec![],
        ..provider()
    };
    let workload = Workload {
        issuer: "https://ci.example".into(),
        keys: None,
        ca: None,
        claims: [("sub".into(), "*".into())].into(),
        tags: vec!["ci".into()],
    };
    let later = text_of(&provider()).replacen('{', "{\"needs_hardware_key\": true,", 1);

    let admits = |file: &str, text| Settings::read(&[(file.to_owned(), text)].into()).admits_any();
    assert!(admits(PROVIDER_FILE, text_of(&provider())));
    assert!(!admits(PROVIDER_FILE, text_of(&open)));
    assert!(!admits(PROVIDER_FILE, later));
    assert!(!admits("workload ci", text_of(&workload)));
}

#[test]
fn a_private_account_at_google_with_an_address_at_work_may_not_join() {
    let google = Provider {
        issuer: GOOGLE.into(),
        ..provider()
    };
    let permits = |more: &[_]| google.permit(&account("ana@corp.example", more)).is_ok();
    assert!(permits(&[("hd", "corp.example")]) && !permits(&[]));
}

#[test]
fn a_workload_at_a_public_issuer_must_name_the_owner_of_its_tokens() {
    let is_valid = |claim: &str, value: &str| {
        let workload = Workload {
            issuer: "https://gitlab.com".into(),
            keys: None,
            ca: None,
            claims: [(claim.into(), value.into())].into(),
            tags: vec!["ci".into()],
        };
        workload.check().is_ok()
    };
    assert!(is_valid("project_id", "42"));
    assert!(!is_valid("ref", "main") && !is_valid("project_path", "corp*"));
}

#[test]
fn the_history_of_the_policy_shows_no_secret() {
    let provider = Provider {
        client_secret: Some("hunter2".into()),
        ..provider()
    };
    let files = [(PROVIDER_FILE.to_owned(), text_of(&provider))].into();
    let lines = crate::files::differences(&PolicyFiles::new(), &files).concat();
    assert!(lines.contains("corp.example") && !lines.contains("hunter2"));
}
