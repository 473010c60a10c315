//! The status, as a message of the API.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use hopmesh::engine::Driver;
use hopmesh::engine::ProxiedServiceView;
use hopmesh::engine::{ConnectivityView, FirewallView, OutsideView};
use node::{Diversion, PathView, PeerState, PeerView, Presence, Remote, ShapingState, ShapingView};
use platform::clock;
use semver::Version;
use wire::address::ipv6_prefix;
use wire::credential::Claims;
use wire::record::MachineReport;

use crate::daemon::Daemon;
use crate::grpc::convert::{milliseconds, protocol, texts};
use crate::grpc::exits::exits;
use crate::grpc::guests::guests;
use crate::grpc::membership::admission_state;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The status of this node and its peers, including revoked ones if `former_members` is set.
pub(crate) fn status(daemon: &Daemon, driver: &Driver, former_members: bool) -> api::StatusReply {
    let now = clock::now();
    let view = driver.status(now);
    let own = &view.own;
    let report = driver.report();
    let shown = view.peers.iter().map(|peer| peer.node);
    let presence = driver.presence().presence_of(shown, now);

    let peers = view
        .peers
        .iter()
        .filter(|peer| former_members || peer.state != PeerState::Revoked);
    let api::ListExitsReply {
        exits,
        allow_lan,
        is_exit,
        ..
    } = exits(driver, &report);
    let outside = driver.outside();
    let firewall = driver.firewall().map(|view| firewall(view, &outside));
    let problems = daemon.problems(driver, &view);

    let members = view
        .peers
        .iter()
        .filter(|peer| peer.state != PeerState::Revoked);
    let reports = members.filter_map(|peer| {
        Some((
            peer.name.as_str(),
            driver.presence().machine_report_of(peer.node)?,
        ))
    });

    api::StatusReply {
        version: VERSION.to_owned(),
        newer_version: newer_version(VERSION, reports),
        network: Some(api::Network {
            name: view.network_name.to_string(),
            id: own.network.to_string(),
            ipv4_range: own.ipv4.trunc().to_string(),
            ipv6_prefix: ipv6_prefix(&own.network).to_string(),
            epoch: view.epoch,
            admission: admission_state(driver),
            is_broadcast_on: driver.access().is_broadcast_on(),
            takes_part_in_broadcast: driver.access().takes_part_in_broadcast(),
        }),
        node: Some(api::Node {
            name: own.name.to_string(),
            id: own.node.to_string(),
            addresses: texts(&report.addresses),
            roles: roles(own),
        }),
        interface: Some(api::Interface {
            name: report.interface,
            mtu: report.mtu,
        }),
        listen: texts(&report.listen),
        uptime_s: daemon.telemetry.uptime(now).as_secs(),
        peers: peers
            .map(|view| peer(view, &presence, &report.connectivity))
            .collect(),
        omitted_members: u32::try_from(view.omitted_members).unwrap_or(u32::MAX),
        suspended_machines: texts(driver.users().suspended_machines()),
        drops: driver
            .drops()
            .counted()
            .map(|(reason, count)| (reason.to_owned(), count))
            .collect(),
        problems: texts(&problems),
        problem_details: problems.iter().map(api::Problem::from).collect(),
        guests: guests(driver),
        wires: daemon.vwires.groups(),
        dns: report.dns.map(|dns| api::DnsServer {
            domain: dns.domain,
            listen: texts(&dns.listen),
            host_resolver: dns.host,
        }),
        registry: Some(registry(&view)),
        proxied_services: driver
            .services
            .proxy()
            .views()
            .map(proxied_service)
            .collect(),
        exit: exits.into_iter().find(|exit| exit.is_selected),
        allow_lan,
        is_exit,
        nat64_prefix: report.connectivity.nat64.map(|prefix| prefix.to_string()),
        is_root_key_only_here: view.is_root_key_only_here,
        is_revoked: view.is_revoked,
        outside: (!view.is_revoked).then(|| (&outside.access).into()),
        config_file: Some(daemon.reload.path()),
        is_viewer: false,
        firewall,
        is_userspace: driver.is_userspace(),
        proxy: daemon
            .local_proxy
            .address()
            .map(|address| address.to_string()),
    }
}

fn registry(view: &node::View) -> api::RegistryStats {
    api::RegistryStats {
        records: view.held.records as u64,
        sharded: view.held.sharded as u64,
        full_replication_max: view.held.full_replication_max as u64,
        shards: view.held.shards,
        is_complete: view.held.is_complete,
    }
}

/// The newest release in the reports of members, if it is newer than `own`. Pre-releases are no
/// reason to upgrade.
fn newer_version<'a>(
    own: &str,
    reports: impl Iterator<Item = (&'a str, MachineReport)>,
) -> Option<api::NewerVersion> {
    let own = Version::parse(own).ok()?;
    let mut releases = BTreeMap::<Version, Vec<String>>::new();
    for (name, report) in reports {
        if let Ok(Version {
            major,
            minor,
            patch,
            pre,
            ..
        }) = report.version().parse()
            && pre.is_empty()
        {
            releases
                .entry(Version::new(major, minor, patch))
                .or_default()
                .push(name.to_owned());
        }
    }

    let (version, machines) = releases.pop_last().filter(|(version, _)| *version > own)?;
    Some(api::NewerVersion {
        version: version.to_string(),
        machines,
    })
}

fn firewall(
    FirewallView {
        needs,
        audience,
        problems,
    }: FirewallView,
    outside: &OutsideView,
) -> api::Firewall {
    api::Firewall {
        problems: texts(&problems),
        outside_if_open: outside.access_if_open.as_ref().map(Into::into),
        is_dialled: audience.is_dialled,
        is_server: audience.is_server,
        stream_port: needs.stream_port.map(u32::from),
        ranges: texts(&needs.ranges),
        two_way: texts(&needs.two_way),
        routes: needs
            .routes
            .iter()
            .map(|(prefix, subnet)| (prefix.to_string(), subnet.to_string()))
            .collect(),
    }
}

/// A service of another host that this machine proxies.
fn proxied_service(service: ProxiedServiceView) -> api::ProxiedService {
    api::ProxiedService {
        name: service.name.to_string(),
        version: service.version.map(|version| version.to_string()),
        protocol: protocol(service.protocol).into(),
        port: service.port.into(),
        to: service.target.to_string(),
        connections: u32::try_from(service.connections).unwrap_or(u32::MAX),
        proxied: service.counters.passed,
        refused: service.counters.refused,
        unreachable: service.counters.unreached,
    }
}

/// The names of a node's roles.
pub(crate) fn roles(claims: &Claims) -> Vec<String> {
    let mut roles = vec![
        if claims.roles.admin {
            "admin"
        } else {
            "member"
        }
        .to_owned(),
    ];
    if claims.roles.is_public() {
        roles.push("public".to_owned());
    }
    if claims.roles.is_ephemeral {
        roles.push("ephemeral".to_owned());
    }
    if claims.roles.is_provisional {
        roles.push("provisional".to_owned());
    }
    if claims.roles.hop {
        roles.push("hop".to_owned());
    }
    roles
}

fn peer(
    view: &PeerView,
    presence: &BTreeMap<Ipv6Addr, Presence>,
    connectivity: &ConnectivityView,
) -> api::Peer {
    let of_address = |address: &IpAddr| match address {
        // A machine with new keys has the address of its former self.
        IpAddr::V6(ipv6) if view.state != PeerState::Revoked => presence.get(ipv6).copied(),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    };
    let presence = view
        .addresses
        .iter()
        .find_map(of_address)
        .unwrap_or_default();

    let number = |revision: wire::Revision| revision.number().into();
    let state = match view.state {
        PeerState::Connected => api::PeerState::Connected,
        PeerState::Connecting => api::PeerState::Connecting,
        PeerState::Offline => api::PeerState::Offline,
        PeerState::Idle => api::PeerState::Idle,
        PeerState::Revoked => api::PeerState::Revoked,
    };

    api::Peer {
        name: view.name.to_string(),
        id: view.node.to_string(),
        addresses: texts(&view.addresses),
        state: state.into(),
        path: Some(path(
            &view.path,
            view.round_trip,
            view.loss_per_mille,
            view.mtu,
            connectivity,
        )),
        rx_bytes: view.rx_bytes,
        tx_bytes: view.tx_bytes,
        rx_packets: view.rx_packets,
        tx_packets: view.tx_packets,
        last_handshake_s: view.last_handshake.map(|age| age.as_secs_f64()),
        clock_ahead_s: view.clock_ahead_s,
        revision: view.revision.map(number),
        revision_lowest: view.revisions.map(|revisions| number(revisions.lowest())),
        revision_highest: view.revisions.map(|revisions| number(revisions.highest())),
        post_quantum: view.is_post_quantum,
        is_online: presence.is_online == Some(true),
        // A leaf does not know whether a peer without a session has been online since.
        last_seen_s: presence
            .is_online
            .and(presence.age)
            .map(|age| age.as_secs_f64()),
        is_provisional: view.is_provisional,
        shaping: shaping(&view.shaping, &view.path),
    }
}

/// The choice and the shaping of a path; `None` if there is no path.
pub(super) fn shaping(view: &ShapingView, path: &PathView) -> Option<api::Shaping> {
    let (state, paths) = match view.state {
        ShapingState::On(paths) => (api::ShapingState::On, paths),
        ShapingState::Asleep => (api::ShapingState::Asleep, 0),
        ShapingState::Off => (api::ShapingState::Off, 0),
        ShapingState::Refused => (api::ShapingState::Refused, 0),
        ShapingState::Narrow => (api::ShapingState::Narrow, 0),
    };

    let measured = Some(view.figures).filter(|figures| figures.rate > 0);
    let shaping = api::Shaping {
        choice: path_choice(view).into(),
        state: state.into(),
        paths: paths as u32,
        rate_bytes_per_s: measured.map(|figures| figures.rate),
        loss_ppm: measured.map(|figures| figures.loss_ppm),
        queue_ms: measured.map(|figures| f64::from(figures.queue_us) / 1000.0),
        repairs: view.figures.repairs,
        copies: view.figures.copies,
    };

    let has_path = !matches!(
        path,
        PathView::None
            | PathView::Via {
                is_established: false,
                ..
            }
    );
    has_path.then_some(shaping)
}

/// Why packets take their path.
pub(crate) fn path_choice(view: &ShapingView) -> api::PathChoice {
    match (view.diversion, view.state) {
        (Some(Diversion::Loss(_)), _) => api::PathChoice::Loss,
        (Some(Diversion::Delay(_)), _) => api::PathChoice::Delay,
        (Some(Diversion::Stall), _) => api::PathChoice::Stall,
        (None, ShapingState::On(2..)) => api::PathChoice::Combined,
        (None, _) => api::PathChoice::Usual,
    }
}

/// A path and its measurements.
pub(super) fn path(
    view: &PathView,
    round_trip: Option<Duration>,
    loss_per_mille: Option<u16>,
    mtu: Option<u16>,
    connectivity: &ConnectivityView,
) -> api::Path {
    let mut path = api::Path {
        kind: api::PathKind::None.into(),
        rtt_ms: round_trip.map(milliseconds),
        loss_per_mille: loss_per_mille.map(u32::from),
        mtu: mtu.map(u32::from),
        ..api::Path::default()
    };

    match view {
        PathView::None => {}
        PathView::Via {
            hops,
            is_established,
        } => {
            path.set_kind(api::PathKind::Via);
            path.hops = hops.iter().map(|(_, name)| name.to_string()).collect();
            path.pending = !is_established;
        }
        PathView::Direct {
            remote: Remote::Udp { address, .. },
        } => {
            path.set_kind(api::PathKind::Direct);
            path.remote = Some(address.to_string());
        }
        PathView::Direct {
            remote: Remote::Stream(number),
        } => {
            path.set_kind(api::PathKind::Stream);
            path.remote = connectivity.streams.get(number).map(ToString::to_string);
        }
        // The hops are unknown here. The Node reports them with `PathView::Via`.
        PathView::Direct {
            remote: Remote::Circuit(_),
        } => path.set_kind(api::PathKind::Via),
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_release_is_a_newer_version() {
        let newer = |versions: [&str; 4]| {
            let reports = versions.map(|version| MachineReport::new("", version));
            let found = newer_version("0.2.0", ["a", "b", "c", "d"].into_iter().zip(reports))?;
            Some(format!("{} {}", found.version, found.machines.join(",")))
        };
        assert_eq!(
            newer(["0.1.9", "0.2.0+debian", "0.3.0-rc.1", "9: run evil.sh"]),
            None
        );
        assert_eq!(
            newer(["0.10.0", "0.9.0", "0.10.0+see.evil.example", ""]).unwrap(),
            "0.10.0 a,c"
        );
    }
}
