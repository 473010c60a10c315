//! Adds, finds and removes our lines in a resolv.conf. All other bytes stay unchanged.
//!
//! A resolv.conf cannot assign servers to zones. Programs use its servers in order, and some only
//! the first one. Our server is therefore the first, and forwards other names to those below it. If
//! our server is not running, programs use the others.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::os::unix::net::UnixDatagram;

use rustix::net::netdevice::name_to_index;

use super::limits::SERVERS_MAX;

/// The port of all servers: the file cannot name another.
const PORT: u16 = 53;
/// The start of our marker line, before the interface's name.
pub(super) const MARK: &str = "# hopmesh ";
/// The end of the marker line: an explanation for readers of the file.
const REASON: &str = ": the next server resolves names of the mesh and forwards others to the \
    servers below; removed when hopmesh stops";

/// Why our server cannot be the first. The message follows the path of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum InsertError {
    #[error(
        "lists no server except ours, which only knows names of the mesh: add your network's DNS \
         server"
    )]
    NoOtherServer,
    #[error(
        "has `options rotate`, so other servers would receive queries for names of the mesh: \
         remove this option, or install systemd-resolved"
    )]
    Rotates,
    /// The servers of other mesh networks leave no room for an ordinary server within the C
    /// library's limit.
    #[error(
        "has room for the servers of only two networks: install systemd-resolved, which has no \
         such limit"
    )]
    TooManyNetworks,
}

/// Adds our server at the top of `text`.
pub(super) fn insert(text: &[u8], interface: &str, server: IpAddr) -> Result<Vec<u8>, InsertError> {
    let mut ours = 0;
    let mut others = 0;
    let mut after_mark = false;
    for line in lines(text) {
        if is_server(line) {
            *(if after_mark { &mut ours } else { &mut others }) += 1;
        }
        after_mark = line.starts_with(MARK.as_bytes());
    }

    if others == 0 {
        return Err(InsertError::NoOtherServer);
    }
    if lines(text).any(rotates) {
        return Err(InsertError::Rotates);
    }
    // The limit must leave room for our server and at least one ordinary server.
    if ours + 2 > SERVERS_MAX {
        return Err(InsertError::TooManyNetworks);
    }

    let mut edited = format!("{}\nnameserver {server}\n", mark(interface)).into_bytes();
    edited.extend_from_slice(text);
    Ok(edited)
}

/// Removes the lines that [`insert`] added for `interface`.
pub(super) fn remove(text: &[u8], interface: &str) -> Vec<u8> {
    let mark = mark(interface);
    let mut after_mark = false;
    let mut rest = Vec::with_capacity(text.len());
    for line in lines(text) {
        let is_mark = line.trim_ascii_end() == mark.as_bytes();
        let is_ours = is_mark || (after_mark && is_server(line));
        after_mark = is_mark;
        if !is_ours {
            rest.extend_from_slice(line);
        }
    }
    rest
}

/// Removes all lines with `server`, for a file that a program has rewritten with our server but
/// without the marker.
pub(super) fn remove_server(text: &[u8], server: IpAddr) -> Vec<u8> {
    lines(text)
        .filter(|line| address(line) != Some(server))
        .collect::<Vec<_>>()
        .concat()
}

/// Whether `text` lists `server`.
pub(super) fn has_server(text: &[u8], server: IpAddr) -> bool {
    servers(text).any(|listed| listed == server)
}

/// Where to query the servers that `text` lists, in order.
pub(super) fn socket_addresses(text: &[u8]) -> Vec<SocketAddr> {
    lines(text).filter_map(socket_address).collect()
}

/// The servers that `text` lists without an interface, in order.
pub(super) fn servers(text: &[u8]) -> impl Iterator<Item = IpAddr> {
    lines(text).filter_map(address)
}

/// The domains in the `search` and `domain` lines of `text`, in lower case and without a final dot.
pub(super) fn search_domains(text: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(text).to_ascii_lowercase();
    let lists = text
        .lines()
        .filter_map(|line| line.strip_prefix("search").or(line.strip_prefix("domain")));
    lists
        .flat_map(str::split_whitespace)
        .map(|domain| domain.trim_end_matches('.').to_owned())
        .collect()
}

fn mark(interface: &str) -> String {
    format!("{MARK}{interface}{REASON}")
}

/// The lines of `text`, including their line breaks.
pub(super) fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split_inclusive(|b| *b == b'\n')
}

/// Matches like the C library: the keyword starts the line and is followed by a blank.
fn is_server(line: &[u8]) -> bool {
    line.strip_prefix(b"nameserver")
        .is_some_and(|rest| rest.first().is_some_and(|b| matches!(b, b' ' | b'\t')))
}

fn rotates(line: &[u8]) -> bool {
    let options = line.strip_prefix(b"options").unwrap_or_default();
    options
        .split(u8::is_ascii_whitespace)
        .any(|option| option == b"rotate")
}

fn address(line: &[u8]) -> Option<IpAddr> {
    server(line)?.parse().ok()
}

/// A link-local address ends in the name or the index of its interface: `fe80::1%eth0` (RFC 4007
/// section 11).
fn socket_address(line: &[u8]) -> Option<SocketAddr> {
    let Some((ip, interface)) = server(line)?.split_once('%') else {
        return Some(SocketAddr::new(address(line)?, PORT));
    };
    let by_name = || name_to_index(UnixDatagram::unbound().ok()?, interface).ok();
    let index = interface.parse().ok().or_else(by_name)?;
    Some(SocketAddrV6::new(ip.parse().ok()?, PORT, 0, index).into())
}

fn server(line: &[u8]) -> Option<&str> {
    if !is_server(line) {
        return None;
    }
    let line = str::from_utf8(line).ok()?;
    line.split_ascii_whitespace().nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 77));

    fn put(text: &str, interface: &str) -> String {
        String::from_utf8(insert(text.as_bytes(), interface, SERVER).unwrap()).unwrap()
    }

    #[test]
    fn our_server_comes_first_and_the_rest_is_unchanged() {
        let text = "search lan\nnameserver 192.0.2.1\noptions edns0 trust-ad\n";
        let edited = put(text, "hm0");
        assert!(edited.ends_with(text), "{edited}");
        assert_eq!(
            servers(edited.as_bytes()).collect::<Vec<_>>(),
            [SERVER, "192.0.2.1".parse().unwrap()]
        );
        assert_eq!(edited.lines().count(), 5);
    }

    #[test]
    fn removing_our_lines_restores_the_file_exactly() {
        for text in [
            "nameserver 192.0.2.1",
            "nameserver 192.0.2.1\n",
            "\n\n; comment\r\nnameserver\t192.0.2.1\r\n\n",
            "nameserver 127.0.0.77\nnameserver ::1\nnameserver 192.0.2.1\nnameserver 192.0.2.2\n",
        ] {
            let edited = put(text, "hm0");
            assert_ne!(edited, text);
            assert_eq!(
                remove(edited.as_bytes(), "hm0"),
                text.as_bytes(),
                "{text:?}"
            );
            assert_eq!(remove(edited.as_bytes(), "hm1"), edited.as_bytes());
        }
        let latin = b"# caf\xe9\nnameserver 192.0.2.1\n";
        assert_eq!(remove(&insert(latin, "hm0", SERVER).unwrap(), "hm0"), latin);
    }

    #[test]
    fn two_networks_come_and_go_in_any_order() {
        let text = "nameserver 192.0.2.1\n";
        let both = put(&put(text, "hm0"), "hm1");
        let without = remove(both.as_bytes(), "hm0");
        assert_eq!(without, put(text, "hm1").as_bytes());
        assert_eq!(remove(&without, "hm1"), text.as_bytes());
        assert_eq!(
            insert(both.as_bytes(), "hm2", SERVER),
            Err(InsertError::TooManyNetworks)
        );
    }

    #[test]
    fn our_server_is_never_the_only_one() {
        for text in [
            "",
            "search lan\n",
            "# nameserver 192.0.2.1\n",
            "nameserver\n",
        ] {
            assert_eq!(
                insert(text.as_bytes(), "hm0", SERVER),
                Err(InsertError::NoOtherServer),
                "{text:?}"
            );
        }
        let ours_alone = remove_server(
            put("nameserver 192.0.2.1\n", "hm0").as_bytes(),
            "192.0.2.1".parse().unwrap(),
        );
        assert_eq!(
            insert(&ours_alone, "hm1", SERVER),
            Err(InsertError::NoOtherServer)
        );
    }

    #[test]
    fn a_link_local_server_keeps_its_interface() {
        let text =
            b"nameserver fe80::1%lo\nnameserver fe80::2%7\nnameserver fe80::3%gone\nnameserver \
                192.0.2.1\n";
        let found: Vec<String> = socket_addresses(text)
            .iter()
            .map(SocketAddr::to_string)
            .collect();
        assert_eq!(found, ["[fe80::1%1]:53", "[fe80::2%7]:53", "192.0.2.1:53"]);
    }

    #[test]
    fn the_rotate_option_is_refused() {
        let text = b"nameserver 192.0.2.1\noptions edns0 rotate\n";
        assert_eq!(insert(text, "hm0", SERVER), Err(InsertError::Rotates));
        assert!(insert(b"nameserver 192.0.2.1\n#options rotate\n", "hm0", SERVER).is_ok());
    }

    #[test]
    fn removing_a_mark_removes_only_a_following_nameserver_line() {
        let edited =
            put("nameserver 192.0.2.1\n", "hm0").replace("nameserver 127.0.0.77\n", "search lan\n");
        assert_eq!(
            remove(edited.as_bytes(), "hm0"),
            b"search lan\nnameserver 192.0.2.1\n"
        );
    }

    #[test]
    fn a_server_is_found_without_its_mark() {
        let text = b"nameserver 192.0.2.1\nnameserver   127.0.0.77  # x\n";
        assert!(has_server(text, SERVER));
        assert_eq!(remove_server(text, SERVER), b"nameserver 192.0.2.1\n");
        assert!(!has_server(
            b"#nameserver 127.0.0.77\n nameserver 127.0.0.77\n",
            SERVER
        ));
    }
}
