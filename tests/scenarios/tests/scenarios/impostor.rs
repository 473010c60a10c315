//! Members and joiners that impersonate other nodes.

use crate::lab::{Flight, Lab, any_member};
use keys::{Handshake, Identity, Noise, Random};
use node::DropReason;
use overlay::limits::REJECT_AFTER;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use wire::datagram::{Datagram, write_enrolment};
use wire::enrolment::Request;
use wire::{Invite, NodeId, cbor};

const SECOND: Duration = Duration::from_secs(1);
const CONVERSATION: u32 = 7;

/// A hand-written joiner that can put anything in its request.
struct Forger {
    invite: Invite,
    identity: Identity,
    handshake: Handshake,
}

impl Forger {
    fn new(invite: Invite, identity: Identity) -> Self {
        let psk = invite.psk();
        let noise = Noise::enrolment(&identity.noise, &invite.network, &invite.id, psk);
        let handshake = noise.initiator(None, &mut Random::new([9; 32]));
        Self {
            invite,
            identity,
            handshake,
        }
    }

    /// Runs the enrolment up to a request that names `node`. Returns whether the issuer answered.
    fn asks_as(mut self, node: NodeId, lab: &mut Lab) -> bool {
        let to = lab.remote(0);
        let from = nat::Remote::udp("198.51.100.1:7".parse().unwrap());
        let answers = Rc::new(RefCell::new(vec![]));
        let catch = answers.clone();
        lab.lose(move |flight| {
            if flight.to == from {
                catch.borrow_mut().push(flight.bytes.clone());
            }
            flight.to == from
        });
        let key = self.invite.mac_key();
        let first = self.handshake.write(b"").unwrap();
        let bytes = write_enrolment(1, &self.invite.id, CONVERSATION, &first, &key);
        lab.arrive(&Flight {
            from,
            to,
            bytes,
            ttl: None,
        });
        let second = answers.borrow_mut().remove(0);
        let Some(Datagram::Enrolment(second)) = Datagram::parse(&second) else {
            panic!()
        };
        self.handshake.read(second.body).unwrap();
        let request = Request {
            node,
            binding: self.identity.binding(&self.invite.network),
            name: "x".parse().unwrap(),
            requires_exact_name: false,
        };
        let third = self.handshake.write(&cbor::encode(&request)).unwrap();
        let third = [first, third].concat();
        let bytes = write_enrolment(3, &self.invite.id, CONVERSATION, &third, &key);
        lab.arrive(&Flight {
            from,
            to,
            bytes,
            ttl: None,
        });
        !answers.borrow().is_empty()
    }
}

#[test]
fn a_joiner_gets_no_credential_for_an_id_without_its_key() {
    for (node, answered) in [
        (Identity::generate([40; 32]).node(), true),
        (NodeId([8; 32]), false),
    ] {
        let mut lab = Lab::new();
        let invite = lab.invite(0, &any_member());
        let forger = Forger::new(invite, Identity::generate([40; 32]));
        assert_eq!(forger.asks_as(node, &mut lab), answered);
        assert_eq!(lab.view(0).peers.len(), usize::from(answered));
        assert_eq!(lab.drops(0, DropReason::Enrolment), u64::from(!answered));
    }
    let mut lab = Lab::with(&["b"]);
    let invite = lab.invite(0, &any_member());
    let forger = Forger::new(invite, Identity::generate([40; 32]));
    let victim = lab.id(1);
    assert!(!forger.asks_as(victim, &mut lab));
}

#[test]
fn a_member_with_stolen_credentials_gets_no_session() {
    let mut lab = Lab::with(&["b", "c"]);
    let b = lab.remote(1);
    lab.pause(2);
    lab.run(REJECT_AFTER);
    let stolen = lab.network(1).chain;
    // Otherwise the impostor would find its own credentials in its records.
    lab[2]
        .disk
        .files
        .remove(&component::state::StateFile::Records);
    // The impostor is first the initiator, then the responder.
    for at in [2, 0] {
        let refused = if at == 2 {
            lab.drops(0, DropReason::Credential)
        } else {
            0
        };
        lab.restart_modified(at, |params| {
            if at == 2 {
                params.network.chain = stolen.clone();
            }
        });
        lab.run(2 * SECOND);
        assert!(lab.drops(0, DropReason::Credential) > refused);
        assert!(!lab.connected(0, 2));
        assert_eq!(
            lab.peer(0, 1).unwrap().remote,
            Some(b),
            "b's own session must be unchanged"
        );
    }
    lab.send(1, 0, b"it is me");
    lab.run(SECOND);
    assert_eq!(lab.received(0), [b"it is me"]);
}
