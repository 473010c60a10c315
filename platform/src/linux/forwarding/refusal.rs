//! Finds the features whose nftables rules a machine rejects, so that all others stay in effect.
//! Kernels of small systems often lack a module, and `nft` applies either all rules or none.

use ipnet::IpNet;
use problem::{Loss, Problem};

use super::switch::Switch;
use super::{ForwardingPlan, ruleset};
use crate::linux::nftables;

/// A part of a plan that the others do not need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    /// Accepting packets for our mesh addresses only from the mesh, and only for the right user.
    Guard,
    Confinement,
    /// Fencing off the subnets that the machine does not accept.
    Fence,
    ClosedPorts,
    /// The redirects of DNS and of published ports, which need the same from the kernel.
    Redirects,
    /// Confining musl's queries.
    Names,
    ContainerNames,
    /// Replying to a nearby subnet without the mesh.
    DirectReplies,
    Marks,
    /// Forwarding to the subnet or the exit with this prefix.
    Route(IpNet),
}

/// A feature that nftables has rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) feature: Feature,
    reason: String,
}

/// The features of `wanted` that nftables rejects. Changes nothing, so the rules that are in place
/// keep protecting.
///
/// # Errors
/// The reason, if nftables rejects even a plan without features.
pub(super) async fn find(wanted: &ForwardingPlan) -> Result<Vec<Refusal>, String> {
    let mut omitted = features(wanted);
    check(wanted, &omitted).await?;
    let mut refusals = vec![];
    for feature in omitted.clone() {
        omitted.retain(|other| *other != feature);
        if let Err(reason) = check(wanted, &omitted).await {
            omitted.push(feature);
            refusals.push(Refusal { feature, reason });
        }
    }
    Ok(refusals)
}

/// A plan without these features.
pub(super) fn without(
    plan: &ForwardingPlan,
    features: impl IntoIterator<Item = Feature>,
) -> ForwardingPlan {
    let mut plan = plan.clone();
    for feature in features {
        match feature {
            Feature::Guard => {
                plan.own.clear();
                plan.servers.clear();
            }
            Feature::Confinement => plan.confined.clear(),
            Feature::Fence => plan.unaccepted.clear(),
            Feature::ClosedPorts => {
                plan.fence.closed_ports.clear();
                plan.translations.clear();
            }
            Feature::Redirects => {
                plan.port_redirects.clear();
                plan.service_redirects.clear();
            }
            Feature::Names => plan.resolver = None,
            Feature::ContainerNames => plan.container_dns = None,
            Feature::DirectReplies => plan.nearby.clear(),
            Feature::Marks => plan.marked_port = None,
            Feature::Route(prefix) => {
                plan.served.retain(|offer| offer.prefix != prefix);
                plan.has_refused_routes = true;
            }
        }
    }
    plan
}

/// The features that a plan uses, those that protect first.
fn features(plan: &ForwardingPlan) -> Vec<Feature> {
    let general = [
        Feature::Guard,
        Feature::Confinement,
        Feature::Fence,
        Feature::ClosedPorts,
        Feature::Redirects,
        Feature::Names,
        Feature::ContainerNames,
        Feature::DirectReplies,
        Feature::Marks,
    ];
    let routes = plan.served.iter().map(|offer| Feature::Route(offer.prefix));
    general
        .into_iter()
        .chain(routes)
        .filter(|feature| without(plan, [*feature]) != *plan)
        .collect()
}

async fn check(plan: &ForwardingPlan, omitted: &[Feature]) -> Result<(), String> {
    nftables::check(&ruleset::ruleset(
        &without(plan, omitted.iter().copied()),
        &Switch::ALL,
        &Switch::ALL,
    ))
    .await
}

impl Refusal {
    pub(super) fn problem(&self) -> Problem {
        let (loss, modules) = match self.feature {
            Feature::Guard => (Loss::Guard, "nf_tables"),
            Feature::Confinement => (Loss::Confinement, "nf_tables"),
            Feature::Fence => (Loss::Fence, "nft_ct and nft_reject_inet"),
            Feature::ClosedPorts => (
                Loss::ClosedPorts,
                "nft_fib_inet, nft_reject_inet, nft_chain_nat and nft_nat",
            ),
            Feature::Redirects => (Loss::Redirects, "nf_tables, outside a user namespace"),
            Feature::Names => (Loss::MuslNames, "nf_tables"),
            Feature::ContainerNames => (
                Loss::ContainerNames,
                "nft_chain_nat, nft_nat and nft_fib_inet",
            ),
            Feature::DirectReplies => (Loss::DirectReplies, "nft_ct"),
            Feature::Marks => (Loss::Marks, "nft_ct and nft_fib_inet"),
            Feature::Route(prefix) => (
                Loss::Route(prefix.to_string()),
                "nft_ct, nft_chain_nat, nft_nat and nft_masq",
            ),
        };
        Problem::NftablesRejectsRule {
            loss,
            modules: modules.to_owned(),
            reason: self.reason.clone(),
        }
    }
}
