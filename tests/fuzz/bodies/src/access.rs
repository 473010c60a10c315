//! The access policy: its parser, and the table and filter that result from it.

use policy::files::{self, RULES};
use policy::{Document, Filter, FlowTable, Inventory, Machine, Question, Table, compare};
use std::sync::Arc;
use wire::packet::Packet;
use wire::policy::PolicyFiles;
use wire::{NodeId, SplitMix64};

/// A document with every kind of entry. It allows nothing from or to `c`.
pub(crate) const DOCUMENT: &str = r#"default = "deny"
# A comment.
[[allow]]
from = ["tag:a", "guest:g@b"]
to = ["node:b tcp/22,80-90 udp", "service:s", "net:192.168.9.0/25 proto/47", "exit:*"]
[[expect]]
from = "everyone"
to = "node:c"
is = "denied"
"#;

/// The nodes `a`, `b` and `c` at 10.7.0.1 to 10.7.0.3, and at fd07::1 to fd07::3.
fn inventory() -> Inventory {
    let machine = |(number, name): (u8, &str)| Machine {
        name: name.parse().expect("the literal is valid"),
        host: None,
        node: NodeId([number; 32]),
        former_name: None,
        tags: vec![name.parse().expect("the literal is valid")],
        addresses: vec![
            [10, 7, 0, number].into(),
            [0xfd07, 0, 0, 0, 0, 0, 0, u16::from(number)].into(),
        ],
        is_exit: name == "b",
        is_admin: name == "a",
        is_provisional: false,
        owner: None,
    };
    let subnets = vec!["192.168.9.0/24".parse().expect("the literal is valid")];
    Inventory {
        machines: (1..).zip(["a", "b", "c"]).map(machine).collect(),
        subnets,
        ..Inventory::default()
    }
}

/// Every document that parses can be compiled, explained, and merged without losing a statement.
pub(crate) fn document(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    dns_entries(text);
    let Ok(document) = Document::parse(text) else {
        return false;
    };
    let table = Table::compile(Arc::new(document), inventory(), &[]);
    let findings = table.for_proof(&<_>::default()).check();
    assert!(
        findings.failures.len() <= findings.expectations + 1 && compare(&table, &table).is_empty()
    );
    for to in 1..table.parties().len() {
        let explanation = table.explain(&Question {
            from: 0,
            to,
            target: None.into(),
        });
        assert_eq!(
            explanation.is_allowed,
            table.allows(0, to, policy::Traffic::PING)
        );
    }
    let [base, commented, new] = [DOCUMENT, &format!("{DOCUMENT}# More.\n"), text]
        .map(|text| files::with(&PolicyFiles::new(), RULES, text));
    for (merged, conflicts) in [
        files::merge(&base, &commented, &new),
        files::merge(&base, &new, &commented),
    ] {
        let merged =
            Arc::new(Document::parse(&merged[RULES]).expect("a merge gives a valid document"));
        assert!(
            conflicts.is_empty()
                && compare(&table, &Table::compile(merged, inventory(), &[])).is_empty()
        );
    }
    if let Ok(rebased) = policy::rebase(DOCUMENT, text, &commented[RULES]) {
        assert!(rebased.contains("# More.") && Document::parse(&rebased).is_ok());
    }
    true
}

/// The DNS entries in a file, whose name is the first line, are the same after they are written
/// again.
fn dns_entries(text: &str) {
    let (name, text) = text.split_once('\n').unwrap_or_default();
    for prefix in ["DNS records of", "name servers of"] {
        let entries = policy::dns::Entries::read(&files::with(
            &PolicyFiles::new(),
            &format!("{prefix} {name}"),
            text,
        ));
        assert!(
            entries
                .records
                .values()
                .flatten()
                .all(|it| it.to_string().parse().as_ref() == Ok(it))
        );
        assert!(
            entries
                .servers
                .values()
                .flatten()
                .all(|it| it.to_string().parse().as_ref() == Ok(it))
        );
    }
}

/// The cache never changes a verdict, and `c` gets nothing but TCP resets. Returns whether the
/// packet is accepted.
pub(crate) fn filter(bytes: &[u8]) -> bool {
    let Ok(packet) = Packet::parse(bytes) else {
        return false;
    };
    let table = Arc::new(Table::compile(
        Arc::new(Document::parse(DOCUMENT).expect("the literal is valid")),
        inventory(),
        &[],
    ));
    let mut random = SplitMix64::new(1);
    let filter = Filter::new(
        table.clone(),
        None,
        Arc::new(FlowTable::new([1, 2])),
        std::array::from_fn(|_| random.draw()),
    );
    let is_accepted = filter.accepts(&packet, bytes, |_| true);
    assert_eq!(filter.accepts(&packet, bytes, |_| true), is_accepted);
    if is_accepted && table.party_at(packet.destination, None) == Some(2) {
        assert!(
            packet.protocol == 6
                && bytes[packet.payload_offset + 13] & wire::transport::tcp_flag::RST != 0
        );
    }
    filter.note_sent(&packet, bytes);
    assert!(
        wire::reset::tcp_reset(bytes).is_none_or(|reset| wire::reset::tcp_reset(&reset).is_none())
    );
    is_accepted
}

/// The corpus of both targets.
pub(crate) fn seeds() -> Vec<crate::corpus::Seed> {
    let address = |machine: usize, family: usize| inventory().machines[machine].addresses[family];
    let segment = |to: usize, family: usize| {
        let header = wire::icmp::ip_header(address(0, family), address(to, family), 6, 20)
            .expect("both addresses have the same family");
        [
            &header[..],
            &[200, 0, 0, 22],
            &[0; 8],
            &[0x50, 0x10],
            &[0; 6],
        ]
        .concat()
    };
    let error = wire::icmp::too_big(&segment(1, 1), address(1, 1), 1280)
        .expect("the packet is not an ICMP error");
    vec![
        ("policy", "document", DOCUMENT.into()),
        (
            "policy",
            "refused-empty-list",
            DOCUMENT.replace("\"everyone\"", "[]").into(),
        ),
        ("filter", "segment", segment(1, 0)),
        ("filter", "error", error),
        ("filter", "refused-segment", segment(2, 1)),
    ]
}
