use super::*;
use crate::credential::LeasedInvite;
use crate::invite::InviteRole;
use crate::{Commitment, EntryId, Invite, InviteId, InviteKey};

const EXPIRES_S: u64 = 1_800_000_000;

/// A network with an admin, one of its invites, and a joiner.
struct Setup {
    admin: SigningKey,
    maker: Chain,
    invite: Invite,
    terms: Terms,
    joiner: SigningKey,
    place: Place,
}

fn setup() -> Setup {
    let [root, admin, joiner] = [1, 2, 3].map(|byte| SigningKey::from_bytes(&[byte; 32]));
    let network = NetworkId::of_root(&root.verifying_key().to_bytes());
    let noise_key = NoisePublicKey([9; 32]);
    let claims = Claims {
        network,
        node: NodeId(admin.verifying_key().to_bytes()),
        noise_key,
        name: name("laptop"),
        former_name: None,
        ipv4: "10.7.0.1/16".parse().unwrap(),
        kept_ipv6: None,
        prefixes: vec![],
        tags: vec![],
        services: vec![],
        roles: Roles {
            admin: true,
            ..Roles::default()
        },
        serial: 7,
        not_before_s: 1,
        expires_s: EXPIRES_S,
        invite: None,
    };
    let invite = Invite {
        network,
        network_name: name("home"),
        issuer: claims.node,
        id: InviteId([4; 16]),
        secret: [5; 16].into(),
        expires_s: EXPIRES_S,
        role: InviteRole::Member,
        addresses: vec![],
        endpoints: vec![],
        login_page: None,
        former_admins: None,
    };
    let terms = Terms {
        id: invite.id,
        key: InviteKey::of_secret(&invite.secret),
        expires_s: EXPIRES_S,
        role: InviteRole::Member,
        uses: Some(1),
        is_ephemeral: false,
        name: None,
        ipv4: None,
        tags: vec![name("server"), name("office")],
        services: vec![name("web")],
        replaces: None,
        epoch: Some(1),
        commitment: Some(Commitment([6; 32])),
        policy_number: Some(3),
        owner: None,
        workload: None,
    };
    let place = Place {
        node: NodeId(joiner.verifying_key().to_bytes()),
        noise_key,
        name: name("nas"),
        ipv4: u32::from_be_bytes([10, 7, 0, 9]),
        serial: (EXPIRES_S - 1) << SERIAL_BITS,
        has_left: false,
    };
    let maker = Chain::of_root(
        claims,
        KeyBinding::sign(&network, &noise_key, &admin),
        &root,
    );
    Setup {
        admin,
        maker,
        invite,
        terms,
        joiner,
        place,
    }
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

impl Setup {
    fn signed_terms(&self) -> SignedTerms {
        self.terms.clone().sign(&self.invite.network, &self.admin)
    }

    fn chain(&self) -> Result<Chain, CredentialError> {
        let proof = InviteProof::sign(&self.invite, &self.place.node, &self.place.noise_key);
        Chain::provisional(
            &self.maker,
            &self.signed_terms(),
            proof,
            &self.place,
            &self.joiner,
        )
    }
}

#[test]
fn a_provisional_chain_has_exactly_the_terms_and_ranks_last() {
    let setup = setup();
    let chain = setup.chain().unwrap();
    assert_eq!(
        Chain::verify(&chain.encode(), &setup.invite.network).as_ref(),
        Ok(&chain)
    );
    assert_eq!(
        Chain::verify_under(&chain.encode_without_root(), chain.root()).as_ref(),
        Ok(&chain)
    );
    let claims = chain.claims();
    assert_eq!(
        (&claims.tags, &claims.services),
        (&setup.terms.tags, &setup.terms.services)
    );
    assert_eq!(
        claims.roles,
        Roles {
            is_provisional: true,
            ..Roles::default()
        }
    );
    assert!(!chain.needs_ledger());
    let confirmed = setup
        .maker
        .extend(claims.clone(), chain.binding(), &setup.admin)
        .unwrap();
    assert!(!confirmed.claims().roles.is_provisional);
    assert!(
        confirmed.claims().precedence()
            < Claims {
                serial: 0,
                ..claims.clone()
            }
            .precedence()
    );
    assert!(chain.departure(&setup.joiner).unwrap().is_departure());
}

#[test]
fn a_place_outside_the_terms_is_rejected() {
    let changes: [fn(&mut Setup); 10] = [
        |it| it.terms.role = InviteRole::Admin,
        |it| it.terms.replaces = Some(NodeId([7; 32])),
        |it| it.terms.name = Some(name("printer")),
        |it| it.terms.ipv4 = Some(it.place.ipv4 + 1),
        |it| it.place.serial = (EXPIRES_S + 1) << SERIAL_BITS,
        |it| it.place.ipv4 = u32::from_be_bytes([10, 8, 0, 9]),
        |it| it.place.ipv4 = u32::from_be_bytes([10, 7, 0, 0]),
        |it| it.invite.secret = [8; 16].into(),
        |it| it.admin = it.joiner.clone(),
        |it| it.joiner = it.admin.clone(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut setup = setup();
        change(&mut setup);
        assert!(setup.chain().is_err(), "change {number}");
    }
}

#[test]
fn every_changed_byte_invalidates_a_provisional_chain() {
    let setup = setup();
    let bytes = setup.chain().unwrap().encode();
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(
            Chain::verify(&changed, &setup.invite.network).is_err(),
            "byte {at}"
        );
    }
}

#[test]
fn terms_without_an_epoch_need_the_ledger() {
    let mut setup = setup();
    assert!(!setup.chain().unwrap().needs_ledger());

    (setup.terms.epoch, setup.terms.commitment) = (None, None);
    let chain = setup.chain().unwrap();
    assert!(chain.claims().roles.needs_ledger);
    assert!(chain.needs_ledger());
    assert_eq!(chain.guarantor(), setup.maker.claims().node);
}

#[test]
fn a_lease_carries_the_proof_of_its_invite() {
    let setup = setup();
    let provisional = setup.chain().unwrap();
    let proof = provisional.invite_proof().unwrap();
    let claims = Claims {
        roles: Roles {
            is_ephemeral: true,
            needs_ledger: true,
            ..Roles::default()
        },
        invite: Some(Box::new(LeasedInvite {
            entry: EntryId([6; 32]),
            proof,
        })),
        ..provisional.claims().clone()
    };
    let lease = setup
        .maker
        .extend(claims.clone(), provisional.binding(), &setup.admin);

    let lease = Chain::verify(&lease.unwrap().encode(), &claims.network).unwrap();
    assert_eq!(*lease.claims(), claims);
    assert_eq!(lease.invite_proof(), Some(proof));
    assert!(lease.needs_ledger());
}
