use super::*;

#[test]
fn versions_are_short_words() {
    for good in ["1", "2.0", "1.4-RC1", &"9".repeat(16)] {
        assert_eq!(
            good.parse::<Version>().unwrap().as_str(),
            good.to_lowercase()
        );
    }
    for (bad, why) in [
        ("", VersionError::Length),
        (&"9".repeat(17), VersionError::Length),
        ("1 0", VersionError::Character(' ')),
        ("1/0", VersionError::Character('/')),
    ] {
        assert_eq!(bad.parse::<Version>(), Err(why), "{bad:?}");
    }
}

#[test]
fn checks_round_trip_as_text_and_as_bytes() {
    for text in [
        "none",
        "listening",
        "tcp",
        "http:/",
        "http:/healthz?deep=1",
        &format!("http:/{}", "a".repeat(254)),
    ] {
        let check: HealthCheck = text.parse().unwrap();
        assert_eq!(check.to_string(), text);
        let bytes = crate::cbor::encode(&check);
        assert_eq!(crate::cbor::decode::<HealthCheck>(&bytes), Ok(check));
    }
}

#[test]
fn the_default_check_depends_on_where_the_service_runs() {
    let target: Target = "printer:631".parse().unwrap();
    assert_eq!(
        HealthCheck::usual(Protocol::Tcp, Some(&target), false),
        HealthCheck::Tcp
    );
    assert_eq!(
        HealthCheck::usual(Protocol::Udp, Some(&target), false),
        HealthCheck::None
    );
    assert_eq!(
        HealthCheck::usual(Protocol::Tcp, None, false),
        HealthCheck::None
    );
    assert_eq!(
        HealthCheck::usual(Protocol::Udp, None, true),
        HealthCheck::Listening
    );
}

#[test]
fn rejects_malformed_checks_and_header_injection() {
    for (text, why) in [
        ("", HealthCheckError::Word),
        ("TCP", HealthCheckError::Word),
        ("https:/", HealthCheckError::Word),
        ("http:", HealthCheckError::Path),
        ("http:healthz", HealthCheckError::Path),
        ("http:/a b", HealthCheckError::Path),
        ("http:/a\r\nHost: x", HealthCheckError::Path),
        ("http:/é", HealthCheckError::Path),
        (
            &format!("http:/{}", "a".repeat(255)),
            HealthCheckError::Path,
        ),
    ] {
        assert_eq!(text.parse::<HealthCheck>(), Err(why), "{text:?}");
    }
}

#[test]
fn targets_round_trip_as_text_and_as_bytes() {
    for (text, again) in [
        ("192.0.2.9:631", "192.0.2.9:631"),
        ("127.0.0.1:1", "127.0.0.1:1"),
        ("[2001:DB8::9]:65535", "[2001:db8::9]:65535"),
        ("[::ffff:192.0.2.9]:80", "192.0.2.9:80"),
        ("Printer:80", "printer:80"),
        ("nas_1.office.example.:445", "nas_1.office.example.:445"),
    ] {
        let target: Target = text.parse().unwrap();
        assert_eq!(target.to_string(), again);
        let bytes = crate::cbor::encode(&target);
        assert_eq!(crate::cbor::decode::<Target>(&bytes), Ok(target));
    }
}

#[test]
fn a_target_that_is_not_a_host_is_rejected() {
    let refused = |text: &str| text.parse::<Target>().unwrap_err();
    let label = "a".repeat(64);
    let name = "a.".repeat(128);
    for host in [
        "",
        ".",
        "a..b",
        "-a",
        "a-",
        "a b",
        "é",
        "a\0",
        "1.2.3",
        "7",
        "2001:db8::1",
        "[1.2.3.4]",
    ] {
        assert_eq!(refused(&format!("{host}:5")), TargetError::Form, "{host:?}");
    }
    for host in ["[fe80::1%eth0]", "[2001:db8::1", "a/b", &label, &name] {
        assert_eq!(refused(&format!("{host}:5")), TargetError::Form, "{host:?}");
    }
    for text in [
        "",
        "host",
        "host:",
        "host:0",
        "host:65536",
        "host:+5",
        "host: 5",
        ":5",
    ] {
        assert_eq!(refused(text), TargetError::Form, "{text:?}");
    }
    for host in [
        "0.0.0.0",
        "224.0.0.1",
        "255.255.255.255",
        "[::]",
        "[ff02::1]",
        "[::ffff:0.0.0.0]",
    ] {
        assert!(
            matches!(refused(&format!("{host}:5")), TargetError::NoMachine(_)),
            "{host:?}"
        );
    }
    assert!(matches!(refused("[fe80::1]:5"), TargetError::LinkLocal(_)));
}
