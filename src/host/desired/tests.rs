use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use ipnet::IpNet;
use platform::host::{Host, HostError, HostStatus, Journal, KillSwitch, async_trait, everything};
use platform::underlay::Reached;
use wire::{NetworkId, NodeId};

use super::*;
use crate::host::exit::{Choice, may_be_chosen};
use crate::host::split::Split;
use crate::host::{GuardedHost, HostManager, HostParams, NameSources};
use crate::store::StateDirectory;

fn choice() -> Choice {
    Choice::new(&[NodeId([7; 32])], true, Split::default())
}

/// A host that accepts and records every state, and cannot open its kill switch.
#[derive(Default)]
struct Stuck {
    applied: Arc<Mutex<HostState>>,
    /// Whether it rejects every state instead, so that its kill switch never closes.
    is_open: bool,
}

#[async_trait]
impl Host for Stuck {
    async fn apply(&mut self, state: &HostState, journal: &dyn Journal) -> Result<(), HostError> {
        assert!(
            journal.read("exit").unwrap().is_some(),
            "the choice must be saved before the host changes"
        );
        if self.is_open {
            return Err(HostError::KillSwitch(anyhow::anyhow!("stuck")));
        }
        *self.applied.lock().unwrap() = state.clone();
        Ok(())
    }
    async fn changed(&mut self) {}
    async fn repair(&mut self, _: &dyn Journal) {}
    fn status(&self) -> HostStatus {
        HostStatus::default()
    }
    async fn undo(&mut self, _: platform::host::Ending, _: &dyn Journal) {}
    async fn recover(
        &mut self,
        _: platform::host::Ending,
        _: &dyn Journal,
    ) -> Vec<anyhow::Result<&'static str>> {
        vec![]
    }
    async fn close_kill_switch(&mut self, _: &KillSwitch) -> anyhow::Result<()> {
        Ok(())
    }
    async fn open_kill_switch(&mut self, _: &str) -> anyhow::Result<()> {
        anyhow::bail!("stuck")
    }
}

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

/// A running node without a DNS server, and its state directory.
fn running() -> (Desired, StateDirectory, tempfile::TempDir) {
    let parent = tempfile::tempdir().unwrap();
    let directory = StateDirectory::open(&parent.path().join("state")).unwrap();
    let zone = Arc::new(ArcSwap::from_pointee(crate::dns::world::home()));
    let sources = NameSources {
        zone,
        lookups: tokio::sync::mpsc::channel(1).0,
        network: crate::net::Network::System,
    };
    let mut desired = Desired {
        stage: Stage::Running,
        interface: MeshInterface {
            name: "hm-home".to_owned(),
            index: 7,
            is_public_member: false,
            configured_mtu: None,
            path_mtu: 1400,
            addresses: HostAddresses {
                own: vec![net("10.77.0.1/16")],
                ceded: vec![],
            },
        },
        routes: Routes::new("home".to_owned(), &NetworkId([1; 16]), 41820),
        exit: Exit::load(&directory, "home"),
        names: NameService::new(config::Settings::default().dns, sources),
    };
    desired.routes.wanted.mesh = vec![net("10.77.0.0/16")];
    (desired, directory, parent)
}

#[test]
fn a_starting_node_keeps_the_routes_of_the_last_run() {
    let (mut desired, ..) = running();
    desired.stage = Stage::Claiming;
    assert_eq!(desired.state().interface.unwrap().addresses, None);
    desired.stage = Stage::Addressed;
    assert_eq!(
        desired.state().interface.unwrap().addresses,
        Some(vec![net("10.77.0.1/16")])
    );
    assert_eq!(desired.state().routing, None);
    desired.stage = Stage::Running;
    assert_eq!(
        desired.state().routing.unwrap().confined,
        [net("10.77.0.0/16")]
    );
}

#[test]
fn a_configured_mtu_overrides_the_measured_one() {
    let (mut desired, ..) = running();
    assert_eq!(desired.state().interface.unwrap().mtu, 1400);
    desired.interface.configured_mtu = Some(1280);
    assert_eq!(desired.state().interface.unwrap().mtu, 1280);
}

#[tokio::test]
async fn an_exit_gets_all_traffic_except_that_for_local_networks() {
    let (mut desired, directory, _parent) = running();
    assert_eq!(desired.state().kill_switch, None);
    assert_eq!(desired.state().routing.unwrap().underlay_port, None);
    let lan = net("192.168.1.0/24");
    let gateway = net("192.168.1.1/32");
    desired.exit.handle_networks(&Reached {
        routes: vec![lan, net("8.8.8.0/24")],
        gateways: vec![gateway],
        ..Reached::default()
    });
    desired
        .exit
        .close(choice(), desired.state(), &mut Stuck::default(), &directory)
        .await
        .unwrap();
    desired.routes.exit_bypass = desired.exit.bypass();
    assert_eq!(desired.state().kill_switch.unwrap().lan, Some(vec![lan]));
    let routing = desired.state().routing.unwrap();
    assert_eq!(routing.table.through, everything());
    assert_eq!(routing.table.beside, [lan, gateway]);
    assert_eq!(routing.underlay_port, Some(41820));
    assert_eq!(
        desired.exit.kill_switch(None).unwrap().lan,
        None,
        "local networks must be blocked at boot"
    );
}

#[tokio::test]
async fn a_choice_is_dropped_if_the_kill_switch_cannot_close() {
    let (mut desired, directory, _parent) = running();
    let mut host = Stuck {
        is_open: true,
        ..Stuck::default()
    };
    desired
        .exit
        .close(choice(), desired.state(), &mut host, &directory)
        .await
        .unwrap_err();
    assert_eq!(desired.state().kill_switch, None);
    assert!(!may_be_chosen(directory.path()));
}

#[tokio::test]
async fn a_choice_is_kept_if_the_kill_switch_cannot_open() {
    let (mut desired, directory, _parent) = running();
    desired
        .exit
        .close(choice(), desired.state(), &mut Stuck::default(), &directory)
        .await
        .unwrap();
    desired
        .exit
        .open(&mut Stuck::default(), &directory)
        .await
        .unwrap_err();
    assert!(desired.state().kill_switch.is_some());
    assert_eq!(Exit::load(&directory, "home").choice(), Some(&choice()));
}

#[tokio::test]
async fn the_routes_to_the_exit_return_if_the_kill_switch_cannot_open() {
    let (mut desired, directory, _parent) = running();
    desired
        .exit
        .close(choice(), desired.state(), &mut Stuck::default(), &directory)
        .await
        .unwrap();
    let applied = Arc::<Mutex<HostState>>::default();
    let host = Box::new(Stuck {
        applied: applied.clone(),
        is_open: false,
    });
    let guarded = GuardedHost {
        host,
        exit: desired.exit,
        interface: "hm-home".to_owned(),
    };
    let zone = Arc::new(ArcSwap::from_pointee(crate::dns::world::home()));
    let params = HostParams {
        network_name: "home".to_owned(),
        offers: vec![],
        settings: &config::Settings::default(),
        interface_index: 7,
        port: 41820,
        names: NameSources {
            zone,
            lookups: tokio::sync::mpsc::channel(1).0,
            network: crate::net::Network::System,
        },
    };
    let mut node = crate::driver::enrol::tests::node(1);
    let mut manager = HostManager::new(guarded, node.membership().claims(), params);
    let (done, outcome) = tokio::sync::oneshot::channel();
    manager.use_exit(None, false, done, &node).unwrap();
    while manager.apply(&mut node, &directory).await.is_some() {}
    outcome.await.unwrap().unwrap_err();
    let applied = applied.lock().unwrap();
    assert!(applied.kill_switch.is_some());
    assert_eq!(
        applied.routing.as_ref().unwrap().table.through,
        everything()
    );
    assert!(node.naming().exit().is_some());
}

#[test]
fn an_unreadable_choice_blocks_everything() {
    let (mut desired, ..) = running();
    desired.exit = Exit::unreadable("home");
    let expected = KillSwitch {
        name: "hopmesh-home-exit".to_owned(),
        scope: platform::host::ExitScope::ALL,
        interface: Some("hm-home".to_owned()),
        lan: None,
        gateways: vec![],
        bridges: vec![],
    };
    assert_eq!(desired.state().kill_switch, Some(expected));
    assert!(desired.exit.problem().is_some());
}
