//! Routes: subnets that a node advertises as a router.
//!
//! An advertised route has no effect until an admin approves the prefix for the
//! node. A default route advertises an exit node. It needs no approval, because it only
//! applies to members that choose this exit.

use super::RecordError;
use crate::address::{parse_prefix, prefix_bytes};
use crate::credential::is_routable;
use ipnet::IpNet;
use minicbor::decode::{self, Decoder};
use minicbor::encode::{self, Encoder, Write};
use minicbor::{Decode, Encode};

/// Maximum number of subnets of one router: an office with many VLANs. So many of IPv4 fit into one
/// record, even if all are translated.
pub const SUBNETS_MAX: usize = 64;
/// Maximum number of routes that a node advertises: its subnets, and the two default routes of an
/// exit.
pub const ROUTE_OFFERS_MAX: usize = SUBNETS_MAX + 2;
/// The bytes that a record has for subnets. One of IPv6 needs 21, or 38 if it is translated.
const SUBNET_BYTES_MAX: usize = 960;

/// A subnet that a node routes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct AdvertisedRoute {
    /// The prefix that other members use.
    #[cbor(n(0), encode_with = "encode_prefix", decode_with = "decode_prefix")]
    pub prefix: IpNet,
    /// The subnet's real prefix if it differs from `prefix`. Both have the same length, and
    /// addresses are translated one to one.
    #[cbor(n(1), encode_with = "encode_optional", decode_with = "decode_optional")]
    pub behind: Option<IpNet>,
    /// Whether the router replaces the source addresses of members with its own. The subnet then
    /// needs no return route.
    #[n(2)]
    pub is_masqueraded: bool,
}

impl AdvertisedRoute {
    /// Advertises an exit for one address family: `0.0.0.0/0` or `::/0`.
    #[must_use]
    pub fn exit(default: IpNet) -> Self {
        assert_eq!(default.prefix_len(), 0);
        Self {
            prefix: default,
            behind: None,
            is_masqueraded: true,
        }
    }

    /// Whether one node can advertise all of these routes.
    #[must_use]
    pub fn all_fit(routes: &[Self]) -> bool {
        let subnets = Vec::from_iter(routes.iter().filter(|route| !route.is_exit()));
        subnets.len() <= SUBNETS_MAX && crate::cbor::encode(&subnets).len() <= SUBNET_BYTES_MAX
    }

    /// Whether this route advertises an exit.
    #[must_use]
    pub fn is_exit(&self) -> bool {
        self.prefix.prefix_len() == 0
    }

    /// The subnet's real prefix.
    #[must_use]
    pub fn subnet(&self) -> IpNet {
        self.behind.unwrap_or(self.prefix)
    }

    /// Whether this route is valid.
    ///
    /// A default route must be as [`AdvertisedRoute::exit`] creates it. All other prefixes must be
    /// [routable](is_routable). If the prefix is translated, both prefixes must be of the same
    /// family and length, and different.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        if self.is_exit() {
            return self.prefix.addr().is_unspecified()
                && self.behind.is_none()
                && self.is_masqueraded;
        }
        let is_alike = |behind: &IpNet| {
            behind.addr().is_ipv4() == self.prefix.addr().is_ipv4()
                && behind.prefix_len() == self.prefix.prefix_len()
                && *behind != self.prefix
                && is_routable(behind)
        };
        is_routable(&self.prefix) && self.behind.as_ref().is_none_or(is_alike)
    }
}

/// A router's statement that it cannot forward packets for one of its advertised routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct ForwardingFault {
    /// The [`AdvertisedRoute::prefix`].
    #[cbor(n(0), encode_with = "encode_prefix", decode_with = "decode_prefix")]
    pub prefix: IpNet,
    #[n(1)]
    pub cause: FaultCause,
}

/// Why a router cannot forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum FaultCause {
    /// Its system has refused to enable forwarding, or the rules for it.
    #[n(0)]
    Refused,
    /// Its firewall drops forwarded packets.
    #[n(1)]
    Firewall,
    /// It has no route to the prefix.
    #[n(2)]
    NoRoute,
}

/// The payload of a route record.
#[derive(Encode, Decode)]
pub(super) struct RoutesPayload {
    #[n(0)]
    pub(super) offers: Vec<AdvertisedRoute>,
}

impl RoutesPayload {
    /// Checks the routes: ascending prefixes without duplicates, at most [`ROUTE_OFFERS_MAX`], all
    /// valid.
    pub(super) fn offers(self) -> Result<Vec<AdvertisedRoute>, RecordError> {
        let is_ascending = self
            .offers
            .is_sorted_by(|one, next| one.prefix < next.prefix);
        let is_good = self.offers.len() <= ROUTE_OFFERS_MAX && is_ascending;
        let is_good = is_good && self.offers.iter().all(AdvertisedRoute::is_valid);
        is_good.then_some(self.offers).ok_or(RecordError::Malformed)
    }
}

type Encoded<W> = Result<(), encode::Error<<W as Write>::Error>>;

fn encode_prefix<C, W: Write>(prefix: &IpNet, e: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
    e.bytes(&prefix_bytes(prefix))?.ok()
}

fn decode_prefix<C>(d: &mut Decoder<'_>, _: &mut C) -> Result<IpNet, decode::Error> {
    parse_prefix(d.bytes()?).ok_or_else(|| decode::Error::message("no prefix"))
}

fn encode_optional<C, W: Write>(
    prefix: &Option<IpNet>,
    e: &mut Encoder<W>,
    context: &mut C,
) -> Encoded<W> {
    match prefix {
        Some(prefix) => encode_prefix(prefix, e, context),
        None => e.null()?.ok(),
    }
}

fn decode_optional<C>(
    d: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Option<IpNet>, decode::Error> {
    if d.datatype()? == minicbor::data::Type::Null {
        return d.null().map(|()| None);
    }
    decode_prefix(d, context).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cbor;

    fn offer(prefix: &str, behind: Option<&str>) -> AdvertisedRoute {
        let parse = |text: &str| text.parse().unwrap();
        AdvertisedRoute {
            prefix: parse(prefix),
            behind: behind.map(parse),
            is_masqueraded: true,
        }
    }

    fn validated(offers: Vec<AdvertisedRoute>) -> Result<usize, RecordError> {
        let bytes = cbor::encode(&RoutesPayload { offers });
        cbor::decode::<RoutesPayload>(&bytes)?
            .offers()
            .map(|offers| offers.len())
    }

    #[test]
    fn advertised_routes_round_trip_and_must_be_routable() {
        let good = vec![
            offer("10.50.1.0/24", Some("192.168.1.0/24")),
            offer("192.168.9.0/24", None),
            offer("fd00:1::/64", Some("fd00:2::/64")),
        ];
        let bytes = cbor::encode(&RoutesPayload {
            offers: good.clone(),
        });
        assert_eq!(
            cbor::decode::<RoutesPayload>(&bytes).unwrap().offers(),
            Ok(good.clone())
        );
        assert_eq!(good[0].subnet(), "192.168.1.0/24".parse().unwrap());
        let translated = AdvertisedRoute {
            behind: Some("10.0.0.0/8".parse().unwrap()),
            ..offer("0.0.0.0/0", None)
        };
        for bad in [
            translated,
            AdvertisedRoute {
                is_masqueraded: false,
                ..offer("::/0", None)
            },
            offer("0.0.0.0/1", None),
            offer("224.0.0.0/8", None),
            offer("10.50.1.0/24", Some("192.168.0.0/16")),
            offer("10.50.1.0/24", Some("10.50.1.0/24")),
            offer("fd00::/64", Some("10.0.0.0/8")),
            offer("10.50.1.0/24", Some("0.0.0.0/24")),
        ] {
            assert!(!bad.is_valid(), "{bad:?}");
            assert_eq!(validated(vec![bad]), Err(RecordError::Malformed), "{bad:?}");
        }
    }

    #[test]
    fn an_exit_advertises_default_routes() {
        let exit =
            ["0.0.0.0/0", "::/0"].map(|default| AdvertisedRoute::exit(default.parse().unwrap()));
        assert!(exit.iter().all(|offer| offer.is_exit() && offer.is_valid()));
        let offers = vec![exit[0], offer("192.168.9.0/24", None), exit[1]];
        assert_eq!(validated(offers), Ok(3));
        assert!(!offer("192.168.9.0/24", None).is_exit());
    }

    #[test]
    fn the_most_routes_that_a_node_may_advertise_fit_into_a_record() {
        let key = ed25519_dalek::SigningKey::from_bytes(&[1; 32]);
        let node = crate::NodeId(key.verifying_key().to_bytes());
        let forms = [
            ("10.N.0.0/16", Some("11.N.0.0/16"), SUBNETS_MAX),
            ("fd00:N::/64", None, 45),
            ("fd00:N::/64", Some("fd01:N::/64"), 25),
        ];
        for (prefix, behind, count) in forms {
            let subnet = |n: usize| {
                let numbered = |text: &str| text.replace('N', &n.to_string());
                offer(&numbered(prefix), behind.map(numbered).as_deref())
            };
            let mut offers = Vec::from_iter((0..=count).map(subnet));
            assert!(!AdvertisedRoute::all_fit(&offers), "{prefix}");

            offers.pop();
            offers.extend(["0.0.0.0/0", "::/0"].map(|it| offer(it, None)));
            offers.sort();
            assert!(AdvertisedRoute::all_fit(&offers), "{prefix}");
            let content = crate::record::Content::Routes { node, offers };
            assert!(
                content.sign(u64::MAX, u64::MAX, &key, None).is_ok(),
                "{prefix}"
            );
        }
    }

    #[test]
    fn advertised_routes_must_be_unique_sorted_and_bounded() {
        let low = offer("10.1.0.0/16", None);
        let high = offer("10.2.0.0/16", None);
        assert_eq!(validated(vec![low, high]), Ok(2));
        assert_eq!(validated(vec![high, low]), Err(RecordError::Malformed));
        assert_eq!(validated(vec![low, low]), Err(RecordError::Malformed));
        let many = (0..=ROUTE_OFFERS_MAX).map(|n| offer(&format!("10.{n}.0.0/16"), None));
        assert_eq!(
            validated(many.clone().skip(1).collect()),
            Ok(ROUTE_OFFERS_MAX)
        );
        assert_eq!(validated(many.collect()), Err(RecordError::Malformed));
    }
}
