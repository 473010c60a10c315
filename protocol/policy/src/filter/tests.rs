use super::{Filter, FlowTable, InboundFilter};
use crate::Table;
use crate::limits::FLOW_LIFE_INTERVALS;
use crate::tests::{compile, deny_except, network};
use std::net::IpAddr;
use std::sync::Arc;
use wire::SplitMix64;
use wire::icmp::{ip_header, too_big};
use wire::packet::Packet;
use wire::transport::tcp_flag::{ACK, RST, SYN};

const CLIENT_PORT: u16 = 40_000;

fn keys() -> [u64; 6] {
    let mut random = SplitMix64::new(1);
    std::array::from_fn(|_| random.draw())
}

pub(crate) fn filter_of(table: Arc<Table>, internet: Option<usize>) -> Filter {
    Filter::new(table, internet, Arc::new(FlowTable::new([1, 2])), keys())
}

/// The first packet of a flow. Protocol 1 stands for a ping.
pub(crate) fn request(from: IpAddr, to: IpAddr, protocol: u8, port: u16) -> Vec<u8> {
    match protocol {
        1 => echo(from, to, true),
        _ => packet(from, to, protocol, &header(CLIENT_PORT, port, SYN)),
    }
}

fn packet(from: IpAddr, to: IpAddr, protocol: u8, payload: &[u8]) -> Vec<u8> {
    [
        &ip_header(from, to, protocol, payload.len()).unwrap(),
        payload,
    ]
    .concat()
}

/// A TCP header, which also passes for UDP.
fn header(from: u16, to: u16, flags: u8) -> Vec<u8> {
    [
        &from.to_be_bytes()[..],
        &to.to_be_bytes(),
        &[0; 8],
        &[0x50, flags],
        &[0; 6],
    ]
    .concat()
}

fn echo(from: IpAddr, to: IpAddr, is_request: bool) -> Vec<u8> {
    let (protocol, types) = if from.is_ipv4() {
        (1, [0, 8])
    } else {
        (58, [129, 128])
    };
    packet(
        from,
        to,
        protocol,
        &[types[usize::from(is_request)], 0, 0, 0, 1, 2, 0, 1],
    )
}

/// The node `us`, which receives packets from `peer`.
struct Receiver {
    filter: Filter,
    us: IpAddr,
    peer: IpAddr,
    third: IpAddr,
}

impl Receiver {
    /// One for each address family.
    fn both(rules: &[(&str, &str)]) -> [Self; 2] {
        let inventory = network(&["us", "peer", "third"]);
        [0, 1].map(|family| {
            let [us, peer, third] = [0, 1, 2].map(|at| inventory.machines[at].addresses[family]);
            Self {
                filter: filter_of(Arc::new(compile(&deny_except(rules), &inventory)), None),
                us,
                peer,
                third,
            }
        })
    }

    fn change(&mut self, rules: &[(&str, &str)]) {
        let table = compile(&deny_except(rules), self.filter.table.inventory());
        self.filter = Filter::new(
            Arc::new(table),
            None,
            self.filter.tracker.flows.clone(),
            keys(),
        );
    }

    fn accepts(&self, bytes: &[u8]) -> bool {
        let [first, cached] = [(); 2].map(|()| {
            self.filter
                .accepts(&Packet::parse(bytes).unwrap(), bytes, |ip| ip == self.peer)
        });
        assert_eq!(first, cached);
        first
    }

    fn gets(&self, protocol: u8, from: u16, to: u16, flags: u8) -> bool {
        self.accepts(&packet(
            self.peer,
            self.us,
            protocol,
            &header(from, to, flags),
        ))
    }

    fn sends(&self, protocol: u8, from: u16, to: u16, flags: u8) {
        self.note(&packet(
            self.us,
            self.peer,
            protocol,
            &header(from, to, flags),
        ));
    }

    fn note(&self, bytes: &[u8]) {
        self.filter.note_sent(&Packet::parse(bytes).unwrap(), bytes);
    }

    /// A TCP fragment at this offset in units of 8 bytes. More fragments follow.
    fn gets_fragment(&self, from: IpAddr, offset: u8, payload: &[u8]) -> bool {
        if from.is_ipv6() {
            return self.accepts(&packet(
                from,
                self.us,
                44,
                &[&[6, 0, 0, offset << 3 | 1, 0, 0, 0, 1], payload].concat(),
            ));
        }
        let mut bytes = packet(from, self.us, 6, payload);
        bytes[6..8].copy_from_slice(&[0x20, offset]);
        self.accepts(&bytes)
    }
}

#[test]
fn a_udp_reply_needs_a_recent_and_allowed_request() {
    for mut node in Receiver::both(&[("node:us", "node:peer udp/53")]) {
        assert!(
            !node.gets(17, 53, 5000, 0),
            "a source port alone must not admit a packet"
        );
        for _ in 0..2 * FLOW_LIFE_INTERVALS {
            node.sends(17, 5000, 53, 0);
            node.filter.age_flows();
            assert!(
                node.gets(17, 53, 5000, 0)
                    && !node.gets(17, 53, 5001, 0)
                    && !node.gets(6, 53, 5000, ACK)
            );
        }
        (1..FLOW_LIFE_INTERVALS).for_each(|_| node.filter.age_flows());
        assert!(!node.gets(17, 53, 5000, 0));
        node.sends(17, 123, 123, 0);
        assert!(
            !node.gets(17, 123, 123, 0),
            "a flow between two forbidden ports must be dropped"
        );
        node.sends(17, 5000, 53, 0);
        node.change(&[]);
        assert!(!node.gets(17, 53, 5000, 0));
    }
}

#[test]
fn an_echo_reply_needs_a_request_and_does_not_allow_one() {
    for node in Receiver::both(&[("node:us", "node:peer tcp/22")]) {
        assert!(!node.accepts(&echo(node.peer, node.us, false)));
        node.note(&echo(node.us, node.peer, true));
        assert!(
            node.accepts(&echo(node.peer, node.us, false))
                && !node.accepts(&echo(node.peer, node.us, true))
        );
    }
}

#[test]
fn a_server_can_answer_but_not_connect_or_scan() {
    for node in Receiver::both(&[("node:us", "node:peer tcp/22")]) {
        assert!(
            node.gets(6, 22, CLIENT_PORT, ACK),
            "a connection from before a restart must continue"
        );
        for flags in [SYN, 0, 0x01, 0x29, SYN | RST] {
            assert!(!node.gets(6, 22, CLIENT_PORT, flags), "{flags:#x}");
        }
        assert!(node.gets(6, 22, 700, ACK) && !node.gets(6, 23, CLIENT_PORT, ACK));
        // Only the server knows whether it allows this port.
        node.sends(6, 700, 23, SYN);
        assert!(node.gets(6, 23, 700, SYN | ACK) && !node.gets(6, 23, 700, SYN));
    }
}

#[test]
fn a_forbidden_flow_ends_although_the_opposite_direction_is_allowed() {
    for (protocol, port) in [(6, 22), (6, 50_051), (17, 53)] {
        for mut node in
            Receiver::both(&[("node:us", "node:peer"), ("node:peer", "node:us tcp udp")])
        {
            assert!(node.gets(protocol, CLIENT_PORT, port, SYN));
            node.sends(protocol, port, CLIENT_PORT, SYN | ACK);
            assert!(node.gets(protocol, CLIENT_PORT, port, ACK));
            node.change(&[("node:us", "node:peer")]);
            assert!(
                !node.gets(protocol, CLIENT_PORT, port, ACK),
                "{protocol}/{port}"
            );
            assert!(node.gets(6, CLIENT_PORT, port, RST));
        }
    }
}

#[test]
fn a_forbidden_connection_ends_although_no_filter_has_seen_its_syn() {
    for (client_port, server_port) in [(CLIENT_PORT, 50_051), (700, 22), (700, 50_051)] {
        for node in Receiver::both(&[("node:us", "node:peer")]) {
            let flows = &node.filter.tracker.flows;
            flows.note_server_ports(|| vec![server_port]);
            assert!(!node.gets(6, client_port, server_port, ACK));
            assert!(node.gets(6, 22, CLIENT_PORT, ACK), "our own must continue");
        }
    }
}

#[test]
fn fragments_and_extension_headers_do_not_hide_ports() {
    let open = header(CLIENT_PORT, 22, SYN);
    let closed = header(CLIENT_PORT, 23, SYN);
    let [v4, v6] = Receiver::both(&[("node:peer", "node:us tcp/22")]);
    for node in [&v4, &v6] {
        assert!(
            node.gets_fragment(node.peer, 0, &open) && !node.gets_fragment(node.peer, 0, &closed)
        );
        assert!(
            !node.gets_fragment(node.peer, 0, &open[..8]),
            "a first fragment without the TCP flags must be dropped"
        );
        assert!(
            node.gets_fragment(node.peer, 3, &closed) && !node.gets_fragment(node.third, 3, &open)
        );
    }
    assert!(
        !v4.gets_fragment(v4.peer, 1, &open),
        "a fragment that overwrites the TCP flags must be dropped"
    );
    let behind_options = |header: &[u8]| {
        packet(
            v6.peer,
            v6.us,
            60,
            &[&[6, 0, 0, 22, 0, 0, 0, 0], header].concat(),
        )
    };
    assert!(v6.accepts(&behind_options(&open)) && !v6.accepts(&behind_options(&closed)));
}

#[test]
fn an_icmp_error_must_quote_a_flow_with_its_sender() {
    for node in Receiver::both(&[("node:us", "everyone tcp/22")]) {
        let sent = |to, port| {
            packet(
                node.us,
                to,
                6,
                &[header(CLIENT_PORT, port, SYN), vec![0; 1400]].concat(),
            )
        };
        let gets_error =
            |to, port| node.accepts(&too_big(&sent(to, port), node.peer, 1280).unwrap());
        assert!(
            gets_error(node.peer, 22) && !gets_error(node.third, 22) && !gets_error(node.peer, 23)
        );
        node.note(&sent(node.peer, 23));
        assert!(
            gets_error(node.peer, 23),
            "the rejection of our own attempt must arrive"
        );
    }
}

#[test]
fn the_inbound_filter_accepts_only_open_ports_and_replies() {
    for Receiver { us, peer, .. } in Receiver::both(&[]) {
        let flows = Arc::new(FlowTable::new([1, 2]));
        let filter_of =
            |open: &str| InboundFilter::new(open.parse().unwrap(), flows.clone(), keys());
        let accepts = |filter: &InboundFilter, bytes: &[u8]| {
            filter.accepts(&Packet::parse(bytes).unwrap(), bytes)
        };
        let gets = |filter: &InboundFilter, protocol, from, to, flags| {
            accepts(
                filter,
                &packet(peer, us, protocol, &header(from, to, flags)),
            )
        };
        let filter = filter_of("tcp/50000 udp/7");
        let send = |bytes: &[u8]| filter.note_sent(&Packet::parse(bytes).unwrap(), bytes);
        assert!(gets(&filter, 6, 9, 50_000, SYN) && gets(&filter, 17, 9, 7, 0));
        for flags in [SYN, SYN | ACK, SYN | RST, ACK, 0] {
            assert!(!gets(&filter, 6, CLIENT_PORT, 22, flags), "{flags}");
        }
        assert!(!gets(&filter, 6, 80, CLIENT_PORT, SYN) && gets(&filter, 6, 80, CLIENT_PORT, ACK));
        assert!(
            !gets(&filter, 17, 53, CLIENT_PORT, 0) && !accepts(&filter, &echo(peer, us, false))
        );
        send(&request(us, peer, 17, 53));
        send(&echo(us, peer, true));
        send(&packet(us, peer, 17, &header(7, 9, 0)));
        assert!(gets(&filter, 17, 53, CLIENT_PORT, 0) && accepts(&filter, &echo(peer, us, false)));
        assert!(!gets(&filter, 17, 54, CLIENT_PORT, 0) && !accepts(&filter, &echo(peer, us, true)));

        // Closing a port ends its flows, and no others.
        let filter = filter_of("");
        assert!(!gets(&filter, 6, 9, 50_000, ACK) && !gets(&filter, 17, 9, 7, 0));
        assert!(gets(&filter, 17, 53, CLIENT_PORT, 0));
        (0..FLOW_LIFE_INTERVALS).for_each(|_| filter.age_flows());
        assert!(!gets(&filter, 17, 53, CLIENT_PORT, 0));
    }
}

#[test]
fn a_rule_for_a_service_opens_no_other_one_at_its_port() {
    let inventory = network(&["nas app=443 wiki=443", "ana"]);
    let [nas, ana] = [0, 1].map(|at| inventory.machines[at].addresses[0]);
    for (to, expected) in [
        ("service:wiki", [false, true]),
        ("service:*", [true, true]),
        ("node:nas tcp/443", [true, true]),
        ("node:nas tcp/22", [false, false]),
    ] {
        let table = compile(&deny_except(&[("node:ana", to)]), &inventory);
        let filter = filter_of(Arc::new(table), None);
        let allowed_to = |client| {
            ["app", "wiki"].map(|name| {
                filter.allows_service(client, (nas, 443).into(), &name.parse().unwrap())
            })
        };
        assert_eq!(allowed_to(ana), expected, "{to}");
        assert_eq!(
            allowed_to(nas),
            [true, true],
            "the machine itself needs no rule"
        );
    }
}

#[test]
fn the_users_of_an_exit_resolve_names_only_at_its_mesh_address() {
    let mut inventory = network(&["gateway", "ana"]);
    inventory.machines[0].is_exit = true;
    let [gateway, ana] = [0, 1].map(|at| inventory.machines[at].addresses[0]);
    let [public, other] = [9, 10].map(|last| IpAddr::from([21, 9, 9, last]));
    let table = compile(&deny_except(&[("node:ana", "exit:gateway")]), &inventory);
    let internet = table.internet_behind(inventory.machines[0].node);
    let filter = filter_of(Arc::new(table), internet).with_exit_addresses(vec![public]);
    let resolves_at = |server| {
        let query = request(ana, server, 17, 53);
        filter.accepts(&Packet::parse(&query).unwrap(), &query, |_| false)
    };
    assert_eq!(
        [gateway, other, public].map(resolves_at),
        [true, true, false]
    );
}
