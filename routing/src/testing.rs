//! Reproducible random prefixes for tests.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use wire::SplitMix64;

/// A prefix with host bits set. Few distinct values exist, so prefixes often nest and repeat.
pub(crate) fn random_prefix(random: &mut SplitMix64) -> IpNet {
    let bits = [0, 1, 2, 255][random.below(4)];
    let more = random.below(4) as u32;
    if random.below(2) == 0 {
        let length = [0, 8, 15, 16, 24, 31, 32][random.below(7)];
        Ipv4Net::new((10 << 24 | bits << 16 | more).into(), length)
            .unwrap()
            .into()
    } else {
        let length = [0, 16, 47, 48, 64, 127, 128][random.below(7)];
        let address = 0xfd << 120 | u128::from(bits) << 80 | u128::from(more);
        Ipv6Net::new(address.into(), length).unwrap().into()
    }
}
