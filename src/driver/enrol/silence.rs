//! Explains a join that nobody has answered: the likeliest cause first, in at most five lines.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use node::JoinError;
use platform::mark::source_towards;
use wire::Candidate;
use wire::address::{BlockSize, is_internet};

/// No member has answered.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct Unanswered {
    cause: String,
    /// A clause that can follow the cause.
    pub(crate) remedy: &'static str,
}

/// An invite that has expired this many seconds ago.
#[derive(Debug, thiserror::Error)]
#[error("this invite expired {} ago by this machine's clock", wire::rough_time(*.0))]
pub(crate) struct ExpiredInvite(pub(in crate::driver) u64);

/// The result of the attempts over TCP.
#[derive(Debug, Default)]
pub(super) struct Streams {
    /// Why a URL or the proxy has failed.
    pub(super) failure: Option<String>,
    /// Whether the invite lacks a URL that passes a network which allows only the web.
    pub(super) lacks_url: bool,
    /// Whether they were dialled without a proxy.
    pub(super) lacks_proxy: bool,
}

/// The facts that explain a failed enrolment, beside its error.
#[derive(Debug, Default)]
pub(super) struct Circumstances<'a> {
    /// The addresses that were tried.
    pub(super) addresses: &'a [Candidate],
    pub(super) streams: Streams,
    pub(super) is_login: bool,
    /// Whether the settings allow the DHT.
    pub(super) has_dht: bool,
    /// The seconds since the invite's expiry, if that is over.
    pub(super) late_s: Option<u64>,
}

/// The error of a failed enrolment. For silence, it names the likeliest cause.
pub(super) fn explain(error: JoinError, circumstances: &Circumstances<'_>) -> anyhow::Error {
    let failure = circumstances.streams.failure.as_ref();
    let failure = failure.map(|it| format!(" ({it})")).unwrap_or_default();
    let (cause, remedy) = match error {
        JoinError::NoPath | JoinError::HardNats => (
            error.to_string(),
            "join from another network, enable IPv6 on both sides, or add a machine with a public \
             address first",
        ),
        // Any member may answer the link for logins.
        JoinError::NoAnswer | JoinError::NoRendezvous if circumstances.is_login => {
            return anyhow::anyhow!(
                "no admin answers{failure}: an admin's machine must be online, and this machine \
                 must reach an address in the link. If the link is old, ask for a new one"
            );
        }
        // An issuer answers no call with an expired invite.
        JoinError::NoRendezvous if let Some(late_s) = circumstances.late_s => {
            return ExpiredInvite(late_s).into();
        }
        // UDP leaves this network, so the cause is probably at the other end.
        JoinError::NoRendezvous => (
            format!(
                "no answer, not even through the DHT{failure}. Either the invite was used or \
                 cancelled, or the inviting machine is off, does not use the DHT, or has version 0.3"
            ),
            "run `hopmesh invite list` and `hopmesh status` there",
        ),
        JoinError::NoAnswer => {
            let source_for = |remote: SocketAddr| source_towards(remote.ip());
            explain_silence(circumstances, source_for)
        }
        JoinError::Refused(_)
        | JoinError::Unusable
        | JoinError::Login(_)
        | JoinError::OtherLoginPage
        | JoinError::ProofTooLong
        | JoinError::LoginTimeout => return error.into(),
    };
    Unanswered { cause, remedy }.into()
}

/// The cause and the remedy if neither an address nor the DHT has answered. `source_for` returns our
/// address on the way to another, if there is a route.
fn explain_silence(
    circumstances: &Circumstances<'_>,
    source_for: impl Fn(SocketAddr) -> Option<IpAddr>,
) -> (String, &'static str) {
    let addresses = circumstances.addresses.iter();
    let addresses = Vec::from_iter(addresses.map(Candidate::socket_address));
    let streams = &circumstances.streams;
    let remedy = if circumstances.has_dht {
        "`hopmesh status` on the inviting machine shows what to do there"
    } else {
        "set `dht.enabled`, or run `hopmesh status` on the inviting machine"
    };

    if let Some(failure) = &streams.failure {
        return (
            format!("{failure}. There was no answer over UDP either"),
            remedy,
        );
    }
    let Some(first) = addresses.iter().min_by_key(|it| it.is_ipv6()) else {
        let cause = "no answer, and no address of the inviting machine was found: check that it is \
                     running";
        return (cause.to_owned(), remedy);
    };

    let is_nearby = |address: &SocketAddr| {
        let segment = BlockSize::SEGMENT.block_of(address.ip());
        source_for(*address).is_some_and(|own| BlockSize::SEGMENT.block_of(own) == segment)
    };
    let is_public = |address: &SocketAddr| is_internet(address.ip());
    let has_route = |address: &SocketAddr| source_for(*address).is_some();
    let ports: BTreeSet<String> = addresses.iter().map(|it| it.port().to_string()).collect();
    let ports = Vec::from_iter(ports).join(" or ");

    let cause = if addresses.iter().any(|it| is_public(it) && has_route(it)) {
        let web = match (streams.lacks_url, streams.lacks_proxy) {
            (true, true) => WEB_WITH_URL_AND_PROXY,
            (true, false) => WEB_WITH_URL,
            (false, true) => WEB_WITH_PROXY,
            (false, false) => "",
        };
        format!(
            "no answer: probably a firewall or a router drops UDP port {ports}, or the inviting \
             machine is off{web}"
        )
    } else if addresses.iter().any(is_nearby) {
        format!(
            "no answer at {first}: probably the inviting machine is off, or is in another network \
             with the same private addresses, or its firewall drops UDP port {ports}"
        )
    } else if addresses.iter().any(|it| it.is_ipv4() && is_public(it)) {
        let cause = "no answer, because this machine has no route to the internet";
        return (cause.to_owned(), "connect it, and try again");
    } else {
        format!(
            "no answer: the invite has only addresses that this machine cannot reach from here, \
             such as {} in a local network. Join while this machine is in that network, or make \
             the inviting machine reachable and create a new invite",
            first.ip()
        )
    };
    (cause, remedy)
}

const WEB_WITH_URL_AND_PROXY: &str = ". If this network allows only the web, a member needs \
    `stream.url`, and this machine may need HTTPS_PROXY";
const WEB_WITH_URL: &str = ". If this network allows only the web, a member needs `stream.url`";
const WEB_WITH_PROXY: &str = ". If this network needs an HTTP proxy, set HTTPS_PROXY after `sudo`";

#[cfg(test)]
mod tests {
    use super::*;

    /// The text on a machine that has only this IPv4 address.
    fn text(own: Option<&str>, addresses: &[&str]) -> String {
        let candidate = |it: &&str| Candidate::new(it.parse().unwrap()).unwrap();
        let circumstances = Circumstances {
            addresses: &Vec::from_iter(addresses.iter().map(candidate)),
            ..Circumstances::default()
        };
        let source_for = |to: SocketAddr| own.filter(|_| to.is_ipv4())?.parse().ok();
        let (cause, remedy) = explain_silence(&circumstances, source_for);
        format!("{cause}: {remedy}")
    }

    #[test]
    fn an_expiry_explains_only_an_unanswered_call_and_a_dht_that_is_off_is_named() {
        for (error, has_dht, late_s, part) in [
            (
                JoinError::NoRendezvous,
                true,
                Some(30),
                "expired 30 seconds ago",
            ),
            (JoinError::NoAnswer, true, Some(30), "no address"),
            (JoinError::HardNats, true, Some(30), "enable IPv6"),
            (JoinError::NoRendezvous, true, None, "used or cancelled"),
            (JoinError::NoAnswer, false, None, "set `dht.enabled`"),
            (JoinError::NoAnswer, true, None, "shows what to do there"),
        ] {
            let circumstances = Circumstances {
                has_dht,
                late_s,
                ..Circumstances::default()
            };
            let error = explain(error, &circumstances);
            let remedy = error.downcast_ref().map_or("", |it: &Unanswered| it.remedy);
            let text = format!("{error}: {remedy}");
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn a_firewall_is_blamed_only_if_an_address_could_have_worked() {
        let [home, cafe] = [Some("192.168.1.7"), Some("10.0.0.7")];
        let local = ["[2001:db8::5]:41820", "192.168.1.5:41820"];
        let public = ["203.0.113.5:41820", "192.168.1.5:41820"];

        let elsewhere = text(cafe, &local);
        assert!(
            elsewhere.contains("192.168.1.5 in a local network"),
            "{elsewhere}"
        );
        assert!(!elsewhere.contains("firewall"), "{elsewhere}");
        assert!(text(home, &local).contains("firewall drops UDP port 41820"));
        assert!(text(cafe, &public).starts_with("no answer: probably a firewall"));
        assert!(
            text(None, &public).ends_with("no route to the internet: connect it, and try again")
        );
    }
}
