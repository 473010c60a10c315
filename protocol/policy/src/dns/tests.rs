use super::*;

const ZONE: &str = "home.internal";

fn name(text: &str) -> DomainName {
    DomainName::of_record(text, ZONE).unwrap()
}

fn add(files: &PolicyFiles, record: &str) -> Result<PolicyFiles, DnsError> {
    let [owner, kind, value] = record.splitn(3, ' ').collect::<Vec<_>>()[..] else {
        panic!("{record}")
    };
    Change::Add(
        DomainName::of_record(owner, ZONE)?,
        Value::new(kind.parse()?, value, ZONE)?,
    )
    .apply(files)
}

fn with(records: &[&str]) -> PolicyFiles {
    records.iter().fold(PolicyFiles::new(), |files, record| {
        add(&files, record).unwrap()
    })
}

#[test]
fn names_in_the_zone_are_stored_without_it() {
    for (text, stored) in [
        ("Printer", "printer"),
        ("printer.home.internal.", "printer"),
        ("_acme-challenge.web.home.internal", "_acme-challenge.web"),
        ("git.example.com", "git.example.com."),
        ("myhome.internal", "myhome.internal."),
    ] {
        assert_eq!(name(text).to_string(), stored);
        assert_eq!(stored.parse(), Ok(name(text)));
    }
    for text in [
        "",
        ".",
        "a..b",
        "*.web",
        "a b",
        "wpad",
        "x.WPAD.example",
        ZONE,
        ".home.internal",
        "192.0.2.1",
    ] {
        assert!(DomainName::of_record(text, ZONE).is_err(), "{text:?}");
    }
    assert_eq!(
        DomainName::of_domain("lan", ZONE).unwrap().to_string(),
        "lan."
    );
    assert!(DomainName::of_domain("everything", ZONE).unwrap().is_root());
    assert!(matches!(
        DomainName::of_domain("x.home.internal", ZONE),
        Err(DnsError::InZone(_))
    ));
}

#[test]
fn the_files_have_a_fixed_format() {
    let files = with(&[
        "p a 192.0.2.1",
        "p AAAA 2001:db8::1",
        "p TXT  two words ",
        "p A 192.0.2.1",
        "w.example CNAME p",
    ]);
    let servers = vec!["pi".parse().unwrap(), "192.168.9.2".parse().unwrap()];
    let files = Change::Forward(".".parse().unwrap(), servers)
        .apply(&files)
        .unwrap();
    let expected = [
        ("name servers of .", "pi\n192.168.9.2\n"),
        (
            "DNS records of p",
            "A 192.0.2.1\nAAAA 2001:db8::1\nTXT  two words \n",
        ),
        ("DNS records of w.example.", "CNAME p\n"),
    ];
    assert_eq!(
        files,
        expected
            .map(|(file, text)| (file.to_owned(), text.to_owned()))
            .into()
    );
    assert_eq!(
        Entries::read(&files).records[&name("p")][2],
        Value::Txt(" two words ".to_owned())
    );
}

#[test]
fn invalid_records_are_refused() {
    let files = with(&["a CNAME b", "b CNAME c", "p A 192.0.2.1"]);
    for (record, error) in [
        ("a TXT x", DnsError::Alias(Value::Cname(name("b")))),
        ("a CNAME p", DnsError::Alias(Value::Cname(name("b")))),
        (
            "p CNAME a",
            DnsError::Alias(Value::A([192, 0, 2, 1].into())),
        ),
        ("c CNAME a", DnsError::Loop),
        ("d CNAME d", DnsError::Loop),
        ("d TXT two\nlines", DnsError::Text),
        ("d A ::1", DnsError::Address("::1".to_owned())),
        ("d MX x", DnsError::Kind("MX".to_owned())),
    ] {
        assert_eq!(add(&files, record), Err(error), "{record}");
    }

    assert_eq!(add(&files, "a CNAME b").unwrap(), files);
    let replaced = Change::Replace(name("a"), Value::Cname(name("p"))).apply(&files);
    assert_eq!(
        replaced.unwrap(),
        with(&["a CNAME p", "b CNAME c", "p A 192.0.2.1"])
    );
}

#[test]
fn records_are_removed_by_name_type_or_value() {
    let files = with(&["p A 192.0.2.1", "p A 192.0.2.2", "p TXT x"]);
    let remove = |kind, value| Change::Remove(name("p"), kind, value).apply(&files);
    assert_eq!(remove(None, None), Ok(PolicyFiles::new()));
    assert_eq!(remove(Some(Kind::A), None), Ok(with(&["p TXT x"])));
    assert_eq!(
        remove(Some(Kind::A), "A 192.0.2.1".parse().ok()),
        Ok(with(&["p A 192.0.2.2", "p TXT x"]))
    );
    assert_eq!(remove(Some(Kind::Aaaa), None), Err(DnsError::NotFound));
}

#[test]
fn readers_enforce_the_limits_and_skip_what_they_cannot_parse() {
    let file = |number| {
        (
            format!("{RECORDS}n{number}"),
            "MX later\n".to_owned() + &"TXT x\n".repeat(99),
        )
    };
    let mut files: PolicyFiles = (0..=DNS_NAMES_MAX).map(file).collect();
    files.insert(format!("{RECORDS}isatap"), "A 192.0.2.1\n".to_owned());
    files.insert(format!("{SERVERS}relative"), "pi\n".to_owned());
    let entries = Entries::read(&files);
    assert_eq!(
        (entries.records.len(), entries.servers.len()),
        (DNS_NAMES_MAX, 0)
    );
    assert!(
        entries
            .records
            .iter()
            .all(|(name, values)| name.to_string().starts_with('n')
                && values.len() == DNS_VALUES_MAX)
    );
    assert!(matches!(
        add(&files, "more TXT x"),
        Err(DnsError::TooMany(..))
    ));
}
