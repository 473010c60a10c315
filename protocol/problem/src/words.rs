//! The words for each problem. Only the edges use them: the API's server, the command line and the
//! log.

use wire::rough_time;

use crate::ledger::{self, Decision};
use crate::phrases::{
    accept_setting, agree, apart, certificate, credentials_rejected, dns_cannot_listen, error,
    exit_cannot_forward, exit_unavailable, firewall_reason, firewall_remedy, forwarding_obstacle,
    listed, lost, no_common_revision, service_name_taken, warning,
};
use crate::{Description, Problem, Severity};

/// The remedy for a provisional member that is surplus or late.
const APPROVE_OR_REJOIN: &str = "Ask an admin to run `hopmesh approve MACHINE` with this machine's \
                                 name. Otherwise, run `hopmesh leave` and join with a new invite.";

const LOG_IN: &str =
    "Run `hopmesh login`, or `hopmesh login --code` on a machine without a browser.";

const REVOKED_REMEDY: &str = "An invited machine returns when an admin runs `hopmesh approve` for \
    it, or with the root key and `hopmesh recovery use`. Otherwise run `hopmesh leave`, then `hopmesh \
    join` with a new invite.";

const FIND_POLICY: &str = "Start the machine on which it was last changed. Only if that is lost, run \
    `hopmesh policy set FILE` as an admin.";

const RENEW_FILE: &str = "Renew it with its ACME client, such as `certbot renew`.";

impl Problem {
    /// Describes the problem to a user of the command line on this system.
    #[must_use]
    #[expect(
        clippy::too_many_lines,
        reason = "a table with one row for each problem"
    )]
    pub fn describe(&self) -> Description {
        match self {
            // Membership.
            Self::Revoked => error("This machine was revoked.").remedy(REVOKED_REMEDY),
            Self::ReportedAsRevoked { machines } => {
                let says = agree(machines, "says", "say");
                let machines = listed(machines);
                error(format!("{machines} {says} that this machine was revoked.")).remedy(
                    "It has received no revocation. Start an admin's machine, and check `hopmesh \
                     machines` there; `hopmesh approve` lets a machine return.",
                )
            }
            Self::CredentialsRejected { machines, ahead_s } => {
                credentials_rejected(machines, *ahead_s)
            }
            Self::OwnKeysDuplicated => error(
                "Another machine uses the same keys as this one: one is a copy of the other, \
                 such as a cloned virtual machine.",
            )
            .remedy(
                "On the copy, run `hopmesh down` and `hopmesh leave`, then `hopmesh join` \
                 with a new invite.",
            ),
            Self::PeerKeysDuplicated { machine } => error(format!(
                "Two machines run as {machine} with the same keys: one is a copy of the \
                 other, such as a cloned virtual machine."
            ))
            .remedy(
                "On the copy, run `hopmesh down` and `hopmesh leave`, then `hopmesh join` \
                 with a new invite.",
            ),
            Self::NetworkKeyMissing { epoch } => error(format!(
                "The network key was rotated (epoch {epoch}), but no peer has sent the new \
                 key to this machine."
            ))
            .remedy(
                "Either the peers do not have it yet, or an admin has excluded this machine: \
                 ask an admin.",
            ),
            Self::EphemeralDisplaced { name, address } => error(format!(
                "Another machine has got the name {name} or the address {address} of this \
                 ephemeral machine."
            ))
            .remedy("Start an admin's machine, which replaces it."),
            Self::ProvisionalEndsSoon { left_s } => {
                let left = rough_time(*left_s);
                warning(format!("This provisional membership ends in {left}."))
                    .remedy("Start an admin's machine, which confirms it.")
            }
            Self::ProvisionalExpired => {
                error("No admin has confirmed this machine in time.").remedy(APPROVE_OR_REJOIN)
            }
            Self::ProvisionalInviteUsedUp => error(
                "Other machines have used up the invite of this one, so it waits for approval.",
            )
            .remedy(APPROVE_OR_REJOIN),
            Self::ProvisionalInviteClosed => {
                error("An admin has closed the invite of this machine without confirming it.")
                    .remedy(APPROVE_OR_REJOIN)
            }
            Self::ProvisionalSwitchedOff => {
                error("This network no longer has provisional members, such as this machine.")
                    .remedy("Run `hopmesh leave`, then `hopmesh join` with a new invite.")
            }
            Self::ProvisionalDisplaced => error(
                "The name or the address of this provisional member is taken, so other \
                 machines refuse it.",
            )
            .remedy("Start an admin's machine, which replaces them."),
            Self::RenewalRefused { reason } => error(format!(
                "An admin refuses to renew this membership: {reason}."
            ))
            .remedy("It keeps trying. Otherwise, run `hopmesh leave` and ask for an invite."),
            Self::RenewalInvalid => error("An admin has sent a lease that is not valid now.")
                .remedy("Check the clocks of both machines."),
            Self::RenewalUnanswered => warning(
                "No admin answers, so this machine cannot renew its membership or begin to \
                 publish.",
            )
            .remedy("It keeps trying."),
            Self::TooManyPublishers => warning(
                "Others cannot see this machine's services, because the network has too many \
                 publishers.",
            )
            .remedy("It keeps trying."),

            // The ledger.
            Self::LedgerMissing => error(
                "This machine has not received the network's ledger yet, and denies all traffic \
                 until another machine sends it.",
            )
            .remedy("Start another member that runs this version of Hopmesh."),
            Self::LedgerDamaged { is_admin } => ledger::damaged(*is_admin),
            Self::AdmissionVoid { cause } => ledger::admission_void(*cause),
            Self::MachinesWait {
                machines,
                cause,
                entry,
            } => ledger::machines_wait(machines, *cause, entry.as_deref()),
            Self::RemovalVoid {
                decision,
                signer,
                entry,
                machine,
                cause,
                is_held,
            } => {
                let decision = Decision::new(decision, signer, entry);
                ledger::removal_void(decision, machine.as_deref(), *cause, *is_held)
            }
            Self::DecisionVoid {
                decision,
                signer,
                entry,
                cause,
            } => ledger::decision_void(Decision::new(decision, signer, entry), *cause),
            Self::DecisionOverruled {
                decision,
                signer,
                entry,
            } => ledger::decision_overruled(Decision::new(decision, signer, entry)),
            Self::NameChanged { machine, wanted } => warning(format!(
                "Two machines were given the name {wanted}, so one of them is now called \
                 {machine}."
            ))
            .remedy(format!(
                "As an admin, accept that with `hopmesh approve {machine}`, or run \
                 `hopmesh rename {machine} NAME`."
            )),
            Self::AddressChanged {
                machine,
                address,
                wanted,
            } => warning(format!(
                "Two machines were given the address {wanted}, so {machine} now has {address}."
            ))
            .remedy(format!(
                "As an admin, accept that with `hopmesh approve {machine}`, or run \
                 `hopmesh assign {machine} ADDRESS`."
            )),
            Self::MoreDecisionsVoid { count } => {
                let decisions = if *count == 1 {
                    "decision does"
                } else {
                    "decisions do"
                };
                warning(format!("{count} more {decisions} not hold.")).remedy(
                    "`hopmesh log` marks the void ones. As an admin, repeat those that you want, \
                     and then run `hopmesh dismiss --all`.",
                )
            }
            Self::AdminLeft { admin } => warning(format!(
                "The admin {admin} has left the network, but a copy of its keys may still exist."
            ))
            .remedy(format!(
                "Run `hopmesh revoke {admin}`, which needs the root key."
            )),
            Self::NoAdmin => warning(
                "The network has no admin any more, so nobody can add, change or revoke machines.",
            )
            .remedy("Run `hopmesh recovery use` on a member, and enter the printed root key."),
            Self::RootKeyNeeded { days } => {
                let when = match days {
                    0 | 1 => "now".to_owned(),
                    _ => format!("within {days} days"),
                };
                warning(format!(
                    "HTTPS certificates need the root key {when}, and no machine has it."
                ))
                .remedy(
                    "Run `hopmesh recovery renew` on an admin's machine, and enter the key. \
                     `hopmesh ca extend DAYS` lets admins work without it for longer.",
                )
            }

            // Users.
            Self::UserSuspended { user } => error(format!(
                "An admin has suspended the user {user}, so this machine cannot use the network."
            ))
            .remedy(format!("Ask an admin to run `hopmesh user resume {user}`.")),
            Self::UserRemoved { user } => error(format!(
                "An admin has removed the user {user}, so this machine cannot use the network."
            ))
            .remedy("Run `hopmesh leave`, or ask an admin to run `hopmesh user assign USER MACHINE`."),
            Self::AdminOfInactiveUser { admin, user } => error(format!(
                "{admin} is still an admin, although its user {user} is suspended, logged out or \
                 removed."
            ))
            .remedy(format!(
                "Run `hopmesh demote {admin}`, which needs the root key, or `hopmesh user \
                 unassign {admin}`."
            )),
            Self::DevicesOfRemovedUser { user, machines } => warning(format!(
                "These devices are blocked, because their user {user} was removed: {}.",
                machines.join(", ")
            ))
            .remedy("Run `hopmesh revoke MACHINE` or `hopmesh user assign USER MACHINE` for each."),
            Self::LoginEnded { user } => error(format!(
                "The login of {user} has ended, so that user's devices cannot use the network."
            ))
            .remedy(LOG_IN),
            Self::LoginEndsSoon { user, left_s: 0 } => {
                warning(format!("The login of {user} is overdue, and may end at any moment.")).remedy(LOG_IN)
            }
            Self::LoginEndsSoon { user, left_s } => {
                let left = rough_time(*left_s);
                warning(format!("The login of {user} ends in {left}.")).remedy(LOG_IN)
            }
            Self::UserDisputed { user } => error(format!(
                "Two accounts have logged in as {user} through different admins, so the devices of \
                 both are blocked."
            ))
            .remedy(format!(
                "On an admin, run `hopmesh user remove {user}`. Then add a user for each person, \
                 and run `hopmesh user link USER ADDRESS`."
            )),
            Self::LoginsUnchecked { users } => warning(format!(
                "Admins cannot ask the identity provider about {}, so a disabled account would keep \
                 its access.",
                listed(users)
            ))
            .remedy("Ask each of them to run `hopmesh login`, or run `hopmesh user suspend USER`."),
            Self::ProviderFails { issuer, reason } => warning(format!(
                "The identity provider {issuer} gives no valid answer ({reason}). Members keep \
                 working, but this machine may miss that an account is disabled."
            ))
            .remedy("Check the provider, and the settings that `hopmesh sso show` prints."),

            // Clocks and versions.
            Self::ClockBeforeCredentials { early_s } => {
                let early = rough_time(*early_s);
                warning(format!(
                    "This machine's clock is {early} before the date of its own credentials."
                ))
                .remedy("If this clock is wrong, let the system set it automatically.")
            }
            Self::ClocksDiffer { machines, ahead_s } => {
                let machines = listed(machines);
                let apart = apart(*ahead_s);
                warning(format!(
                    "The clock of {machines} was {apart} this machine's at the last handshake."
                ))
                .remedy(
                    "Set the clock that is wrong. Until then, invites and links may expire at the \
                     wrong time.",
                )
            }
            Self::NoCommonRevision {
                machines,
                theirs,
                ours,
            } => no_common_revision(machines, *theirs, *ours),

            // Connections.
            Self::PostQuantumBlocked { machines } => error(format!(
                "No packets are sent to {}, because the post-quantum key exchange (ML-KEM) fails \
                 although other messages arrive.",
                listed(machines)
            ))
            .remedy(
                "If this lasts, something on the path drops UDP datagrams of 1,100 to 1,250 \
                 bytes, by mistake or to weaken the encryption. Check the firewalls, or use another network.",
            ),
            Self::NoPeerAnswers { machines } => {
                warning(format!("No other machine answers ({}).", listed(machines))).remedy(
                    "They may be asleep or switched off. If one is running, `hopmesh why MACHINE` \
                     shows what was tried.",
                )
            }
            Self::HardNats { machines } => error(format!(
                "There is no path to {}, because the NATs on both sides use a random port for each \
                 destination, as hotspots and some providers do.",
                listed(machines)
            ))
            .remedy(
                "Use another network on one side, enable IPv6 on both, or add a machine with a \
                 public address.",
            ),
            Self::DhtSilentWhileAlone => {
                warning("The DHT, through which members find each other, does not answer either.")
                    .remedy("Allow UDP to the internet, or set `dht.bootstrap` to a DHT node.")
            }
            Self::StreamFailed { reason } => error(format!("This machine {reason}.")).remedy(
                "Check that it is online and that the server runs. Then check the URL and \
                 `stream.proxy`.",
            ),
            Self::StreamUrlNeedsInvite => warning(
                "Other machines do not learn this machine's `stream.url`, because it has \
                 joined without an invite.",
            )
            .remedy("Set it on an invited member instead."),
            Self::StreamPortUnavailable { url, port, reason } => warning(format!(
                "Cannot accept streams for {url} on TCP port {port}: {reason}."
            ))
            .remedy("Set `stream.listen` to another port, and forward the URL to it."),
            Self::StreamPortInUse {
                url,
                path,
                port,
                free_port,
            } => warning(format!(
                "Cannot accept streams for {url} on TCP port {port}, because another program \
                 uses it."
            ))
            .remedy(format!(
                "Set `stream.listen = {free_port}`, and let your web server forward the URL. \
                 Caddy: `reverse_proxy {path} 127.0.0.1:{free_port}`. nginx: `location = \
                 {path} {{ proxy_pass http://127.0.0.1:{free_port}; proxy_http_version 1.1; \
                 proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; \
                 proxy_set_header X-Forwarded-For $remote_addr; }}`."
            )),
            Self::UplinkMissing { interface } => warning(format!(
                "The interface {interface} is missing, so it is not combined."
            ))
            .remedy("Connect it, or correct `shaping.combine`."),
            Self::UplinkExcluded { interface } => warning(format!(
                "The route to the internet leads through {interface}, which is excluded, so only \
                 machines on local networks can be reached."
            ))
            .remedy("Connect another interface, or remove it from `uplinks.exclude`."),
            Self::GuestEndpointStale { guests, endpoint } => warning(format!(
                "The code of {} leads to {endpoint}, which is no longer this machine's address.",
                listed(guests)
            ))
            .remedy(
                "Run `hopmesh guest renew NAME`, and scan the new code. A dynamic DNS name in \
                 `addresses.advertise` outlasts changes of the public address.",
            ),

            // Findings of netcheck.
            Self::UdpBlocked => {
                warning("UDP reaches no other machine, so traffic uses TCP, which is slower.")
                    .remedy("Either this network or theirs blocks UDP. Allow it if you can.")
            }
            Self::NoAddress => error("This machine has no address at which others can reach it.")
                .remedy("Check its network connection."),
            Self::HardNat => warning(
                "The NAT uses a different port for every peer, so connections to peers behind \
                 such NATs are relayed.",
            )
            .remedy(
                "IPv6 avoids that. So does an open port on a machine that stays in one place: \
                 `hopmesh netcheck` there shows how.",
            ),
            Self::DhtSilent => warning("The DHT does not answer.")
                .remedy("Check that UDP to the internet is allowed, or set `dht.bootstrap`."),

            // The access policy.
            Self::PolicyMissing => error(
                "This machine lacks the latest access policy and denies all traffic until \
                 another machine sends it.",
            )
            .remedy(FIND_POLICY),
            Self::PolicyOutdated => warning(
                "This machine lacks the latest access policy and keeps its last rules until \
                 another machine sends it.",
            )
            .remedy(FIND_POLICY),
            Self::PolicyUnreadable { file, reason } => error(format!(
                "This machine denies all traffic, because it cannot read the access policy \
                 ({file} {reason})."
            ))
            .remedy("Upgrade Hopmesh, or run `hopmesh policy edit` as an admin."),
            Self::PolicyConflict { file, edits } => warning(format!(
                "Two admins changed {file} at the same time: {edits}."
            ))
            .remedy(
                "Compare both in `hopmesh policy log`. Then repeat the change that you want, or \
                 keep the result by signing it with `hopmesh policy edit`.",
            ),
            Self::ExpectationFails { failure } => warning(format!(
                "An expectation of the access policy fails: {failure}."
            ))
            .remedy("Correct the tags, or run `hopmesh policy edit`."),
            Self::PolicyUsesFormerName { former, current } => warning(format!(
                "{former} is now called {current}, and rules with the old name will stop \
                 matching."
            ))
            .remedy("Run `hopmesh policy edit`."),
            Self::RegoFailed {
                document,
                from,
                to,
                reason,
            } => {
                let effect = if from == to {
                    format!("grants nothing to {from}")
                } else {
                    format!("allows nothing from {from} to {to}")
                };
                error(format!("{document} {effect}, because it failed: {reason}."))
                    .remedy("Correct the document, or remove it.")
            }

            // Routes and exits.
            Self::ExitUnavailable { exit, cause } => exit_unavailable(exit, *cause),
            Self::ExitCannotForward {
                exit,
                is_ipv6,
                cause,
                is_chosen,
            } => exit_cannot_forward(exit, *is_ipv6, *cause, *is_chosen),
            Self::ExitChoiceLost => error(
                "The kill switch blocks all traffic outside the mesh, because exit.state is \
                 damaged or cannot be read.",
            )
            .remedy("Run `hopmesh exit use MACHINE`, or `hopmesh exit use none`."),
            Self::ExitDenied { exit } => error(format!(
                "The access policy does not let this machine reach the internet through {exit}."
            ))
            .remedy(format!(
                "An admin can add a rule to exit:{exit}. Until then, use another exit, or none."
            )),
            Self::NoExit => error(
                "The kill switch blocks this machine's internet traffic, because the network has \
                 no exit that an admin runs or has approved.",
            )
            .remedy(
                "Run `hopmesh exit offer` on another machine and `hopmesh exit approve MACHINE` on \
                 an admin's, or run `hopmesh exit use none`.",
            ),
            Self::SplitDomainsUnseen => error(
                "The domains in `exit use` have no effect, because this machine's programs do not \
                 use the node's DNS server.",
            )
            .remedy("Run `hopmesh doctor` to see why, or list prefixes instead."),
            Self::ExitNotApproved { name } => {
                warning("This machine offers itself as an exit, but nobody can use it without an admin's approval.")
                    .remedy(format!("Run `hopmesh exit approve {name}` on an admin's machine."))
            }
            Self::ExitWithoutRoute => {
                error("This machine is an exit, but has no IPv4 route to the internet.")
                    .remedy("Connect it, or run `hopmesh exit remove`.")
            }
            Self::RouterCannotForward {
                router,
                prefix,
                cause,
            } => {
                let cause = forwarding_obstacle(*cause);
                error(format!(
                    "The router {router} cannot forward packets to {prefix}, because {cause}."
                ))
                .remedy(format!("`hopmesh status` on {router} shows the solution."))
            }
            Self::RouterWithoutRoute { subnet, prefix } => error(format!(
                "This machine is a router for {subnet}, but has no route to it."
            ))
            .remedy(format!(
                "Connect it to that subnet, or run `hopmesh route remove {prefix}`."
            )),
            Self::RouteNeedsTun { prefix } => error(format!(
                "The route to {prefix} does not work with --userspace."
            ))
            .remedy("Advertise it again without --no-snat."),
            Self::RouteRejected { prefix, reason } => {
                warning(format!("The route to {prefix} is rejected: {reason}."))
                    .remedy(format!(
                    "To reach it, run `hopmesh route advertise {prefix} --as PREFIX` on its router."
                ))
            }
            Self::PublicRouteRejected { prefix, accept } => {
                let setting = accept_setting(accept);
                warning(format!(
                    "The route to {prefix} is rejected, because it contains public addresses. \
                     Packets to it are blocked."
                ))
                .remedy(format!(
                    "To accept it, set {setting} and run `hopmesh reload`. To reach it without the \
                     mesh, unencrypted, add it to `routes.direct` instead."
                ))
            }
            Self::LocalSubnetUnreachable { prefix, direct } => error(format!(
                "This machine's local network overlaps with the subnet {prefix}. The rest of that \
                 subnet is unreachable, because no router answers or this machine does not accept it."
            ))
            .remedy(format!(
                "Check `hopmesh route list`. To use the machine's own routes instead, unencrypted, \
                 set `routes.direct = {direct:?}` and run `hopmesh reload`."
            )),
            Self::RangeInOtherUse {
                range,
                uses,
                is_blocked,
                accept,
                ..
            } => {
                let uses = listed(uses);
                let effect = if *is_blocked {
                    "the addresses that members have there are blocked"
                } else {
                    "this machine does not use these addresses in the mesh"
                };
                let setting = accept_setting(accept);
                warning(format!(
                    "The network's range {range} overlaps with {uses}, so {effect}."
                ))
                .remedy(format!(
                    "To give them to the members, set {setting} and run `hopmesh reload`."
                ))
            }
            Self::RangeOverlapsLocalNetwork { range, local } => warning(format!(
                "The network's range {range} overlaps with {local}, to which this machine is \
                 connected, so machines there that have the address of a member are not \
                 reachable."
            ))
            .remedy("If you need such a machine, give the member another address with `hopmesh assign`."),

            // Services and names.
            Self::ServiceNameTaken { names, holder } => service_name_taken(names, holder),
            Self::ServiceNamedLikeMachine { names } => {
                let names = listed(names);
                warning(format!(
                    "This machine publishes services under the names of other machines, so others \
                     ignore them: {names}."
                ))
                .remedy("Choose other names.")
            }
            Self::ServiceNotPublished { service, reason } => error(format!(
                "Service {service} from the configuration is not published: {reason}."
            ))
            .remedy("Correct that, and run `hopmesh reload`."),
            Self::ServiceNotProxied {
                service,
                target,
                reason,
            } => error(format!(
                "Service {service} cannot be proxied to {target}: {reason}."
            ))
            .remedy("Free the port, or publish the service with another one."),
            Self::ServiceUnhealthy {
                service,
                server,
                reason,
                ..
            } => warning(format!("Service {service} is unhealthy ({reason})."))
                .remedy(format!("If it should run, start its server at {server}.")),
            Self::RegistryFull => warning(
                "More services are published than the machines of this network can store, so \
                 some cannot be found.",
            )
            .remedy("Increase `registry.full_replication_max` on all machines."),
            Self::LimitNear { limit, used, max } => {
                let (fact, remedy) = limit.words(*used, *max);
                warning(fact).remedy(remedy)
            }
            Self::CertificateMissing { name, cause } => certificate(
                Severity::Error,
                &format!("{name} has no certificate yet"),
                cause,
            ),
            Self::CertificateInvalid { name, cause } => certificate(
                Severity::Error,
                &format!("{name} has no valid certificate"),
                cause,
            ),
            Self::CertificateExpiresSoon { name, days, cause } => certificate(
                Severity::Warning,
                &format!("{name} loses its certificate in {days} days"),
                cause,
            ),
            Self::CertificateFileUnusable { path, reason } => {
                error(format!("The certificate {path} cannot be used: {reason}.")).remedy(
                    "Check it and its key. The node must be able to read both. As a service, it runs as the user \
                     `hopmesh`, and sees neither /home nor /root.",
                )
            }
            Self::CertificateFileExpires { path, days: 0 } => {
                error(format!("The certificate {path} has expired.")).remedy(RENEW_FILE)
            }
            Self::CertificateFileExpires { path, days: 1 } => {
                warning(format!("The certificate {path} expires within a day.")).remedy(RENEW_FILE)
            }
            Self::CertificateFileExpires { path, days } => {
                warning(format!("The certificate {path} expires within {days} days."))
                    .remedy(RENEW_FILE)
            }
            Self::IntermediateExpiresSoon { days } => warning(format!(
                "The HTTPS certificates that this admin issues end in {days} days, with its \
                 intermediate."
            ))
            .remedy("Start the machine with the root key, or run `hopmesh recovery renew`."),
            Self::ServicePortTaken {
                service,
                port,
                user,
            } => error(format!(
                "The user {user} listens on port {port}, which belongs to the server of {service}, \
                 so the service gets no clients."
            ))
            .remedy(format!(
                "Stop that program. If it is the new server, publish {service} again with `--user`, \
                 or set its `server_uid` in the configuration."
            )),
            Self::ProxyPortTaken { port, user } => warning(format!(
                "The user {user} has port {port}, and receives the traffic of programs that expect \
                 this node's proxy there."
            ))
            .remedy("Set `proxy.listen` to another port, and use that one in your programs."),
            Self::CaInSystemStore => warning(
                "The system's store contains this network's CA, so the network's admins can \
                 impersonate any site on the internet to curl, Python and Node.js.",
            )
            .remedy(if cfg!(target_os = "linux") {
                "Run `hopmesh trust`, which leaves the CA only in browsers. To keep it, run \
                 `hopmesh trust --system`."
            } else {
                "Browsers need it there. Run `hopmesh trust --system` to accept that, or `hopmesh \
                 trust --remove`."
            }),
            Self::CaReplaced => {
                warning("This machine still trusts a CA that the network has replaced.")
                    .remedy("Repeat `hopmesh trust` with its options, as each user who has run it.")
            }
            Self::DnsServerFailed { reason } => {
                error(format!("The DNS server is not running: {reason}."))
                    .remedy("Correct `[dns]` in the configuration, and run `hopmesh reload`.")
            }
            Self::DnsCannotListen { address, cause } => dns_cannot_listen(address, cause),
            Self::DnsNotOnPort53 => error(
                "This machine cannot resolve names of the mesh, because our DNS server does \
                 not listen on port 53.",
            )
            .remedy("Solve its problems, or add an address with port 53 to `dns.listen`."),
            Self::ResolverNotConfigured { reason } => error(format!(
                "This machine does not resolve names of the mesh: {reason}."
            ))
            .remedy("Run `hopmesh doctor`, which examines the resolver."),

            // This machine.
            Self::FirewallDrops {
                traffic,
                target,
                culprit,
                commands,
                is_permanent,
                is_optional,
                is_tcp_only: _,
            } => {
                let reason = firewall_reason(*traffic, target, culprit);
                let to_do = firewall_remedy(commands, *is_permanent, *is_optional);
                error(format!("The firewall {reason}.")).remedy(format!("To allow them, {to_do}."))
            }
            Self::HostNotConfigured { part, reason } => {
                let part = part.name();
                error(format!("Cannot configure {part}: {reason}."))
                    .remedy("Remove that cause. The node keeps trying.")
            }
            Self::HostSettingContested { part } => {
                let part = part.name();
                warning(format!(
                    "Another program keeps changing {part}, and this node undoes that every few \
                     seconds."
                ))
                .remedy("Find that program, and stop it from making these changes.")
            }
            Self::NftablesFailed { reason } => {
                error(format!("Cannot configure the firewall: {reason}."))
                    .remedy("Install nftables, and use a kernel with nf_tables.")
            }
            Self::NftablesRejectsRule {
                loss,
                modules,
                reason,
            } => {
                let loss = lost(loss);
                warning(format!(
                    "{loss}, because nftables rejects a rule ({reason})."
                ))
                .remedy(format!("Use a current kernel with {modules}."))
            }
            Self::KernelSettingRefused { loss, reason } => {
                let loss = lost(loss);
                error(format!("{loss}: {reason}."))
                    .remedy("Change that setting on the host, or for the container.")
            }
            Self::AddressesNotAssigned { reason } => error(format!(
                "Cannot assign the new addresses to the interface: {reason}."
            ))
            .remedy("Restart the node to try again."),
            Self::MarksRefused => warning(
                "Some peers may be unreachable, because this machine refuses to mark packets \
                 (SO_MARK), which exits and peers inside routed subnets need.",
            )
            .remedy("Run the node in a sandbox that permits it."),
            Self::RouteBypassesMesh { prefix, others } => {
                let more = if *others > 0 {
                    format!(" (and {others} more)")
                } else {
                    String::new()
                };
                error(format!(
                    "Another interface has a route to {prefix}{more}, so packets for these \
                     addresses can leave unencrypted instead of through the mesh."
                ))
                .remedy("Remove that route, or leave the network whose DHCP server sets it.")
            }
            Self::MulticastRouteKept { prefix } => warning(format!(
                "This system keeps its own route to {prefix}, which `broadcast.default_route` \
                 cannot replace."
            ))
            .remedy("Switch that off, and select the mesh interface in the programs."),
            Self::KillSwitchUnsupported => error(
                "Hopmesh has no kill switch for this system, so the machine cannot use an exit.",
            )
            .remedy(
                "Run the node with --userspace, whose proxy can use one. Otherwise, run \
                 `hopmesh exit use none`.",
            ),
            Self::ForwardingUnsupported => error(
                "Hopmesh cannot make this system forward packets, as a subnet router or an \
                 exit must.",
            )
            .remedy(
                "Run the node with --userspace, which forwards TCP and UDP. Otherwise, \
                 withdraw the routes.",
            ),
            Self::StateDamaged { directory, files } => warning(format!(
                "State files were damaged or missing, and have been restored or rebuilt. The \
                 damaged copies are in {directory}: {}.",
                files.join(", ")
            ))
            .remedy("Check the disk's health, and then delete these copies."),
            Self::StateLost { directory, files } => error(format!(
                "State files were damaged together with their mirrors, so content may be lost. The \
                 damaged copies are in {directory}: {}.",
                files.join(", ")
            ))
            .remedy(
                "Check the disk's health, add what is missing again, and then delete these copies.",
            ),
            Self::StateNotSaved { files, reason } => {
                let files = files.join(", ");
                error(format!(
                    "Cannot save a state file: {reason}. Not saved: {files}."
                ))
                .remedy(
                    "The node retries every few seconds; until then, it enrols no machines, and a \
                     reboot may lose new changes.",
                )
            }
            Self::RestartNeeded { keys } => {
                let keys = keys.join(", ");
                warning(format!("The configuration of {keys} has changed."))
                    .remedy("Restart the node to apply it.")
            }
            Self::DebugLogOn => warning("The node logs details, which can fill the disk.")
                .remedy("When you have found the fault, run `hopmesh debug off`."),
            Self::ProxyCannotListen { address, reason } => {
                error(format!("The proxy cannot listen at {address}: {reason}."))
                    .remedy("Choose another port with `hopmesh set proxy.listen 127.0.0.1:PORT`.")
            }
            Self::MetricsCannotListen { address, reason } => {
                warning(format!("Cannot serve metrics at {address}: {reason}."))
                    .remedy("Set `listen` in [metrics] to another loopback port.")
            }
            Self::CallerFileInvalid { path, reason } => warning(format!(
                "{path} permits nothing until it is corrected: {reason}."
            ))
            .remedy("Correct the file, or remove it."),
        }
    }
}
