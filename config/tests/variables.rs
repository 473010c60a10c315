//! Keys as environment variables.

use config::{Settings, parse, parse_with_variables};

fn with(text: &str, variables: &[(&str, &str)]) -> Result<Settings, String> {
    let variables: Vec<_> = variables
        .iter()
        .map(|&(name, value)| (name.into(), value.into()))
        .collect();
    parse_with_variables(text, &variables).map_err(|error| error.to_string())
}

#[test]
fn a_variable_replaces_only_its_key() {
    let file = "[hop]\nenabled = false\nmax_rate = 5\n[[service]]\nname = 'old'\nport = 1\n";
    let variables = [
        ("HOPMESH_HOP_MAX_RATE", "7"),
        ("HOPMESH_SERVICE", "[{ name = 'web', port = 80 }]"),
    ];
    let expected = "[hop]\nenabled = false\nmax_rate = 7\n[[service]]\nname = 'web'\nport = 80\n";
    assert_eq!(with(file, &variables), Ok(parse(expected).unwrap()));
}

#[test]
fn texts_and_lists_need_no_quotes() {
    for (name, value, expected) in [
        ("HOPMESH_LOG_LEVEL", "debug", "log.level = 'debug'"),
        ("HOPMESH_NODE_NAME", "123", "node.name = '123'"),
        (
            "HOPMESH_PORT_MAPPING_ENABLED",
            "false",
            "port_mapping.enabled = false",
        ),
        (
            "HOPMESH_INBOUND_ALLOW",
            "ping, tcp/22",
            "inbound.allow = ['ping', 'tcp/22']",
        ),
        (
            "HOPMESH_INBOUND_ALLOW",
            "['udp/53,67']",
            "inbound.allow = ['udp/53,67']",
        ),
        ("HOPMESH_ROUTES_ACCEPT", "[]", "routes.accept = []"),
        (
            "HOPMESH_STUN_SERVERS",
            "[2001:db8::7]:3478",
            "stun.servers = ['[2001:db8::7]:3478']",
        ),
    ] {
        assert_eq!(
            with("", &[(name, value)]),
            Ok(parse(expected).unwrap()),
            "{name}={value}"
        );
    }
}

#[test]
fn empty_and_unrelated_variables_have_no_effect() {
    let variables = [
        ("HOPMESH_LOG_LEVEL", ""),
        ("HOPMESH_LOG", "x"),
        ("HOPMESH_SERVICE_HOST", "192.0.2.1"),
    ];
    assert_eq!(with("", &variables), Ok(Settings::default()));
}

#[test]
fn an_error_names_the_variable_but_not_its_value() {
    for (name, value, expected) in [
        (
            "HOPMESH_STREAM_PROXY",
            "ftp://a:secret@b",
            "HOPMESH_STREAM_PROXY is invalid: expected an HTTP proxy",
        ),
        (
            "HOPMESH_DHT_ENABLE",
            "false",
            "did you mean HOPMESH_DHT_ENABLED?",
        ),
        ("HOPMESH_SERVICE", "[{ name = 'web' }]", "has no `port`"),
    ] {
        let error = with("", &[(name, value)]).unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
    }
}
