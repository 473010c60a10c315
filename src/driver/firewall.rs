//! Reports the traffic that this machine's firewall drops to the user, and the routes that the
//! machine cannot forward to the Node.

use std::time::Duration;

use node::Node;
use platform::clock;
use platform::firewall::{Audience, Findings, Needs, Watch};
use problem::Problem;
use wire::record::{FaultCause, ForwardingFault};

use crate::host::HostManager;
use crate::sync::or_pending;

/// Longest wait for the first inspection, whose result `up` prints. It usually takes some
/// milliseconds.
const FIRST_INSPECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of the machine's firewall, as far as it concerns the node.
#[derive(Debug, Clone)]
pub struct FirewallView {
    /// The traffic that was checked.
    pub needs: Needs,
    /// The machines that depend on reaching this one.
    pub audience: Audience,
    /// One problem for each kind of traffic that is needed and dropped.
    pub problems: Vec<Problem>,
}

/// Does nothing until it is started.
#[derive(Default)]
pub(super) struct Firewall {
    watch: Option<Watch>,
    findings: Findings,
    /// The faults that the Node was last given.
    reported: Vec<ForwardingFault>,
}

impl Firewall {
    pub(super) async fn start(&mut self, needs: Needs) {
        let watch = self.watch.insert(Watch::start(needs));
        if let Ok(findings) = tokio::time::timeout(FIRST_INSPECTION_TIMEOUT, watch.next()).await {
            self.findings = findings;
        }
    }

    /// Looks for the changes that the kernel does not report.
    pub(super) fn poll(&self) {
        self.watch.iter().for_each(Watch::poll);
    }

    /// Waits for the next inspection. Call [`Self::refresh`] afterwards. Cancel-safe.
    pub(super) async fn changed(&mut self) {
        self.findings = or_pending(self.watch.as_mut().map(Watch::next)).await;
    }

    /// Follows the node's traffic, and tells the Node about changed faults. Returns whether the
    /// Node has outputs.
    pub(super) fn refresh(&mut self, needs: Needs, host: &HostManager, node: &mut Node) -> bool {
        let Some(watch) = &self.watch else {
            return false;
        };

        let refused = host.refused_routes();
        let fault = |&prefix| {
            let found = self
                .findings
                .faults
                .iter()
                .find(|fault| fault.prefix == prefix)
                .copied();
            // Without a route, the other causes do not matter. This keeps an exit without IPv6 free
            // of faults.
            match found {
                Some(ForwardingFault {
                    cause: FaultCause::NoRoute,
                    ..
                }) => {
                    let is_ipv6_default = prefix.addr().is_ipv6() && prefix.prefix_len() == 0;
                    if is_ipv6_default { None } else { found }
                }
                _ if refused.contains(&prefix) => Some(ForwardingFault {
                    prefix,
                    cause: FaultCause::Refused,
                }),
                _ => found,
            }
        };
        let faults: Vec<ForwardingFault> = needs.routes.keys().filter_map(fault).collect();

        watch.set_needs(needs);
        if faults == self.reported {
            return false;
        }

        tracing::info!(
            ?faults,
            "the routes that this machine cannot forward have changed"
        );
        self.reported.clone_from(&faults);
        node.naming_mut()
            .handle_forwarding_faults(faults, clock::now());
        true
    }

    /// The bridges whose DNS queries the firewall drops.
    pub(super) fn closed_bridges(&self) -> &[String] {
        &self.findings.closed_bridges
    }

    /// `None` if the system does not know the node's interface. `is_advertised`: the configuration
    /// has an address for others to dial.
    pub(super) fn view(&self, node: &Node, is_advertised: bool) -> Option<FirewallView> {
        let needs = self.watch.as_ref()?.needs();
        let has_services = node.naming().published_services().next().is_some();
        let audience = Audience {
            is_dialled: is_advertised || node.expects_to_be_dialled(clock::now()),
            // A public member accepts connections only to its services.
            is_server: !node.membership().claims().roles.is_public() || has_services,
            expects_clients: has_services,
        };
        Some(FirewallView {
            needs,
            audience,
            problems: self.findings.problems(audience),
        })
    }
}
