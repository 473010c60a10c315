//! The finder and the responder together, behind all kinds of NATs.

#[path = "../../../../nat/src/punch/tests/nat.rs"]
#[expect(
    dead_code,
    reason = "the tests of `nat` also use the profiles of this model"
)]
mod model;
mod world;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use nat::{EscalationLevel, Side};
use wire::Candidate;

use super::{Local, Offer, Route};
use crate::limits::{HELD_SOCKET_TIMEOUT, OFFER_PAUSE_MAX, PORT, SILENT_PATH_TIMEOUT};
use crate::message::RendezvousId;
use crate::responder::Owner;
use model::Kind::{
    self, AddressRestricted, Block, ByAddress, Firewall, FullCone, LinuxOpenInput, Open,
    PortChanging, PortRestricted, Random, Sequential,
};
use world::{Loss, World};

pub(crate) const ID: RendezvousId = [7; 8];
pub(crate) const GATEWAYS: [SocketAddr; 2] = [public(11), public(12)];

/// An address on the internet. Each number is another operator's.
pub(crate) const fn public(number: u8) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(number, 0, 0, 1)), PORT)
}

/// An agent with one share.
pub(crate) struct Facts {
    pub(crate) is_open: bool,
    pub(crate) has_visitor: bool,
    pub(crate) gateways: Vec<SocketAddr>,
    pub(crate) reflexive: SocketAddr,
    pub(crate) mesh_ip: IpAddr,
}

impl Default for Facts {
    fn default() -> Self {
        Self {
            is_open: true,
            has_visitor: true,
            gateways: vec![GATEWAYS[0]],
            reflexive: public(21),
            mesh_ip: public(99).ip(),
        }
    }
}

impl Owner for Facts {
    fn knows(&self, id: RendezvousId) -> bool {
        id == ID
    }

    fn is_open(&self, id: RendezvousId) -> bool {
        id == ID && self.is_open
    }

    fn has_visitor(&self, _: RendezvousId, _: Route) -> bool {
        self.has_visitor
    }

    fn gateways(&self, _: RendezvousId) -> Vec<SocketAddr> {
        self.gateways.clone()
    }

    fn reflexive(&self) -> Option<SocketAddr> {
        Some(self.reflexive)
    }

    fn local(&self) -> Local {
        Local {
            port: PORT,
            public: vec![],
        }
    }

    fn is_secret(&self, ip: IpAddr) -> bool {
        ip == self.mesh_ip
    }
}

/// Whether members connect directly, as in `netns-tests/tests/paths/matrix.rs`. `None` if that is a
/// matter of luck.
fn members_connect(kinds: [Kind; 2]) -> Option<bool> {
    match kinds {
        [Random, Random | Sequential] | [Sequential, Random] => Some(false),
        [Block(_), Random | Sequential] | [Random | Sequential, Block(_)] => None,
        _ => Some(true),
    }
}

#[test]
fn a_visitor_connects_directly_wherever_members_do() {
    let kinds = [
        Open,
        Firewall,
        FullCone,
        AddressRestricted,
        PortRestricted,
        PortChanging,
        LinuxOpenInput,
        Sequential,
        Random,
        Block(512),
    ];
    let pairs = kinds
        .into_iter()
        .flat_map(|visitor| kinds.map(|owner| [visitor, owner]));
    for (seed, pair) in (0..).zip(pairs) {
        let Some(is_expected) = members_connect(pair) else {
            continue;
        };
        // Guessing fails in two of a hundred attempts. The second one starts a minute later.
        let mut world = World::new(pair, 1 + seed as usize / 10 % 2, seed);
        assert_eq!(world.becomes_direct(80), is_expected, "{pair:?}");
        world.keep_path(2 * HELD_SOCKET_TIMEOUT.as_secs());
        assert!(
            world.hosts.iter().all(|host| host.sockets.len() <= 2),
            "{pair:?} must close the other sockets"
        );
    }
}

#[test]
fn the_first_attempt_almost_always_succeeds() {
    for pair in [
        [PortRestricted, Random],
        [Random, LinuxOpenInput],
        [Sequential; 2],
        [Block(512); 2],
    ] {
        let won = (0..20)
            .filter(|&seed| World::new(pair, 1, seed).becomes_direct(8))
            .count();
        assert!(won >= 18, "{pair:?} won {won} of 20 attempts");
    }
}

#[test]
fn two_gateways_detect_a_nat_with_a_port_per_address() {
    for pair in [
        [ByAddress, PortRestricted],
        [PortRestricted, ByAddress],
        [ByAddress, Random],
    ] {
        assert!(World::new(pair, 2, 1).becomes_direct(80), "{pair:?}");
    }
}

#[test]
fn an_old_gateway_is_enough_if_one_nat_keeps_its_ports() {
    for pair in [[PortRestricted, Random], [Sequential, PortRestricted]] {
        let mut world = World::new(pair, 1, 1);
        world.has_other_port = false;
        assert!(world.becomes_direct(80), "{pair:?}");
    }
}

#[test]
fn easy_pairs_need_no_offer_and_hopeless_pairs_only_one() {
    for (pair, offers) in [
        ([LinuxOpenInput; 2], 0),
        ([Random, AddressRestricted], 0),
        ([Random; 2], 1),
    ] {
        let mut world = World::new(pair, 1, 1);
        world.becomes_direct(1);
        world.keep_path(600);
        assert_eq!(world.offers.len(), offers, "{pair:?}");
    }
}

/// An old owner ignores offers in the same way.
#[test]
fn a_visitor_without_an_answer_stays_relayed_and_asks_ever_less_often() {
    let mut world = World::new([Random, PortRestricted], 1, 1);
    world.owner.has_visitor = false;
    assert!(!world.becomes_direct(1));
    world.keep_path(1200);
    assert!(
        (5..=11).contains(&world.offers.len()),
        "{} offers",
        world.offers.len()
    );
    world.owner.has_visitor = true;
    assert!(world.becomes_direct(1500));
}

#[test]
fn a_survey_survives_the_loss_of_any_answer() {
    for pair in [
        [PortChanging, Random],
        [Random, PortChanging],
        [Sequential; 2],
    ] {
        let mut lossless = World::new(pair, 1, 1);
        assert!(lossless.becomes_direct(8), "{pair:?}");
        for number in 0..lossless.survey_answers {
            let mut world = World::new(pair, 1, 1);
            world.loss = Loss::SurveyAnswers(number..number + 1);
            assert!(world.becomes_direct(80), "{pair:?} without answer {number}");
        }
    }
}

#[test]
fn a_pair_that_seems_hopeless_is_measured_again() {
    let mut world = World::new([PortChanging, Random], 1, 1);
    world.has_other_port = false;
    assert!(!world.becomes_direct(80));
    world.has_other_port = true;
    assert!(world.becomes_direct(OFFER_PAUSE_MAX.as_secs()));
}

#[test]
fn a_negotiated_path_survives_an_outage() {
    for pair in [
        [Random, PortRestricted],
        [PortRestricted, Random],
        [Sequential; 2],
    ] {
        let mut world = World::new(pair, 1, 1);
        assert!(world.becomes_direct(80));
        world.keep_path(5);
        let path = world.finder.path();
        world.interrupt(20);
        assert_eq!(world.finder.path(), None);
        assert!(
            world.becomes_direct(2) && world.finder.path() == path,
            "{pair:?}"
        );
        world.keep_path(5);
        world.interrupt(SILENT_PATH_TIMEOUT.as_secs() + 2);
        assert!(
            world.hosts.iter().all(|host| host.sockets.len() == 1),
            "{pair:?}"
        );
    }
}

#[test]
fn a_new_attempt_can_replace_a_silent_path() {
    let mut world = World::new([Random, PortRestricted], 1, 1);
    assert!(world.becomes_direct(80));
    world.keep_path(120);
    // The visitor's NAT has no mapping for another inner port.
    *world.hosts[0].sockets.values_mut().next_back().unwrap() = 1;
    world.interrupt(5);
    assert!(world.becomes_direct(20));
    world.keep_path(5);
    assert_eq!(world.hosts[0].sockets.len(), 2);
}

#[test]
fn spare_sockets_are_closed_when_their_paths_end() {
    let mut world = World::new([PortRestricted, Random], 1, 1);
    assert!(world.becomes_direct(80));
    world.keep_path(5);
    assert_eq!(world.hosts[1].sockets.len(), 2);
    world.remove_visitor();
    world.keep_path(HELD_SOCKET_TIMEOUT.as_secs() + 2);
    assert_eq!(world.hosts[1].sockets.len(), 1);

    let mut world = World::new([Random, PortRestricted], 1, 1);
    assert!(world.becomes_direct(80));
    world.keep_path(5);
    assert_eq!(world.hosts[0].sockets.len(), 2);
    world.finder.handle_connection_end(world.now);
    world.becomes_direct(1);
    assert_eq!(world.hosts[0].sockets.len(), 1);
}

#[test]
fn an_offer_cannot_direct_probes_into_a_lan() {
    let decode = |public: Option<SocketAddr>, candidates: &[SocketAddr]| {
        let candidates = candidates
            .iter()
            .copied()
            .filter_map(Candidate::new)
            .collect();
        let side = Side {
            public: public.and_then(Candidate::new),
            candidates,
            ..Side::default()
        };
        let offer = Offer {
            attempt: 1,
            is_answer: true,
            level: EscalationLevel::Wide,
            side,
        };
        Offer::decode(&offer.encode(), GATEWAYS[0]).is_some_and(|decoded| decoded == offer)
    };
    let lan = "192.168.1.1:53".parse().unwrap();
    assert!(decode(Some(public(1)), &[public(2)]));
    assert!(!decode(Some(lan), &[]) && !decode(Some(public(1)), &[lan]));
    assert!(!decode(None, &[public(2)]) && !decode(Some(public(1)), &[public(2); 3]));
}
