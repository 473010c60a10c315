//! Explains a join that nobody has answered: the likeliest cause first, in at most five lines.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use overlay::JoinError;
use platform::mark::source_towards;
use wire::address::{BlockSize, is_internet};

/// No member has answered.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct Unanswered {
    cause: String,
    /// A clause that can follow the cause.
    pub(crate) remedy: &'static str,
}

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

/// Explains the silence at these addresses.
pub(super) fn explain(addresses: &[SocketAddr], streams: &Streams, has_dht: bool) -> Unanswered {
    let source_for = |remote: SocketAddr| source_towards(remote.ip());
    Unanswered {
        cause: describe(addresses, streams, source_for),
        remedy: if has_dht {
            "`hopmesh status` on the inviting machine shows what to do there"
        } else {
            "set `dht.enabled`, or run `hopmesh status` on the inviting machine"
        },
    }
}

/// Explains why a call through the DHT had no answer. UDP leaves this network, so the cause is
/// probably at the other end.
pub(super) fn explain_call(streams: &Streams) -> Unanswered {
    let failure = streams.failure.as_ref().map(|it| format!(" ({it})"));
    Unanswered {
        cause: format!(
            "no answer, not even through the DHT{}. Either the invite was used or cancelled, or the \
             inviting machine is off, does not use the DHT, or has version 0.3",
            failure.unwrap_or_default()
        ),
        remedy: "run `hopmesh invite list` and `hopmesh status` there",
    }
}

/// Adds the remedy to the error of a hole punch.
pub(super) fn explain_punch(error: JoinError) -> Unanswered {
    Unanswered {
        cause: error.to_string(),
        remedy: "join from another network, enable IPv6 on both sides, or add a machine with a \
                 public address first",
    }
}

/// Explains the silence during a login. Any member may answer its link.
pub(super) fn explain_login(streams: &Streams) -> anyhow::Error {
    let failure = streams.failure.as_ref().map(|it| format!(" ({it})"));
    anyhow::anyhow!(
        "no admin answers{}: an admin's machine must be online, and this machine must reach an \
         address in the link. If the link is old, ask for a new one",
        failure.unwrap_or_default()
    )
}

/// `source_for` returns our address on the way to another, if there is a route.
fn describe(
    addresses: &[SocketAddr],
    streams: &Streams,
    source_for: impl Fn(SocketAddr) -> Option<IpAddr>,
) -> String {
    if let Some(failure) = &streams.failure {
        return format!("{failure}. There was no answer over UDP either");
    }
    let Some(first) = addresses.iter().min_by_key(|it| it.is_ipv6()) else {
        return "no answer, and no address of the inviting machine was found: check that it is \
                running"
            .to_owned();
    };

    let is_nearby = |address: &SocketAddr| {
        let segment = BlockSize::SEGMENT.block_of(address.ip());
        source_for(*address).is_some_and(|own| BlockSize::SEGMENT.block_of(own) == segment)
    };
    let is_public = |address: &SocketAddr| is_internet(address.ip());
    let has_route = |address: &SocketAddr| source_for(*address).is_some();
    let ports: BTreeSet<String> = addresses.iter().map(|it| it.port().to_string()).collect();
    let ports = Vec::from_iter(ports).join(" or ");

    if addresses.iter().any(|it| is_public(it) && has_route(it)) {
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
        "no answer, because this machine has no route to the internet".to_owned()
    } else {
        format!(
            "no answer: the invite has only addresses that this machine cannot reach from here, \
             such as {} in a local network. Join while this machine is in that network, or make \
             the inviting machine reachable and create a new invite",
            first.ip()
        )
    }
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
        let addresses: Vec<SocketAddr> = addresses.iter().map(|it| it.parse().unwrap()).collect();
        let source_for = |to: SocketAddr| own.filter(|_| to.is_ipv4())?.parse().ok();
        describe(&addresses, &Streams::default(), source_for)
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
        assert!(text(None, &public).contains("no route"));
    }
}
