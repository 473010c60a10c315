//! Converts problems and warnings to their messages.

use problem::Description;

use crate::{Notice, Problem, Severity};

/// The key in the metadata of an error that says in which line of a document the mistake is.
pub const ERROR_LINE: &str = "hopmesh-error-line";
/// The key in the metadata of an error that says that the call needs the root key.
pub const NEEDS_ROOT_KEY: &str = "hopmesh-needs-root-key";
/// The key in the metadata of an error that says that the call needs an access policy.
pub const NEEDS_POLICY: &str = "hopmesh-needs-policy";

impl From<problem::Notice> for Notice {
    fn from(problem::Notice { code, fields, text }: problem::Notice) -> Self {
        Self { code, fields, text }
    }
}

impl From<&problem::Outside> for crate::OutsideAccess {
    fn from(outside: &problem::Outside) -> Self {
        let verdict = match outside.verdict() {
            problem::Verdict::Reachable => crate::OutsideVerdict::Reachable,
            problem::Verdict::DhtOnly => crate::OutsideVerdict::DhtOnly,
            problem::Verdict::Unreachable => crate::OutsideVerdict::Unreachable,
            problem::Verdict::Unknown => crate::OutsideVerdict::Unspecified,
        };

        Self {
            verdict: verdict.into(),
            code: outside.access.code(),
            fields: outside.access.fields(),
            summary: outside.summary(),
            next_step: outside.access.next_step().unwrap_or_default(),
            can_meet: outside.can_meet,
        }
    }
}

impl crate::OutsideAccess {
    /// The summary, and then the next step.
    #[must_use]
    pub fn text(&self) -> String {
        let text = format!("{} {}", self.summary, self.next_step);
        text.trim_end().to_owned()
    }

    /// The text for somebody who adds a machine. While machines can meet, no step is needed.
    #[must_use]
    pub fn text_for_machines(&self) -> String {
        if self.can_meet {
            self.summary.clone()
        } else {
            self.text()
        }
    }
}

impl crate::StatusReply {
    /// Whether machines outside can reach the network, if the firewall has these problems. For a
    /// client that has read the rules itself: the node's result lags behind a change of the rules,
    /// and lacks those of iptables-legacy.
    #[must_use]
    pub fn outside_with_firewall(
        &self,
        problems: &[problem::Problem],
    ) -> Option<crate::OutsideAccess> {
        let reported = self.outside.as_ref()?;
        let firewall = self.firewall.as_ref();
        let Some(open) = firewall.and_then(|it| it.outside_if_open.as_ref()) else {
            return Some(reported.clone());
        };

        let can_meet = open.can_meet;
        let dropped = problem::OutsideAccess::of_firewall(problems)
            .map(|access| problem::Outside { access, can_meet });
        Some(dropped.as_ref().map_or_else(|| open.clone(), Into::into))
    }
}

impl From<&problem::Problem> for Problem {
    fn from(problem: &problem::Problem) -> Self {
        let Description {
            severity,
            summary,
            remedy,
        } = problem.describe();
        let severity = match severity {
            problem::Severity::Warning => Severity::Warning,
            problem::Severity::Error => Severity::Error,
        };

        Self {
            code: problem.code(),
            severity: severity.into(),
            fields: problem.fields(),
            summary,
            remedy,
        }
    }
}

#[cfg(test)]
mod tests {
    use problem::{Outside, OutsideAccess, Problem, Traffic};

    fn drops(traffic: Traffic, is_tcp_only: bool) -> Problem {
        Problem::FirewallDrops {
            traffic,
            target: "UDP port 41820".to_owned(),
            culprit: "ufw".to_owned(),
            commands: vec!["ufw allow 41820/udp".to_owned()],
            is_permanent: true,
            is_optional: false,
            is_tcp_only,
        }
    }

    #[test]
    fn who_adds_a_machine_is_told_to_forward_a_port_only_if_machines_cannot_meet() {
        for can_meet in [false, true] {
            let (port, is_hard_nat) = (7, false);
            let access = OutsideAccess::NoKnownPort { port, is_hard_nat };
            let message = crate::OutsideAccess::from(&Outside { access, can_meet });
            assert!(message.text().contains("forward"));
            assert_ne!(message.text_for_machines().contains("forward"), can_meet);
        }
    }

    fn code(
        reported: &OutsideAccess,
        if_open: Option<&OutsideAccess>,
        found: &[Problem],
    ) -> String {
        let message = |access: &OutsideAccess| {
            let (access, can_meet) = (access.clone(), false);
            crate::OutsideAccess::from(&Outside { access, can_meet })
        };
        let status = crate::StatusReply {
            outside: Some(message(reported)),
            firewall: Some(crate::Firewall {
                outside_if_open: if_open.map(message),
                ..<_>::default()
            }),
            ..<_>::default()
        };
        status.outside_with_firewall(found).unwrap().code
    }

    #[test]
    fn the_verdict_follows_the_rules_that_the_client_has_read() {
        let open = OutsideAccess::Dialled;
        let closed = OutsideAccess::FirewallDrops { commands: vec![] };
        let incoming = [drops(Traffic::Incoming, false)];

        assert_eq!(code(&closed, Some(&open), &[]), "dialled");
        assert_eq!(code(&open, Some(&open), &incoming), "firewall-drops");
        let harmless = [
            drops(Traffic::FromMembers, false),
            drops(Traffic::Incoming, true),
        ];
        assert_eq!(code(&open, Some(&open), &harmless), "dialled");
        assert_eq!(code(&OutsideAccess::Offline, None, &incoming), "offline");
    }
}
