//! Checks which process uses our UDP port.

use cmdline::configuration::ConfigError;
use platform::advice::PRIVILEGES;
use platform::doctor::advice;
use platform::inspect;

use super::{Inputs, Outcome};

/// Facts about the port.
#[derive(Debug)]
struct PortFacts {
    port: u16,
    /// Number of sockets bound to the port.
    sockets: usize,
    /// ID and name of the processes that own these sockets, as far as this user can see them.
    holders: Vec<(u32, String)>,
    /// Process ID of the daemon; `None` if it is not running.
    daemon: Option<u32>,
}

pub(super) fn check(inputs: &Inputs) -> Outcome {
    // The daemon would look like another program.
    if inputs.daemon.is_none() && matches!(inputs.reached, super::Reached::NotPermitted) {
        return Outcome::skipped(format!("finding the daemon needs {PRIVILEGES}"));
    }

    let reported = inputs
        .answers()
        .ok()
        .and_then(|answers| listening_port(&answers.status));
    let port = match (reported, &inputs.settings) {
        (Some(port), _) => port,
        (None, Ok(settings)) if settings.listen.port != 0 => settings.listen.port,
        (None, Ok(_)) => {
            return Outcome::skipped(
                "the daemon does not report its port, and the configuration does not set one",
            );
        }
        (None, Err(ConfigError::NotPermitted(_))) => {
            return Outcome::skipped(format!("reading the configuration needs {PRIVILEGES}"));
        }
        (None, Err(why)) => {
            return Outcome::failed(
                why.to_string(),
                "correct the configuration: `config/example.toml` lists every key",
            );
        }
    };

    match inspect::udp_sockets(port) {
        Ok(sockets) => judge(&PortFacts {
            port,
            sockets: sockets.len(),
            holders: if sockets.is_empty() {
                vec![]
            } else {
                inspect::holders(&sockets)
            },
            daemon: inputs.daemon.map(|(pid, _)| pid),
        }),
        Err(error) => Outcome::skipped(format!("cannot list the UDP sockets: {error}")),
    }
}

/// The UDP port in the daemon's status.
pub(super) fn listening_port(status: &api::StatusReply) -> Option<u16> {
    status.listen.first()?.rsplit_once(':')?.1.parse().ok()
}

fn judge(facts: &PortFacts) -> Outcome {
    let PortFacts {
        port,
        sockets,
        holders,
        daemon,
    } = facts;
    let others: Vec<String> = holders
        .iter()
        .filter(|(pid, _)| Some(*pid) != *daemon)
        .map(|(pid, name)| format!("{name} (process {pid})"))
        .collect();

    match (daemon, *sockets, others.is_empty()) {
        (Some(_), 0, _) => Outcome::failed(
            format!(
                "no program listens on UDP port {port}, although the daemon reports that it does"
            ),
            "run this command in the daemon's network namespace, or restart the daemon",
        ),
        (Some(_), _, true) => Outcome::ok(format!("the daemon uses UDP port {port}")),
        (Some(_), _, false) => Outcome::warning(
            format!("UDP port {port} is also used by {}", others.join(", ")),
            "stop that program, or give the daemon another port (`[listen] port` in the \
             configuration)",
        ),
        (None, 0, _) => Outcome::ok(format!("UDP port {port} is free")),
        (None, _, _) => {
            let by = if others.is_empty() {
                "another user's program".to_owned()
            } else {
                others.join(", ")
            };
            Outcome::failed(
                format!("UDP port {port} is used by {by}, so the daemon cannot use it"),
                format!(
                    "stop that program (`{}`), or set another `[listen] port`",
                    advice::list_port_users(*port)
                ),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_of_the_port_is_named() {
        let facts = |sockets, holders: &[(u32, &str)], daemon| PortFacts {
            port: 41641,
            sockets,
            holders: holders
                .iter()
                .map(|&(pid, name)| (pid, name.to_owned()))
                .collect(),
            daemon,
        };
        assert_eq!(judge(&facts(2, &[(7, "hopmesh")], Some(7))).word(), "ok");
        assert_eq!(
            judge(&facts(2, &[], Some(7))).word(),
            "ok",
            "the check must pass for a user who cannot see processes"
        );
        let shared = judge(&facts(3, &[(7, "hopmesh"), (8, "nc")], Some(7)));
        assert_eq!(
            (shared.word(), shared.reason().contains("nc (process 8)")),
            ("warning", true)
        );
        assert_eq!(judge(&facts(0, &[], Some(7))).word(), "failed");
        assert_eq!(judge(&facts(0, &[], None)).word(), "ok");
        let taken = judge(&facts(1, &[(8, "nc")], None));
        assert!(
            taken.word() == "failed" && taken.reason().contains("nc (process 8)"),
            "{taken:?}"
        );
        assert!(
            judge(&facts(1, &[], None))
                .reason()
                .contains("another user")
        );
    }

    #[test]
    fn the_port_is_parsed_from_the_daemons_status() {
        let status = |listen: &str| api::StatusReply {
            listen: vec![listen.to_owned()],
            ..<_>::default()
        };
        assert_eq!(listening_port(&status("[::]:41641")), Some(41641));
        assert_eq!(listening_port(&status("nowhere")), None);
    }
}
