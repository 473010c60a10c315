//! Parts of sentences, and the descriptions that are too long for the table in `words.rs`.

use wire::rough_time;

use crate::{
    CertificateError, Description, ExitAbsence, ForwardingObstacle, ListenObstacle, Loss, Severity,
    Traffic,
};

/// Most names that one sentence lists.
const LISTED_MAX: usize = 3;

/// With a port after it, this command lists the programs that use the port.
const FIND_PORT: &str = cfg_select! {
    windows => { "netstat -ano | findstr :" }
    target_os = "macos" => { "sudo lsof -i :" }
    _ => { "ss -lnp sport = :" }
};

/// The summary of a problem. Only a remedy turns it into a [`Description`], so none lacks one.
pub(crate) struct Summary {
    severity: Severity,
    text: String,
}

pub(crate) fn error(text: impl Into<String>) -> Summary {
    Summary {
        severity: Severity::Error,
        text: text.into(),
    }
}

pub(crate) fn warning(text: impl Into<String>) -> Summary {
    Summary {
        severity: Severity::Warning,
        text: text.into(),
    }
}

impl Summary {
    pub(crate) fn remedy(self, remedy: impl Into<String>) -> Description {
        Description {
            severity: self.severity,
            summary: self.text,
            remedy: remedy.into(),
        }
    }
}

pub(crate) fn credentials_rejected(machines: &[String], ahead_s: Option<i64>) -> Description {
    let considers = agree(machines, "considers", "consider");
    let rejects = agree(machines, "rejects", "reject");
    let machines = listed(machines);

    let remedy = match ahead_s.map(apart) {
        Some(apart) => {
            format!("The clock there is {apart} this machine's: set the clock that is wrong.")
        }
        None => "Start an admin's machine, which renews the credentials, and compare the clocks."
            .to_owned(),
    };
    error(format!(
        "{machines} {considers} this machine's credentials outdated, and {rejects} its sessions."
    ))
    .remedy(remedy)
}

pub(crate) fn no_common_revision(
    machines: &[String],
    theirs: [u16; 2],
    ours: [u16; 2],
) -> Description {
    let supports = agree(machines, "supports", "support");
    let machines = listed(machines);
    let noun = if theirs[0] == theirs[1] {
        "revision"
    } else {
        "revisions"
    };
    let outdated = if ours[1] < theirs[0] {
        "this machine"
    } else {
        &machines
    };

    let [theirs, ours] = [theirs, ours].map(range);
    error(format!(
        "{machines} {supports} protocol {noun} {theirs}, this machine {ours}, so there is no \
         session."
    ))
    .remedy(format!("Upgrade Hopmesh on {outdated}."))
}

fn range([lowest, highest]: [u16; 2]) -> String {
    if lowest == highest {
        lowest.to_string()
    } else {
        format!("{lowest} to {highest}")
    }
}

pub(crate) fn exit_unavailable(exit: &str, absence: ExitAbsence) -> Description {
    let (cause, remedy) = match absence {
        ExitAbsence::Silent => ("does not answer", format!("Check that {exit} is running.")),
        ExitAbsence::NotOffered => (
            "is no longer an exit",
            format!("Run `hopmesh exit offer` on {exit}."),
        ),
        ExitAbsence::Removed => (
            "is no longer a member of the network",
            "Choose another with `hopmesh exit use MACHINE`.".to_owned(),
        ),
        ExitAbsence::NotApproved => (
            "lacks an admin's approval",
            format!("Run `hopmesh exit approve {exit}` on an admin's machine."),
        ),
    };
    error(format!(
        "This machine uses the exit {exit}, which {cause}, so all traffic to the internet is \
         blocked."
    ))
    .remedy(format!(
        "{remedy} `hopmesh exit use none` sends it without the mesh."
    ))
}

pub(crate) fn exit_cannot_forward(
    exit: &str,
    is_ipv6: bool,
    cause: ForwardingObstacle,
    is_chosen: bool,
) -> Description {
    let traffic = if is_ipv6 { "IPv6 traffic" } else { "traffic" };
    let cause = forwarding_obstacle(cause);

    let mut remedy = format!("`hopmesh status` on {exit} shows the solution.");
    if is_chosen {
        remedy += " Until then, choose another exit with `hopmesh exit use MACHINE`, or none with \
                   `hopmesh exit use none`.";
    }
    error(format!(
        "The exit {exit} cannot forward {traffic} to the internet, because {cause}."
    ))
    .remedy(remedy)
}

pub(crate) fn forwarding_obstacle(obstacle: ForwardingObstacle) -> &'static str {
    match obstacle {
        ForwardingObstacle::Refused => "its system refuses to enable forwarding",
        ForwardingObstacle::Firewall => "its firewall drops the packets",
        ForwardingObstacle::NoRoute => "it has no route there",
    }
}

/// The line of the configuration that accepts exactly these prefixes.
#[must_use]
pub fn accept_setting(prefixes: &[String]) -> String {
    format!("`routes.accept = {prefixes:?}`")
}

pub(crate) fn service_name_taken(names: &[String], holder: &str) -> Description {
    let noun = agree(names, "name", "names");
    let belongs = agree(names, "belongs", "belong");
    let it = agree(names, "it", "them");
    let names = listed(names);

    let summary = format!(
        "The service {noun} {names} {belongs} to {holder}, so others ignore the instances on this \
         machine."
    );
    warning(summary).remedy(format!(
        "Choose another name, or have {it} shared by {holder} or delegated to this machine \
         by an admin."
    ))
}

pub(crate) fn certificate(
    severity: Severity,
    state: &str,
    cause: &CertificateError,
) -> Description {
    let (fact, advice) = cause.words();
    let remedy = format!("{}{}.", advice[..1].to_uppercase(), &advice[1..]);
    Description {
        severity,
        summary: format!("{state}, because {fact}."),
        remedy,
    }
}

impl CertificateError {
    /// The fact and the advice, each as a clause.
    pub(crate) fn words(&self) -> (String, &'static str) {
        let (fact, advice) = match self {
            Self::Revoked => (
                "this machine was revoked",
                "`hopmesh status` says how it can return",
            ),
            Self::NotAdmitted => (
                "only machines that an admin has admitted get certificates",
                "ask an admin for an invite",
            ),
            Self::NotOwn(name) => (
                &*format!("{name} is neither this machine's name nor one of its services"),
                "publish it first with `hopmesh publish`",
            ),
            Self::NoAdmin => ("no admin is online", "start an admin's machine"),
            Self::OtherZone => (
                "the admins use another `dns.suffix` than this machine",
                "set the same one on all machines",
            ),
            Self::NoIntermediate => (
                "the admins that are online need a new intermediate certificate",
                "start the machine with the root key, or run `hopmesh recovery renew`",
            ),
            Self::Unconfirmed => (
                "no admin has confirmed yet that the name belongs to this machine",
                "check `hopmesh services`",
            ),
            Self::Unanswered => (
                "no admin has sent a valid certificate yet",
                "if this lasts, compare the machines' clocks",
            ),
        };
        (fact.to_owned(), advice)
    }
}

pub(crate) fn dns_cannot_listen(address: &str, cause: &ListenObstacle) -> Description {
    let failure = |reason: &str| {
        error(format!(
            "The DNS server cannot listen at {address}: {reason}."
        ))
    };
    match cause {
        ListenObstacle::InUse { port } => failure("another program uses the port").remedy(format!(
            "Find it with `{FIND_PORT}{port}`, and keep it off this address."
        )),
        ListenObstacle::NotPermitted => failure("the port needs CAP_NET_BIND_SERVICE")
            .remedy("Run hopmesh as the service that `hopmesh install` creates, or as root."),
        ListenObstacle::NoIpv6 => {
            failure("this machine has no IPv6").remedy("Its IPv4 addresses are not affected.")
        }
        ListenObstacle::Other { reason } => failure(reason).remedy("Check `dns.listen`."),
    }
}

/// The effect of a firewall, as words after "the firewall". `target` is a port or an interface.
#[must_use]
pub fn firewall_reason(traffic: Traffic, target: &str, culprit: &str) -> String {
    let effect = match traffic {
        Traffic::Incoming => {
            format!("packets to {target}, so other machines cannot connect to this one")
        }
        Traffic::Outgoing => {
            format!("packets from {target}, so this machine cannot connect to others")
        }
        Traffic::Forwarded => format!(
            "packets forwarded for {target}, so members cannot reach anything behind this \
             machine"
        ),
        Traffic::FromSubnet => {
            format!("connections from a subnet to members, which leave through {target}")
        }
        Traffic::FromMembers => format!("connections from members, which arrive on {target}"),
        Traffic::Queries => {
            format!("DNS queries on {target}, so users of this exit cannot resolve names")
        }
        Traffic::ToMembers => format!("connections to members, which leave through {target}"),
    };
    format!("({culprit}) drops {effect}")
}

/// How to open a firewall, as a clause. The arguments are those of
/// [`Problem::FirewallDrops`](crate::Problem::FirewallDrops).
#[must_use]
pub fn firewall_remedy(commands: &[String], is_permanent: bool, is_optional: bool) -> String {
    let mut remedy = format!("run `{}` as root", commands.join(" && "));
    if !is_permanent {
        remedy += ", and add the same to the firewall's configuration";
    }
    if is_optional {
        remedy += "; a stricter rule for this interface also ends this message";
    }
    remedy
}

/// The start of a sentence about what does not work.
pub(crate) fn lost(loss: &Loss) -> String {
    let text = match loss {
        Loss::Guard => "Neighbours can reach services at this machine's mesh addresses",
        Loss::Confinement => "Another VPN could take packets for the mesh",
        Loss::Fence => "Packets for subnets that this machine does not accept leave unencrypted",
        Loss::ClosedPorts => {
            "Applications behind HTTPS can be reached directly, and get no identity headers"
        }
        Loss::Redirects => {
            "The DNS server occupies port 53, and servers on 127.0.0.1 are not proxied until a \
             restart"
        }
        Loss::MuslNames => "Programs with musl may miss names of the mesh",
        Loss::ContainerNames => "Containers do not resolve names of the mesh",
        Loss::DirectReplies => "Machines in routed subnets reach this one only through the mesh",
        Loss::Marks => {
            "The reverse-path filter (rp_filter) drops datagrams from an exit, and from peers in \
             routed subnets"
        }
        Loss::Ipv4Forwarding => "This machine does not forward IPv4",
        Loss::Ipv6Forwarding => "This machine does not forward IPv6",
        Loss::Route(prefix) => &format!("This machine does not forward to {prefix}"),
    };
    text.to_owned()
}

/// The form of a word that agrees with the number of names.
pub(crate) fn agree(
    names: &[String],
    singular: &'static str,
    plural: &'static str,
) -> &'static str {
    if names.len() == 1 { singular } else { plural }
}

/// `a, b, c and 4 more`.
pub(crate) fn listed(names: &[String]) -> String {
    let (shown, more) = names.split_at(names.len().min(LISTED_MAX));
    match more.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// `2 hours ahead of`.
pub(crate) fn apart(ahead_s: i64) -> String {
    let direction = if ahead_s > 0 { "ahead of" } else { "behind" };
    format!("{} {direction}", rough_time(ahead_s.unsigned_abs()))
}
