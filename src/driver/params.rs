//! The parameters of the Node, from the saved state and the configuration.

use std::time::Duration;

use node::{DialStreams, Node, Params};
use platform::{clock, entropy, process};
use wire::Endpoint;
use wire::handshake::Suite;
use wire::record::MachineReport;

use super::state::Loaded;
use crate::host::consent;
use crate::net::Network;

pub(super) fn make_node(
    loaded: Loaded,
    settings: &config::Settings,
    network: &Network,
    test_port: u16,
) -> Node {
    let issuer = loaded.contacts.first().map(|contact| contact.node);
    let params = Params {
        identity: loaded.identity,
        network: loaded.network,
        invites: loaded.invites,
        ledger: loaded.ledger,
        legacy: loaded.legacy,
        records: loaded.records,
        contacts: loaded.contacts,
        published_services: loaded.published_services,
        guests: loaded.guests,
        app_records: loaded.app_records,
        leases: loaded.leases,
        last_seen: loaded.last_seen,
        rekey_after: Duration::from_secs(settings.session.rekey_after_s),
        suites: quick_suites(),
        revisions: wire::Revisions::OURS,
        full_replication_max: settings.registry.full_replication_max,
        hop: hop_params(settings),
        exit: exit_params(settings),
        streams: match (
            settings.stream.enabled,
            loaded.by_tcp || settings.stream.force,
        ) {
            (false, _) => DialStreams::Never,
            (true, false) => DialStreams::WhenAlone,
            (true, true) => DialStreams::AtOnce,
        },
        mtu_max: settings.interface.mtu.unwrap_or(node::MTU_MAX),
        test_port,
        seed: entropy::seed(),
        unix_s: clock::unix_s(),
    };
    let mut node = Node::new(params, clock::now());

    node.access_mut()
        .handle_exposure(consent::exposure(&settings.inbound));
    node.handle_broadcast_consent(allows_broadcast(settings, network));

    node.peering_mut()
        .force_streams(settings.stream.is_forced(), clock::now());
    node.peering_mut().handle_invite_urls(loaded.invite_urls);
    if let Some((issuer, path)) = issuer.zip(loaded.punched_path) {
        node.peering_mut()
            .handle_enrolment_path(issuer, path, clock::now());
    }
    node.users_mut().restore_logins(loaded.logins, clock::now());
    node.naming_mut().handle_offers(loaded.offers, clock::now());

    let report = MachineReport::new(&process::system_name(), env!("CARGO_PKG_VERSION"));
    node.presence_mut().handle_machine_report(report);
    node.peering_mut().handle_endpoints(own_endpoints(settings));

    node.certificates_mut().start_certificates(
        &settings.dns.suffix,
        loaded.certificates,
        clock::now(),
    );
    node
}

/// Applies the settings that the Node can change while it runs.
pub(super) fn apply(node: &mut Node, settings: &config::Settings) {
    let rekey_after = Duration::from_secs(settings.session.rekey_after_s);
    node.handle_settings(
        rekey_after,
        hop_params(settings),
        exit_params(settings),
        clock::now(),
    );
    node.peering_mut()
        .force_streams(settings.stream.is_forced(), clock::now());
    node.peering_mut().handle_endpoints(own_endpoints(settings));
}

/// Whether this machine takes part in broadcast. On the stack, no program could receive it.
pub(super) fn allows_broadcast(settings: &config::Settings, network: &Network) -> bool {
    settings.broadcast.enabled && !network.is_userspace()
}

/// The DNS names and URLs under which this machine can be reached.
fn own_endpoints(settings: &config::Settings) -> Vec<Endpoint> {
    let url = settings.stream.served_url().cloned().map(Endpoint::Url);
    url.into_iter()
        .chain(
            settings
                .addresses
                .advertised_names()
                .cloned()
                .map(Endpoint::Name),
        )
        .collect()
}

/// Limits for the traffic that this machine relays for other members.
fn hop_params(settings: &config::Settings) -> node::HopParams {
    node::HopParams {
        enabled: settings.hop.enabled,
        rate_max: settings.hop.max_rate.bytes_per_second(),
    }
}

/// Limits for the internet traffic that this machine forwards for other members when it is an exit.
fn exit_params(settings: &config::Settings) -> node::ExitParams {
    node::ExitParams {
        rate_max: settings.exit.max_rate.bytes_per_second(),
    }
}

/// The cipher suites that are fast on this machine, best first.
fn quick_suites() -> Vec<Suite> {
    #[cfg(target_arch = "x86_64")]
    let aes = std::arch::is_x86_feature_detected!("aes")
        && std::arch::is_x86_feature_detected!("pclmulqdq");
    #[cfg(target_arch = "aarch64")]
    let aes = std::arch::is_aarch64_feature_detected!("aes")
        && std::arch::is_aarch64_feature_detected!("pmull");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    let aes = false;
    if aes {
        vec![Suite::Aes256Gcm, Suite::ChaCha20Poly1305]
    } else {
        vec![Suite::ChaCha20Poly1305]
    }
}
