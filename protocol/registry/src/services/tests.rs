use super::*;
use crate::Zone;
use crate::claim::OwnershipBasis;
use crate::guests::Guests;
use ed25519_dalek::SigningKey;
use std::sync::Arc;
use std::time::Duration;
use wire::record::{Lease, key_of_attestation, key_of_claim, key_of_service};
use wire::{NetworkId, NoisePublicKey, Roles};

/// Members, their records and their round trips.
struct Stage {
    members: BTreeMap<NodeId, Claims>,
    round_trips: BTreeMap<NodeId, Duration>,
    services: Services,
}

fn key(n: u8) -> SigningKey {
    SigningKey::from_bytes(&[n; 32])
}

fn node(n: u8) -> NodeId {
    NodeId(key(n).verifying_key().to_bytes())
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

impl Stage {
    /// Members 1 to 4, named `m1` to `m4`, which joined in this order. Member 1 is the local node.
    fn new() -> Self {
        let claims = |n: u8| Claims {
            network: NetworkId([7; 16]),
            node: node(n),
            noise_key: NoisePublicKey([n; 32]),
            name: name(&format!("m{n}")),
            ipv4: format!("10.7.0.{n}/24").parse().unwrap(),
            kept_ipv6: None,
            former_name: None,
            prefixes: vec![],
            tags: vec![],
            services: vec![],
            roles: Roles::default(),
            serial: n.into(),
            not_before_s: n.into(),
            expires_s: 1000,
            invite: None,
        };
        let members = (1..=4).map(|n| (node(n), claims(n))).collect();
        Self {
            members,
            round_trips: BTreeMap::new(),
            services: Services::default(),
        }
    }

    fn say(&mut self, n: u8, content: &Content) -> bool {
        let lease = Lease {
            sequence: 1,
            not_before_s: 1,
            ttl_s: 60,
            labels: BTreeMap::new(),
        };
        let record = content.sign_lease(lease, &key(n)).unwrap();
        self.services.handle_record(&record, content)
    }

    fn claim(&mut self, n: u8, sharing: Sharing) -> bool {
        self.say(
            n,
            &Content::Claim {
                node: node(n),
                name: name("web"),
                sharing,
            },
        )
    }

    /// Admin `n` attests the claim of `of`.
    fn attest(&mut self, n: u8, of: u8) -> bool {
        let content = Content::Attestation {
            by: node(n),
            node: node(of),
            name: name("web"),
        };
        let lease = Lease {
            sequence: 1,
            not_before_s: 1,
            ttl_s: 0,
            labels: BTreeMap::new(),
        };
        let record = content.sign_lease(lease, &key(n)).unwrap();
        self.services.handle_record(&record, &content)
    }

    fn basis(&mut self) -> Option<OwnershipBasis> {
        self.zone()
            .services
            .get(&name("web"))
            .map(|service| service.basis)
    }

    fn make_admin(&mut self, n: u8) {
        self.members.get_mut(&node(n)).unwrap().roles.admin = true;
    }

    fn offer(&mut self, n: u8, version: Option<&str>, is_healthy: bool) -> bool {
        let version = version.map(|version| version.parse().unwrap());
        let node = node(n);
        let protocol = Protocol::Tcp;
        self.say(
            n,
            &Content::Service {
                node,
                name: name("web"),
                version,
                protocol,
                port: 80,
                is_healthy,
            },
        )
    }

    fn is_at(&mut self, n: u8, ms: u64) {
        self.round_trips.insert(node(n), Duration::from_millis(ms));
    }

    fn zone(&mut self) -> Zone {
        self.zone_with(&MemberNames::new(self.members.values()))
    }

    fn zone_with(&mut self, names: &MemberNames) -> Zone {
        let network = name("home");
        let round_trips = &self.round_trips;
        let guests = Guests::default();
        let around = ZoneInputs {
            network: &network,
            own: node(1),
            names,
            credentials: &|node| self.members.get(node),
            guests: &guests,
            round_trips,
        };
        self.services.zone(around)
    }

    /// The owner of `web` and its publishers, in order.
    fn web(&mut self) -> Option<(u8, Vec<u8>)> {
        let zone = self.zone();
        let number = |of: NodeId| (1..=4).find(|n| node(*n) == of).unwrap();
        let service = zone.services.get(&name("web"))?;
        Some((
            number(service.owner),
            service.instances.iter().map(|i| number(i.node)).collect(),
        ))
    }
}

#[test]
fn the_owner_of_a_name_decides_which_instances_count() {
    let mut stage = Stage::new();
    (2..=4).for_each(|n| assert!(stage.offer(n, None, true)));
    assert_eq!(stage.services.len(), 3);
    assert_eq!(stage.web(), None, "an unclaimed name must not resolve");
    assert!(stage.claim(3, Sharing::Owner));
    assert!(!stage.claim(3, Sharing::Owner), "a renewal changes nothing");
    assert_eq!(stage.web(), Some((3, vec![3])));
    assert!(stage.claim(3, Sharing::Nodes(vec![node(4)])));
    assert_eq!(stage.web().map(|(_, all)| all.len()), Some(2));
    assert!(stage.claim(2, Sharing::Owner));
    assert_eq!(
        stage.web(),
        Some((2, vec![2])),
        "the older member must own the name"
    );
    if let Some(claims) = stage.members.get_mut(&node(4)) {
        claims.services = vec![name("web")];
    }
    assert_eq!(
        stage.web().map(|(owner, all)| (owner, all.len())),
        Some((2, 2)),
        "a delegated node must be allowed to publish"
    );
    assert!(stage.claim(4, Sharing::Owner));
    assert_eq!(
        stage.web(),
        Some((4, vec![4])),
        "a delegated claim must win the name"
    );
    stage.members.remove(&node(4));
    assert_eq!(
        stage.web(),
        Some((2, vec![2])),
        "a delegated claim must lapse with the membership"
    );
    assert!(
        stage
            .services
            .handle_end(&key_of_claim(node(2), &name("web")))
    );
    assert!(
        !stage
            .services
            .handle_end(&key_of_claim(node(2), &name("web")))
    );
    assert_eq!(stage.web().map(|(owner, _)| owner), Some(3));
    stage.services.forget_owner(node(3));
    stage.services.forget_owner(node(4));
    assert_eq!(stage.web(), None);
    stage.services.forget_owner(node(2));
    assert!(stage.services.is_empty());
}

#[test]
fn an_attested_name_is_not_taken_over_by_an_older_member() {
    let mut stage = Stage::new();
    stage.make_admin(4);
    stage.claim(3, Sharing::Owner);
    assert_eq!(stage.basis(), Some(OwnershipBasis::Claimed));
    assert!(
        stage.attest(4, 3) && !stage.attest(4, 3),
        "a repeated attestation must change nothing"
    );
    stage.claim(1, Sharing::Owner);
    assert_eq!(
        (stage.web().map(|(owner, _)| owner), stage.basis()),
        (Some(3), Some(OwnershipBasis::Attested))
    );
    assert!(
        stage.attest(2, 1),
        "a non-admin's attestation must be stored"
    );
    assert_eq!(
        stage.web().map(|(owner, _)| owner),
        Some(3),
        "a non-admin's attestation must have no effect"
    );
    stage.make_admin(2);
    assert_eq!(
        stage.web().map(|(owner, _)| owner),
        Some(1),
        "the older admin's attestation must win"
    );
    assert!(
        stage
            .services
            .handle_end(&key_of_attestation(node(2), &name("web")))
    );
    assert_eq!(stage.web().map(|(owner, _)| owner), Some(3));
    assert!(
        stage
            .services
            .handle_end(&key_of_claim(node(3), &name("web")))
    );
    assert_eq!(
        (stage.web().map(|(owner, _)| owner), stage.basis()),
        (Some(1), Some(OwnershipBasis::Claimed)),
        "the name must no longer be attested"
    );
    stage.claim(3, Sharing::Owner);
    stage.services.forget_owner(node(4));
    assert_eq!(
        stage.web().map(|(owner, _)| owner),
        Some(1),
        "the records of a former member must have no effect"
    );
}

#[test]
fn a_node_name_takes_precedence_over_a_service_name() {
    let mut stage = Stage::new();
    stage.claim(2, Sharing::Owner);
    stage.offer(2, None, true);
    assert!(stage.web().is_some());
    let mut twin = stage.members[&node(4)].clone();
    (twin.name, twin.serial) = (name("web"), 9);
    stage.members.insert(node(4), twin);
    assert_eq!(stage.web(), None);
    assert_eq!(stage.zone().nodes[&name("web")].node, node(4));
    let mut twin = stage.members[&node(3)].clone();
    (twin.name, twin.serial) = (name("web"), 5);
    stage.members.insert(node(3), twin);
    assert_eq!(
        stage.zone().nodes[&name("web")].node,
        node(3),
        "the node with the lower serial must get the name"
    );
    assert_eq!(stage.zone().addresses.len(), 8);
}

#[test]
fn zones_share_the_names_of_the_members() {
    let mut stage = Stage::new();
    let names = MemberNames::new(stage.members.values());
    let before = stage.zone_with(&names);
    stage.claim(2, Sharing::Members);
    assert!(stage.offer(2, None, true));

    let after = stage.zone_with(&names);
    assert_ne!(before.services, after.services);
    assert!(Arc::ptr_eq(&before.nodes, &after.nodes));
    assert!(Arc::ptr_eq(&before.addresses, &after.addresses));
}

#[test]
fn the_instance_in_use_comes_first_then_the_nearest_healthy_one() {
    let mut stage = Stage::new();
    stage.claim(2, Sharing::Members);
    (2..=4).for_each(|n| assert!(stage.offer(n, None, true)));
    stage.is_at(4, 10);
    assert_eq!(
        stage.web().unwrap().1[0],
        4,
        "an instance with a known round trip must come first"
    );
    stage.is_at(3, 5);
    stage.is_at(2, 20);
    assert_eq!(
        stage.web().unwrap().1,
        [4, 3, 2],
        "the instance in use must stay first, and the others follow by distance"
    );
    assert!(stage.offer(4, None, false));
    assert_eq!(stage.web().unwrap().1, [3, 2, 4]);
    assert!(stage.offer(4, None, true));
    assert_eq!(
        stage.web().unwrap().1,
        [3, 4, 2],
        "a recovered instance must not displace the one in use"
    );
    assert!(stage.offer(1, None, true));
    assert_eq!(stage.web().unwrap().1, [3, 1, 4, 2]);
    assert!(
        stage
            .services
            .handle_end(&key_of_service(node(3), &name("web"), None))
    );
    assert_eq!(
        stage.web().unwrap().1,
        [1, 4, 2],
        "the local instance must come first"
    );
    stage.round_trips.clear();
    assert_eq!(stage.web().unwrap().1[0], 1);
}

#[test]
fn each_version_has_its_own_instance_in_use() {
    let mut stage = Stage::new();
    stage.claim(2, Sharing::Members);
    for (n, ms) in [(2, 5), (3, 10), (4, 20)] {
        stage.is_at(n, ms);
        stage.offer(n, Some("1"), true);
    }
    stage.offer(4, Some("2"), true);
    assert_eq!(stage.web().unwrap().1, [2, 4, 3, 4]);
    stage.is_at(4, 1);
    let zone = stage.zone();
    let of = |version: &str| {
        let instances = &zone.services[&name("web")].instances;
        instances
            .iter()
            .find(|i| i.version.as_ref().map(Version::as_str) == Some(version))
            .unwrap()
            .node
    };
    assert_eq!((of("1"), of("2")), (node(2), node(4)));
}
