use super::population::{self, Kind, Node, Population};
use super::*;

fn is_bound(node: &Node) -> bool {
    let bits = node.address.ip().to_bits() & 0x1fff_ffff | u32::from(node.id[19] & 7) << 29;
    population::bound_prefix(bits) == population::position(&node.id) >> 2
}

#[test]
fn ids_are_bound_as_in_the_example_of_bep_42() {
    let bits = u32::from_be_bytes([124, 31, 75, 21]) & 0x1fff_ffff | 1 << 29;
    assert_eq!(population::bound_prefix(bits), 0x5f_bfbf >> 3);
}

#[test]
fn the_population_has_the_stated_faults() {
    let mut population = Population::new(1);
    let nodes: Vec<Node> = (0..20_000)
        .map(|n| population.occupant(n * 400, Duration::ZERO))
        .collect();
    let percent = |has: fn(&Node) -> bool| nodes.iter().filter(|it| has(it)).count() as u64 / 200;

    for (what, found, stated) in [
        ("dead", percent(|it| it.kind == Kind::Dead), 50),
        ("liars", percent(|it| it.kind == Kind::Liar), 2),
        ("bound", percent(is_bound), population.bound_percent),
        ("without BEP 44", percent(|it| !it.has_bep44), 33),
        ("without an address", percent(|it| !it.reports_address), 33),
        ("banning", percent(|it| it.queries_max.is_some()), 50),
    ] {
        assert!(found.abs_diff(stated) <= 1, "{what}: {found} %");
    }
}

#[test]
fn an_eager_client_is_banned_for_five_minutes() {
    let mut dht = Mainline::new(1);
    let mut nodes = (0..).map(|n| dht.population.occupant(n, Duration::ZERO));
    let node = nodes
        .find(|it| it.kind == Kind::Honest && it.queries_max == Some(20))
        .unwrap();
    let mut is_answered = |at_s| {
        let ping = b"d1:ad2:id20:abcdefghij0123456789e1:q4:ping1:t2:aa1:y1:qe";
        let (from, at) = ("11.0.0.1:1".parse().unwrap(), Duration::from_secs(at_s));
        dht.respond(from, node.address, ping, at).is_some()
    };
    assert_eq!((0..30).filter(|_| is_answered(0)).count(), 19);
    assert_eq!([299, 300].map(is_answered), [false, true]);
}
