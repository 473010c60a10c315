//! Checks that this machine resolves its own mesh name. If it does not, finds the part that fails.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use config::DnsHost;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use platform::doctor::{self, advice};
use platform::outcome::Trouble;

use super::{Inputs, Outcome};

/// Maximum time for the host's resolver.
const HOST_TIME_MAX: Duration = Duration::from_secs(6);
/// Timeout of a query. Our own server answers from memory.
const QUERY_TIME_MAX: Duration = Duration::from_secs(2);
/// Maximum size of a response, in bytes.
const ANSWER_LENGTH_MAX: usize = 4096;

/// The results of each part of name resolution.
#[derive(Debug)]
struct DnsFacts {
    name: String,
    /// The node's own addresses.
    own: BTreeSet<IpAddr>,
    /// The response of the daemon's DNS server, or why there is none.
    server: Result<BTreeSet<IpAddr>, String>,
    /// Whether the configuration leaves the host's resolver unchanged; `None` if the configuration
    /// is not readable.
    is_host_off: Option<bool>,
    /// The reason why the host's resolver asks no DNS server at all.
    obstacle: Option<Trouble>,
    /// The result that programs get from the host's resolver, or its error.
    host: Result<BTreeSet<IpAddr>, String>,
    /// The daemon's description of the host's resolver.
    described: String,
}

pub(super) fn check(inputs: &Inputs, status: &api::StatusReply) -> Outcome {
    let Some(dns) = &status.dns else {
        return Outcome::ok("the DNS server is disabled in the configuration");
    };

    let node = status.node.clone().unwrap_or_default();
    let name = format!("{}.{}", node.name, dns.domain);
    judge(&DnsFacts {
        own: node
            .addresses
            .iter()
            .filter_map(|address| address.parse().ok())
            .collect(),
        server: ask_server(&dns.listen, &name),
        is_host_off: inputs
            .settings
            .as_ref()
            .ok()
            .map(|settings| settings.dns.host == DnsHost::Off),
        obstacle: doctor::dns_obstacle(),
        host: ask_host(&name),
        described: dns.host_resolver.clone(),
        name,
    })
}

fn ask_server(listen: &[String], name: &str) -> Result<BTreeSet<IpAddr>, String> {
    let address: SocketAddr = listen
        .iter()
        .find_map(|text| text.parse().ok())
        .ok_or("it is not listening".to_owned())?;
    let mut found = BTreeSet::new();
    for kind in [RecordType::A, RecordType::AAAA] {
        found.extend(query(address, name, kind).map_err(|error| format!("{address}: {error}"))?);
    }
    Ok(found)
}

fn query(address: SocketAddr, name: &str, kind: RecordType) -> io::Result<Vec<IpAddr>> {
    let socket = UdpSocket::bind(if address.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })?;
    socket.connect(address)?;
    socket.set_read_timeout(Some(QUERY_TIME_MAX))?;

    // The server is on this machine, and only it can reply to a connected socket, so the id need
    // not be random.
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(
        Name::from_ascii(format!("{name}.")).map_err(io::Error::other)?,
        kind,
    ));
    socket.send(&message.to_vec().map_err(io::Error::other)?)?;

    let mut answer = [0; ANSWER_LENGTH_MAX];
    let length = socket.recv(&mut answer).map_err(|error| {
        let is_late = matches!(
            error.kind(),
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
        );
        if is_late {
            io::Error::other("no answer")
        } else {
            error
        }
    })?;

    let answer = Message::from_vec(&answer[..length]).map_err(io::Error::other)?;
    Ok(answer
        .answers
        .iter()
        .filter_map(|record| record.data.ip_addr())
        .collect())
}

/// Resolves the name with the C library, like any program. It runs in its own thread because the C
/// library has no timeout.
fn ask_host(name: &str) -> Result<BTreeSet<IpAddr>, String> {
    let (sender, answer) = mpsc::channel();
    let asked = (name.to_owned(), 0);
    thread::spawn(move || {
        let found = asked
            .to_socket_addrs()
            .map(|all| all.map(|address| address.ip()).collect());
        let _nobody_waits = sender.send(found.map_err(|error| error.to_string()));
    });
    answer.recv_timeout(HOST_TIME_MAX).unwrap_or(Err(format!(
        "no answer within {} s",
        HOST_TIME_MAX.as_secs()
    )))
}

fn judge(facts: &DnsFacts) -> Outcome {
    let DnsFacts {
        name,
        own,
        server,
        is_host_off,
        obstacle,
        host,
        described,
    } = facts;

    match server {
        Err(why) => {
            return Outcome::failed(
                format!("the daemon's DNS server does not answer ({why})"),
                "check whether a firewall on this machine drops port 53, or another program uses \
                 it; the daemon's log shows which",
            );
        }
        // The server omits the IPv6 address while this machine publishes a server that listens only
        // on IPv4.
        Ok(answered) if answered.is_empty() || !answered.is_subset(own) => {
            return Outcome::failed(
                format!(
                    "the daemon's DNS server returns {} for {name}, but this machine has {}",
                    listed(answered),
                    listed(own)
                ),
                "restart the daemon; if this does not help, report the problem with \
                 `hopmesh bug-report`",
            );
        }
        Ok(_) => {}
    }

    match host {
        // The C library omits an address family if this machine has no other address of that
        // family.
        Ok(found) if !found.is_empty() && found.is_subset(own) => {
            Outcome::ok(format!("programs can resolve {name}"))
        }
        _ if *is_host_off == Some(true) => Outcome::skipped(
            "`[dns] host` is off, so this machine's resolver does not know names of the mesh",
        ),
        Ok(found) => Outcome::failed(
            format!(
                "programs get {} for {name}, but this machine has {}",
                listed(found),
                listed(own)
            ),
            "remove that name from /etc/hosts, or from the other DNS server that has it",
        ),
        Err(why) if let Some(Trouble { reason, to_do }) = obstacle => Outcome::failed(
            format!("programs cannot resolve {name} ({why}): {reason}"),
            to_do,
        ),
        Err(why) => Outcome::failed(
            format!(
                "programs cannot resolve {name} ({why}), although the daemon's DNS server can; \
                 {described}"
            ),
            advice::INSTALL_RESOLVER,
        ),
    }
}

fn listed(addresses: &BTreeSet<IpAddr>) -> String {
    if addresses.is_empty() {
        return "nothing".to_owned();
    }
    addresses
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(addresses: &[&str]) -> BTreeSet<IpAddr> {
        addresses
            .iter()
            .map(|address| address.parse().unwrap())
            .collect()
    }

    fn healthy() -> DnsFacts {
        let own = set(&["10.77.0.1", "fd12::1"]);
        DnsFacts {
            name: "a.home.internal".to_owned(),
            server: Ok(own.clone()),
            is_host_off: Some(false),
            obstacle: None,
            host: Ok(own.clone()),
            described: "names under home.internal are resolved by systemd-resolved".to_owned(),
            own,
        }
    }

    #[test]
    fn names_the_step_of_resolution_that_fails() {
        let unknown = || Err("Name or service not known".to_owned());
        let no_dns = Trouble {
            reason: "nsswitch.conf has no DNS".to_owned(),
            to_do: String::new(),
        };
        assert_eq!(judge(&healthy()).word(), "ok");
        assert_eq!(
            judge(&DnsFacts {
                host: Ok(set(&["10.77.0.1"])),
                ..healthy()
            })
            .word(),
            "ok"
        );
        assert_eq!(
            judge(&DnsFacts {
                server: Ok(set(&["10.77.0.1"])),
                ..healthy()
            })
            .word(),
            "ok"
        );
        for (facts, word) in [
            (
                DnsFacts {
                    server: Err("10.77.0.1:53: no answer".to_owned()),
                    ..healthy()
                },
                "no answer",
            ),
            (
                DnsFacts {
                    server: Ok(set(&[])),
                    ..healthy()
                },
                "returns nothing",
            ),
            (
                DnsFacts {
                    host: unknown(),
                    obstacle: Some(no_dns),
                    ..healthy()
                },
                "nsswitch",
            ),
            (
                DnsFacts {
                    host: unknown(),
                    ..healthy()
                },
                "systemd-resolved",
            ),
            (
                DnsFacts {
                    host: Ok(set(&["192.0.2.1"])),
                    ..healthy()
                },
                "192.0.2.1",
            ),
        ] {
            let outcome = judge(&facts);
            assert!(
                outcome.word() == "failed" && outcome.reason().contains(word),
                "{word}: {outcome:?}"
            );
        }
        assert_eq!(
            judge(&DnsFacts {
                host: unknown(),
                is_host_off: Some(true),
                ..healthy()
            })
            .word(),
            "skipped"
        );
    }
}
