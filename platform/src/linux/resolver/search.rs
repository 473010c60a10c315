//! Adds our domain to the search list of a resolv.conf, and removes it again. All other bytes stay
//! unchanged.
//!
//! Only the last `search` or `domain` line counts. Our line follows it, and repeats its domains.
//! All networks of a machine share that line, and each has a marker above it:
//!
//! ```text
//! domain lan
//! # hopmesh hm-home adds short-names.home.internal to the next search line; removed when hopmesh stops
//! search short-names.home.internal lan
//! ```

use super::text::{MARK, lines};
use crate::host::zone_of_search_domain;

/// The end of a marker line.
const REASON: &str = " to the next search line; removed when hopmesh stops";

/// The domain of one network.
struct Addition {
    interface: String,
    domain: String,
}

/// Adds `domain` before the host's own ones. `implied` is the domain of the host's name, which programs
/// search if the file has no list.
pub(super) fn add(text: &[u8], interface: &str, domain: &str, implied: Option<&str>) -> Vec<u8> {
    let (rest, mut additions) = split(text);
    let addition = Addition {
        interface: interface.to_owned(),
        domain: domain.to_owned(),
    };
    match additions
        .iter_mut()
        .find(|known| known.interface == interface)
    {
        Some(known) => *known = addition,
        None => additions.push(addition),
    }
    join(&rest, &additions, implied)
}

/// Removes the domain that [`add`] added for `interface`.
pub(super) fn remove(text: &[u8], interface: &str, implied: Option<&str>) -> Vec<u8> {
    let (rest, mut additions) = split(text);
    if additions
        .extract_if(.., |addition| addition.interface == interface)
        .count()
        == 0
    {
        return text.to_vec();
    }
    join(&rest, &additions, implied)
}

/// The domain that [`add`] added for `interface`.
pub(super) fn added(text: &[u8], interface: &str) -> Option<String> {
    let addition = lines(text)
        .filter_map(parse_marker)
        .find(|addition| addition.interface == interface)?;
    Some(addition.domain)
}

/// Removes `domain` from all lists, for a file that a program has rewritten with our domain but
/// without the marker.
pub(super) fn remove_domain(text: &[u8], domain: &str) -> Vec<u8> {
    let mut rest = Vec::with_capacity(text.len());
    for line in lines(text) {
        let mut list = parse_list(line).unwrap_or_default();
        if list.extract_if(.., |listed| listed == domain).count() == 0 {
            rest.extend_from_slice(line);
        } else if !list.is_empty() {
            rest.extend(format!("search {}\n", list.join(" ")).bytes());
        }
    }
    rest
}

/// Moves the domains of all networks of the mesh before the host's own ones.
pub(super) fn with_ours_first(text: &[u8]) -> Vec<u8> {
    let is_own = |domain: &String| zone_of_search_domain(domain).is_none();
    let reordered = |line: &[u8]| match parse_list(line) {
        Some(mut list) if !list.is_sorted_by_key(is_own) => {
            list.sort_by_key(is_own);
            format!("search {}\n", list.join(" ")).into_bytes()
        }
        _ => line.to_vec(),
    };
    lines(text).flat_map(reordered).collect()
}

/// The domains that programs search, in order, in lower case and without a final dot. `None` if
/// there is no list.
pub(super) fn domains(text: &[u8]) -> Option<Vec<String>> {
    lines(text).filter_map(parse_list).last()
}

/// Separates our lines from the rest of the file.
fn split(text: &[u8]) -> (Vec<u8>, Vec<Addition>) {
    let mut rest = Vec::with_capacity(text.len());
    let mut additions = vec![];
    let mut is_after_marker = false;
    for line in lines(text) {
        let addition = parse_marker(line);
        let is_our_list = is_after_marker && parse_list(line).is_some();
        is_after_marker = addition.is_some();
        if let Some(addition) = addition {
            additions.push(addition);
        } else if !is_our_list {
            rest.extend_from_slice(line);
        } else if !line.ends_with(b"\n") {
            // The line break before our lines is ours too.
            rest.pop();
        }
    }
    (rest, additions)
}

/// Inserts our lines after the last list in `rest`, or at its top.
fn join(rest: &[u8], additions: &[Addition], implied: Option<&str>) -> Vec<u8> {
    if additions.is_empty() {
        return rest.to_vec();
    }

    let mut list =
        domains(rest).unwrap_or_else(|| implied.map(str::to_owned).into_iter().collect());
    let mut ours = String::new();
    for Addition { interface, domain } in additions {
        ours += &format!("{MARK}{interface} adds {domain}{REASON}\n");
        list.retain(|listed| listed != domain);
    }
    list.splice(..0, additions.iter().map(|it| it.domain.clone()));
    ours += &format!("search {}", list.join(" "));

    let lines: Vec<&[u8]> = lines(rest).collect();
    let position = lines
        .iter()
        .rposition(|line| parse_list(line).is_some())
        .map_or(0, |last| last + 1);
    let (above, below) = lines.split_at(position);
    let lacks_line_break = above.last().is_some_and(|line| !line.ends_with(b"\n"));
    let ours = if lacks_line_break {
        format!("\n{ours}")
    } else {
        format!("{ours}\n")
    };
    [above.concat(), ours.into_bytes(), below.concat()].concat()
}

fn parse_marker(line: &[u8]) -> Option<Addition> {
    let line = str::from_utf8(line).ok()?.trim_end();
    let (interface, domain) = line
        .strip_prefix(MARK)?
        .strip_suffix(REASON)?
        .split_once(" adds ")?;
    Some(Addition {
        interface: interface.to_owned(),
        domain: domain.to_owned(),
    })
}

/// Matches like the C library: the keyword starts the line, and is followed by a blank and at least
/// one word.
fn parse_list(line: &[u8]) -> Option<Vec<String>> {
    let line = String::from_utf8_lossy(line).to_ascii_lowercase();
    let (keyword, words) = line
        .split_once([' ', '\t'])
        .filter(|(_, words)| !words.trim().is_empty())?;
    let count = match keyword {
        "search" => usize::MAX,
        "domain" => 1,
        _ => return None,
    };
    let words = words
        .split_ascii_whitespace()
        .take(count)
        .take_while(|word| !word.starts_with(['#', ';']));
    // `search .` is the usual way to write an empty list.
    let domains = words
        .map(|word| word.trim_end_matches('.'))
        .filter(|domain| !domain.is_empty());
    Some(domains.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: Option<&str> = Some("host.example");

    fn list(text: &[u8]) -> String {
        domains(text).unwrap().join(" ")
    }

    #[test]
    fn our_domain_precedes_those_that_programs_searched_before() {
        for (text, expected) in [
            (
                "search lan a.example\nnameserver 192.0.2.1\n",
                "ours lan a.example",
            ),
            ("nameserver 192.0.2.1\ndomain lan ignored", "ours lan"),
            ("search old\ndomain lan\n", "ours lan"),
            ("domain old\r\nsearch\tLan. # mine\r\nsearch \n", "ours lan"),
            ("search lan ours\n", "ours lan"),
            ("search .\n", "ours"),
            ("nameserver 192.0.2.1", "ours host.example"),
            (
                "#search lan\n search lan\nsearching lan\n",
                "ours host.example",
            ),
        ] {
            let edited = add(text.as_bytes(), "hm0", "ours", HOST);
            assert_eq!(list(&edited), expected, "{text:?}");
            assert_eq!(add(&edited, "hm0", "ours", HOST), edited, "{text:?}");
            assert_eq!(remove(&edited, "hm1", HOST), edited, "{text:?}");
            assert_eq!(remove(&edited, "hm0", HOST), text.as_bytes(), "{text:?}");
        }
    }

    #[test]
    fn two_networks_share_one_line() {
        let text = b"search lan\nnameserver 192.0.2.1\n";
        let both = add(&add(text, "hm0", "first", None), "hm1", "second", None);
        assert_eq!(list(&both), "first second lan");
        assert_eq!(
            add(&both, "hm0", "first", None),
            both,
            "the order must not change"
        );
        let without = remove(&both, "hm0", None);
        assert_eq!(list(&without), "second lan");
        assert_eq!(remove(&without, "hm1", None), text);
    }

    #[test]
    fn our_line_follows_changes_of_the_owners_list() {
        let edited = String::from_utf8(add(b"search lan\n", "hm0", "ours", None)).unwrap();
        for changed in [
            edited.replacen("lan", "new", 1),
            format!("{edited}search new\n"),
        ] {
            assert_eq!(
                list(&add(changed.as_bytes(), "hm0", "ours", None)),
                "ours new"
            );
        }
    }

    #[test]
    fn our_domains_move_to_the_front_and_all_others_keep_their_order() {
        let ordered = with_ours_first(b"# stub\nsearch lan short-names.b corp short-names.a\n");
        assert_eq!(
            ordered,
            b"# stub\nsearch short-names.b short-names.a lan corp\n"
        );
        for text in [&ordered[..], b"search .\n", b"search  Lan corp"] {
            assert_eq!(with_ours_first(text), text);
        }
    }

    #[test]
    fn a_domain_is_removed_without_its_marker() {
        assert_eq!(
            remove_domain(b"search lan ours\n# ours\n", "ours"),
            b"search lan\n# ours\n"
        );
        assert_eq!(
            remove_domain(b"search ours\nsearch  Lan\n", "ours"),
            b"search  Lan\n"
        );
    }
}
