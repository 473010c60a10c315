//! The time to parse and compile a policy for 200 machines, by number of rules.

use policy::{Document, Inventory, Machine, Table};
use std::sync::Arc;

fn main() {
    divan::main();
}

fn document(rules: usize) -> String {
    let rule = |n| {
        format!(
            "[[allow]]\nfrom = 'tag:t{}'\nto = 'node:m{} tcp/{}'\n",
            n % 20,
            n % 200,
            n + 1
        )
    };
    format!(
        "default = 'deny'\n{}",
        (0..rules).map(rule).collect::<String>()
    )
}

#[divan::bench(args = [1, 100, 1000])]
fn parse(bencher: divan::Bencher<'_, '_>, rules: usize) {
    let text = document(rules);
    bencher.bench(|| Document::parse(&text));
}

#[divan::bench(args = [1, 100, 1000])]
fn compile(bencher: divan::Bencher<'_, '_>, rules: usize) {
    let machine = |n: u8| Machine {
        name: format!("m{n}").parse().expect("the name is a valid label"),
        host: None,
        node: wire::NodeId([n; 32]),
        former_name: None,
        tags: vec![
            format!("t{}", n % 20)
                .parse()
                .expect("the name is a valid label"),
        ],
        addresses: vec![[10, 7, 0, n].into()],
        is_exit: false,
        is_admin: false,
        is_provisional: false,
        owner: None,
    };
    let inventory = Inventory {
        machines: (0..200).map(machine).collect(),
        ..Inventory::default()
    };
    let document =
        Arc::new(Document::parse(&document(rules)).expect("the generated document is valid"));
    bencher.bench(|| Table::compile(document.clone(), inventory.clone(), &[]));
}
