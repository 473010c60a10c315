//! The admins' records and name servers.

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record};

use super::*;
use crate::dns::Servers;

/// This machine, whose resolver sends us only some domains.
const HOST: &str = "127.0.0.1:0";

fn records(lines: &[(&str, &str)]) -> Rules {
    let mut rules = Rules::default();
    for (name, value) in lines {
        assert!(rules.add_record(
            &name.parse().unwrap(),
            &value.parse().unwrap(),
            "home.internal"
        ));
    }
    rules
}

fn mesh(server: &UdpSocket) -> Servers {
    Servers::Mesh(vec![server.local_addr().unwrap()])
}

/// An upstream at another address than the clients.
fn name_server() -> UdpSocket {
    let socket = UdpSocket::bind("127.77.9.9:0").unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// The code of the next response, and its records.
pub(super) fn outcome(client: &UdpSocket) -> (u8, Vec<String>) {
    let response = hear(client).0;
    let answers = Message::from_vec(&response).unwrap().answers;
    (
        code(&response),
        answers
            .iter()
            .map(|record| record.data.to_string())
            .collect(),
    )
}

/// Answers the next query, which must be for `name`, with an address.
#[track_caller]
pub(super) fn answer_next(upstream: &UdpSocket, name: &str) {
    let (heard, from) = hear(upstream);
    let mut message = Message::from_vec(&heard).unwrap();
    let asked = message.queries[0].name.clone();
    assert_eq!(asked.to_ascii().trim_end_matches('.'), name);
    message.answers.push(Record::from_rdata(
        asked,
        60,
        RData::A("192.0.2.7".parse().unwrap()),
    ));
    let mut response = message.to_vec().unwrap();
    response[2] |= 0x80;
    upstream.send_to(&response, from).unwrap();
}

#[track_caller]
fn assert_sent_to(upstream: &UdpSocket, client: &UdpSocket, name: &str) {
    client.send(&question(1, name)).unwrap();
    answer_next(upstream, name);
    assert_eq!(outcome(client).1.last().unwrap(), "192.0.2.7", "{name}");
}

#[test]
fn records_fill_only_the_names_that_the_zone_leaves_free() {
    let (_dns, server, forwarding) = server(&[], PATIENCE);
    forwarding.set_rules(records(&[
        ("scanner", "A 192.0.2.1"),
        ("nas", "A 192.0.2.2"),
        ("www.web", "A 192.0.2.3"),
        ("a.b", "TXT only text"),
        ("files", "CNAME nas"),
        ("git.example.com.", "CNAME files"),
        ("one", "CNAME two"),
        ("two", "CNAME one"),
    ]));
    let host = client(HOST, server);
    for (name, code, answers) in [
        ("Scanner.home.internal", 0, &["192.0.2.1"][..]),
        (
            "scanner.short-names.home.internal",
            0,
            &["scanner.home.internal.", "192.0.2.1"],
        ),
        ("nas.home.internal", 0, &["10.77.0.3"]),
        ("www.web.home.internal", 0, &["10.77.0.1", "10.77.0.2"]),
        ("a.b.home.internal", 0, &[]),
        ("b.home.internal", 0, &[]),
        ("x.scanner.home.internal", NXDOMAIN, &[]),
        (
            "git.example.com",
            0,
            &["files.home.internal.", "nas.home.internal.", "10.77.0.3"],
        ),
        ("one.home.internal", SERVFAIL, &[]),
        ("example.com", REFUSED, &[]),
    ] {
        host.send(&question(1, name)).unwrap();
        let found = outcome(&host);
        assert!(found.0 == code && found.1 == answers, "{name}: {found:?}");
    }
}

#[test]
fn only_guests_lack_the_wildcard_below_a_top_level_domain() {
    let (_dns, server, forwarding) = server(&[], PATIENCE);
    forwarding.set_rules(records(&[("docs", "CNAME docs.wiki")]));
    for (source, name, code) in [
        (HOST, "docs.wiki.home.internal", 0),
        (HOST, "docs.wiki.short-names.home.internal", NXDOMAIN),
        (GUEST, "docs.wiki.home.internal", NXDOMAIN),
        (GUEST, "docs.home.internal", 0),
    ] {
        let client = client(source, server);
        client.send(&question(1, name)).unwrap();
        assert_eq!(outcome(&client).0, code, "{name} from {source}");
    }
}

#[test]
fn names_near_a_record_and_targets_of_aliases_go_to_the_usual_upstream() {
    let usual = upstream();
    let (_dns, server, forwarding) = server(&[&usual], PATIENCE);
    forwarding.set_rules(records(&[
        ("example.com.", "TXT text"),
        ("docs", "CNAME example.org."),
    ]));
    let host = client(HOST, server);
    assert_sent_to(&usual, &host, "example.com");
    assert_sent_to(&usual, &host, "www.example.com");
    host.send(&question(1, "docs.home.internal")).unwrap();
    answer_next(&usual, "example.org");
    assert_eq!(outcome(&host).1, ["example.org.", "192.0.2.7"]);
}

#[test]
fn the_longest_domain_selects_the_name_server() {
    let usual = upstream();
    let office = name_server();
    let pihole = name_server();
    let (_dns, server, forwarding) = server(&[&usual], PATIENCE);
    let mut rules = Rules::default();
    rules.set_servers("", mesh(&pihole));
    rules.set_servers("office.internal", mesh(&office));
    rules.set_servers("served.example", Servers::ThisMachine);
    rules.exempt("seed.office.internal");
    forwarding.set_rules(rules);
    let host = client(HOST, server);
    assert_sent_to(&office, &host, "pc.office.internal");
    assert_sent_to(&pihole, &host, "example.org");
    for name in [
        "seed.office.internal",
        "wpad.office.internal",
        "isatap.example.org",
        "a.served.example",
        "nas.local",
    ] {
        assert_sent_to(&usual, &host, name);
    }
    let from_pihole = client("127.77.9.9:0", server);
    assert_sent_to(&usual, &from_pihole, "example.org");

    let exit = upstream();
    forwarding.set_exit_servers(Some(vec![exit.local_addr().unwrap()]));
    assert_sent_to(&exit, &host, "example.org");
    assert_sent_to(&office, &host, "pc.office.internal");
}

#[test]
fn only_the_name_server_for_everything_has_a_fallback() {
    let usual = upstream();
    let gone = mesh(&name_server());
    let (_dns, server, forwarding) = server(&[&usual], PATIENCE);
    let mut rules = Rules::default();
    rules.set_servers("", gone.clone());
    rules.set_servers("office.example", gone);
    forwarding.set_rules(rules);
    let host = client(HOST, server);
    host.send(&question(1, "pc.office.example")).unwrap();
    assert_eq!(outcome(&host).0, SERVFAIL);
    assert_sent_to(&usual, &host, "example.org");
}
