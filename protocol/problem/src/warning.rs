//! Every warning of a command, and its words.

use std::fmt;

use serde::Serialize;

use crate::CertificateError;

/// An unwanted effect of a command, or a probable mistake in it. Unlike a [`Problem`], it is
/// reported only once, to the caller.
///
/// The name of a variant is its code in a [`Notice`], and scripts rely on it and on its fields:
/// never rename either. Its `Display` has the words for people.
///
/// [`Problem`]: crate::Problem
/// [`Notice`]: crate::Notice
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Warning {
    /// An admin was removed while no peer was connected, so its latest decisions may be void.
    NotCaughtUp { admin: String },
    /// Peers know of a revocation of this machine that it has not received, so a recovery may not lift it.
    RevocationUnknown,
    /// The public members that a former admin has admitted get other names and addresses.
    PublicMembersMove { admin: String },
    /// For up to this many days, browsers still accept the certificates that a former admin signs.
    CertificatesOutliveAdmin { admin: String, days: u16 },
    /// A suspension does not block this machine of the user, because it is an admin.
    AdminNotSuspended { admin: String },
    /// A new guest reaches its host only from the host's local network. `next_step` changes that.
    GuestEndpointUnconfirmed { port: u16, next_step: String },
    /// The host's firewall drops the packets of a new guest. `commands` allow them.
    GuestBlocked {
        guest: String,
        commands: Vec<String>,
    },

    // The access policy.
    /// The expectation in this line does not hold.
    ExpectationUnmet {
        line: usize,
        expects_allowed: bool,
        reason: String,
    },
    /// The expectation in this line names something that nothing else knows.
    ExpectationTestsNothing { line: usize, selector: String },
    /// A selector in this line matches nothing.
    SelectorMatchesNothing { line: usize, selector: String },
    /// A rule calls a machine by its former name.
    RuleUsesFormerName { former: String, current: String },
    /// The rule in this line has no effect, because the default allows everything.
    RulesWithoutEffect { line: usize },
    /// Signing ends the report that two admins have changed this file at the same time.
    ConflictSettled { file: String, edits: String },
    /// A Rego document fails for some machines.
    RegoDocumentFails { document: String, reason: String },
    /// The test of a change has covered only this many pairs of machines.
    RegoPartlyEvaluated { pairs: usize },
    /// These machines would not apply the policy as it is written.
    PolicyNotApplied {
        machines: Vec<String>,
        cause: PolicyObstacle,
    },

    // Services and tunnels.
    /// Nothing listens on the port of a service. If `is_proxied`, callers will look local.
    ServerAbsent { port: u16, is_proxied: bool },
    /// All callers look local to the server. `loopback` is its address, if that is the reason.
    CallersLookLocal { loopback: Option<String> },
    /// Members need a proxy to reach the server, and that has failed.
    ServerNotProxied { loopback: Option<String> },
    /// Nothing listens on the port behind an HTTPS service.
    ApplicationAbsent { port: u16 },
    /// An application behind HTTPS gets no identity headers, because callers can reach it directly.
    NoIdentityHeaders,
    /// An application leaves its port on 127.0.0.1 to other local users.
    ApplicationOnlyOnIpv6 { port: u16 },
    /// The target of a service has failed its first health check.
    TargetUnhealthy { target: String, reason: String },
    /// The configuration declares the same service, and replaces this one at the next start.
    ServiceConfigured,
    /// An HTTPS service has no certificate yet.
    CertificatePending { cause: CertificateError },
    /// The target of a forwarded port does not resolve.
    TargetUnresolved { reason: String },
    /// A client of a forwarded port could not be connected.
    TargetUnreachable { target: String, reason: String },
}

/// Why a machine would not apply a policy as it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyObstacle {
    /// It was built without Rego.
    NoRego,
    /// It has not reported whether it evaluates Rego, usually because it is off.
    RegoUnknown,
}

impl fmt::Display for Warning {
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each warning"
    )]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotCaughtUp { admin } => write!(
                f,
                "this machine has not caught up with a peer, so the decisions of {admin} that it \
                 has not received become void: watch `hopmesh status` once it is connected"
            ),
            Self::AdminNotSuspended { admin } => write!(
                f,
                "{admin} is an admin, so it stays connected and can remove others: run `hopmesh demote \
                 {admin}`"
            ),
            Self::PublicMembersMove { admin } => write!(
                f,
                "the public members that {admin} has admitted get other names and addresses from \
                 another admin"
            ),
            Self::RevocationUnknown => f.write_str(
                "other machines say that this one was revoked: if `hopmesh status` still says so \
                 in a minute, run this command again",
            ),
            Self::CertificatesOutliveAdmin { admin, days } => write!(
                f,
                "{admin} can sign HTTPS certificates for up to {days} more days, and those that it \
                 has got for itself last up to a year: if {admin} is in the wrong hands, run `hopmesh ca replace`"
            ),
            Self::GuestEndpointUnconfirmed { next_step, .. } => write!(
                f,
                "This works only at home, in the local network of the guest's host. {next_step}"
            ),
            Self::GuestBlocked { guest, commands } => write!(
                f,
                "There is no QR code, because this machine's firewall drops the guest's packets. \
                 Run `{}`, and then `hopmesh guest renew {guest}`.",
                commands.join(" && ")
            ),

            // The access policy.
            Self::ExpectationUnmet {
                line,
                expects_allowed,
                reason,
            } => {
                let expected = if *expects_allowed {
                    "allowed"
                } else {
                    "denied"
                };
                write!(f, "line {line} expects \"{expected}\" for {reason}")
            }
            Self::SelectorMatchesNothing { line, selector } => {
                write!(f, "line {line}: {selector} matches nothing at the moment")
            }
            Self::RuleUsesFormerName { former, current } => write!(
                f,
                "{former} is now called {current}, and rules with the old name will stop matching"
            ),
            Self::ExpectationTestsNothing { line, selector } => write!(
                f,
                "line {line} tests nothing, because no rule, machine, user or invite has \
                 {selector}: correct the name"
            ),
            Self::RulesWithoutEffect { line } => write!(
                f,
                "the rule in line {line} has no effect, because the default is \"allow\": write \
                 default = \"deny\", or keep only rules for ssh:, deploy: and host:"
            ),
            Self::ConflictSettled { file, edits } => {
                write!(f, "signing settles the conflict in {file}, where {edits}")
            }
            Self::RegoDocumentFails { document, reason } => {
                write!(f, "{document} failed: {reason}")
            }
            Self::RegoPartlyEvaluated { pairs } => {
                write!(f, "Rego was only evaluated for {pairs} pairs of machines")
            }
            Self::PolicyNotApplied { machines, cause } => {
                f.write_str(&cause.sentence(&machines.join(", ")))
            }

            // Services and tunnels.
            Self::ServerAbsent {
                port,
                is_proxied: false,
            } => write!(
                f,
                "Nothing listens on port {port} yet. The name resolves as soon as a server does."
            ),
            Self::ServerAbsent {
                port,
                is_proxied: true,
            } => write!(
                f,
                "Nothing listens on port {port} yet. Members can connect as soon as a server \
                 does, even if it listens only on 127.0.0.1. All callers then look local to it: \
                 make sure that it does not trust them for that."
            ),
            Self::CallersLookLocal { loopback: None } => f.write_str(
                "Hopmesh proxies to the server, so all callers look local to it: make sure that \
                 it does not trust them for that. `hopmesh whois` and --proxy-protocol tell it \
                 who is calling.",
            ),
            Self::CallersLookLocal { loopback: Some(ip) } => write!(
                f,
                "The server listens only on {ip}, so Hopmesh proxies to it. All callers look \
                 local to the server: make sure that it does not trust them for that."
            ),
            Self::ServerNotProxied { loopback: None } => f.write_str(
                "Hopmesh cannot proxy to the server: `hopmesh status` shows the reason.",
            ),
            Self::ServerNotProxied { loopback: Some(ip) } => write!(
                f,
                "The server listens only on {ip}, and Hopmesh cannot proxy to it: \
                 `hopmesh status` shows the reason."
            ),
            Self::ApplicationAbsent { port } => write!(
                f,
                "Nothing listens on 127.0.0.1:{port} yet. The name resolves when a server does."
            ),
            Self::NoIdentityHeaders => f.write_str(
                "The application gets no identity headers, such as Hopmesh-User, because this node \
                 does not close its port. If a service without --https has the same port, withdraw \
                 that one. If nobody else can reach the port, add --identity-headers.",
            ),
            Self::ApplicationOnlyOnIpv6 { port } => write!(
                f,
                "The application listens only on ::1, so any local user can listen on \
                 127.0.0.1:{port} and receive its requests. Make it listen on 127.0.0.1."
            ),
            Self::TargetUnhealthy { target, reason } => write!(
                f,
                "The target {target} does not work ({reason}). The name resolves only when it does."
            ),
            Self::ServiceConfigured => f.write_str(
                "The configuration has this service too, and replaces it at the next start. Make \
                 the change there.",
            ),
            Self::CertificatePending { cause } => write!(
                f,
                "It has no certificate yet, because {cause}. HTTPS starts as soon as the \
                 certificate arrives."
            ),
            Self::TargetUnresolved { reason } => f.write_str(reason),
            Self::TargetUnreachable { target, reason } => {
                write!(f, "cannot connect a client to {target}: {reason}")
            }
        }
    }
}

impl PolicyObstacle {
    fn sentence(self, names: &str) -> String {
        match self {
            Self::NoRego => {
                format!(
                    "Hopmesh on {names} was built without Rego, so Rego documents would allow \
                     nothing there: install the current package hopmesh first"
                )
            }
            Self::RegoUnknown => format!(
                "no report says whether Hopmesh on {names} evaluates Rego; if not, Rego documents \
                 allow nothing there: start it, and check `hopmesh status` there"
            ),
        }
    }
}
