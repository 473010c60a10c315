//! Reverse names: whole addresses or prefixes in reverse order (RFC 1035 section 3.5, RFC 3596
//! section 2.5).

use std::net::Ipv6Addr;

use ipnet::IpNet;

/// An address or prefix that was parsed from a reverse name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reverse {
    /// The bits that the name contains. The other bits of the address are zero.
    pub(super) prefix: IpNet,
    /// Whether there are further labels that are not part of an address.
    pub(super) has_more: bool,
}

impl Reverse {
    /// Parses a name in lower case. Returns `None` unless it ends in `in-addr.arpa` or `ip6.arpa`.
    pub(super) fn parse(labels: &[&str]) -> Option<Self> {
        match labels {
            [labels @ .., "in-addr", "arpa"] => Some(Self::parse_v4(labels)),
            [labels @ .., "ip6", "arpa"] => Some(Self::parse_v6(labels)),
            _ => None,
        }
    }

    fn parse_v4(labels: &[&str]) -> Self {
        let octet = |label: &&str| {
            label
                .parse::<u8>()
                .ok()
                .filter(|octet| octet.to_string() == **label)
        };
        let octets: Vec<u8> = labels.iter().rev().take(4).map_while(octet).collect();
        let mut whole = [0; 4];
        whole[..octets.len()].copy_from_slice(&octets);
        let bits = u8::try_from(octets.len() * 8).expect("at most four octets");
        Self {
            prefix: IpNet::new_assert(whole.into(), bits),
            has_more: labels.len() > octets.len(),
        }
    }

    fn parse_v6(labels: &[&str]) -> Self {
        let nibble = |label: &&str| match label.as_bytes() {
            [digit] => char::from(*digit).to_digit(16),
            _ => None,
        };
        let nibbles: Vec<u32> = labels.iter().rev().take(32).map_while(nibble).collect();
        let whole = nibbles.iter().enumerate();
        let whole = whole.fold(0, |whole, (at, nibble)| {
            whole | u128::from(*nibble) << (124 - at * 4)
        });
        let bits = u8::try_from(nibbles.len() * 4).expect("at most 32 nibbles");
        let prefix = IpNet::new_assert(Ipv6Addr::from_bits(whole).into(), bits);
        Self {
            prefix,
            has_more: labels.len() > nibbles.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reverse_names_spell_addresses_backwards() {
        let parse = |name: &str| Reverse::parse(&name.split('.').collect::<Vec<_>>());
        let exact = |prefix: &str| {
            Some(Reverse {
                prefix: prefix.parse().unwrap(),
                has_more: false,
            })
        };
        assert_eq!(parse("4.3.77.10.in-addr.arpa"), exact("10.77.3.4/32"));
        assert_eq!(parse("77.10.in-addr.arpa"), exact("10.77.0.0/16"));
        assert_eq!(parse("ip6.arpa"), exact("::/0"));
        let whole = format!("{}7.7.d.f.ip6.arpa", "1.".to_owned() + &"0.".repeat(27));
        assert_eq!(parse(&whole), exact("fd77::1/128"));
        for (odd, bits) in [
            ("256.10", 8),
            ("01.10", 8),
            ("+1.10", 8),
            ("x.4.3.2.1", 32),
            ("", 0),
        ] {
            let reverse = parse(&format!("{odd}.in-addr.arpa")).unwrap();
            assert_eq!(
                (reverse.prefix.prefix_len(), reverse.has_more),
                (bits, true),
                "{odd}"
            );
        }
        assert_eq!(parse("in-addr.example"), None);
    }
}
