//! Checks that no address in the namespace tests lies in a range that a new network can choose at
//! random. Such a test would fail in one run of 229.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use routing::range::{choose_ipv4_range, choose_large_ipv4_range};

use crate::arrows::CRATES;
use crate::{assert_none, files_below, root};

/// Enough seeds to choose every range at least once.
const SEEDS: u64 = 3000;
/// The text before the second octet, in the ways in which tests write an address of 10.0.0.0/8.
const OPENINGS: [&str; 3] = ["10.", "[10, ", "Ipv4Addr::new(10, "];

#[test]
fn no_test_uses_an_address_that_a_network_can_choose() {
    let chosen = chosen_octets();
    let mut checked = 0;
    let mut wrong = Vec::new();
    for file in files_of_namespace_tests() {
        let Ok(content) = fs::read_to_string(&file) else {
            continue;
        };
        for octet in second_octets(&content) {
            checked += 1;
            if chosen.contains(&octet) {
                let file = file.display();
                wrong.push(format!(
                    "{file} uses 10.{octet}.0.0/16: take one of POPULAR_10 in routing/src/range.rs"
                ));
            }
        }
    }
    assert_none(&wrong);
    assert!(checked > 50, "only {checked} addresses were found");
}

#[test]
fn addresses_are_found_in_each_spelling() {
    let text = "route add 10.99.0.1; 10.250.{n}.1; [10, 77, 0, 9]; Ipv4Addr::new(10, 3, 0, 1)";
    assert_eq!(second_octets(text), [99, 250, 77, 3]);
    assert_eq!(
        second_octets("11.10.4.0/24, 210.4.0.1, [10, 4], 10.75 ms"),
        [0; 0]
    );
    assert!(chosen_octets().contains(&99));
}

/// The files in the folders `netns-tests` of the VPN and of the add-ons.
fn files_of_namespace_tests() -> Vec<PathBuf> {
    let folders = CRATES
        .iter()
        .map(|known| known.folder)
        .filter(|folder| folder.ends_with("netns-tests"));
    folders
        .flat_map(|folder| files_below(&root().join(folder)))
        .collect()
}

/// The second octets of all ranges that a private or an open network chooses on a machine without
/// routes.
fn chosen_octets() -> BTreeSet<u8> {
    let mut octets = BTreeSet::new();
    for seed in 0..SEEDS {
        for choose in [choose_ipv4_range, choose_large_ipv4_range] {
            let range = choose(&[], seed).expect("no route is in the way");
            let [first, last] =
                [range.network(), range.broadcast()].map(|address| address.octets());
            assert_eq!(first[0], 10, "this test knows only 10.0.0.0/8");
            octets.extend(first[1]..=last[1]);
        }
    }
    octets
}

/// The second octet of each address of 10.0.0.0/8 in a text.
fn second_octets(text: &str) -> Vec<u8> {
    let mut octets = Vec::new();
    for opening in OPENINGS {
        let separator = if opening.ends_with('.') { '.' } else { ',' };
        for (start, _) in text.match_indices(opening) {
            let continues_a_number =
                text[..start].ends_with(|c: char| c.is_ascii_digit() || c == '.');
            if continues_a_number {
                continue;
            }
            let octet = text[start + opening.len()..]
                .split_once(separator)
                .map(|(octet, _)| octet);
            octets.extend(octet.and_then(|octet| octet.parse::<u8>().ok()));
        }
    }
    octets
}
