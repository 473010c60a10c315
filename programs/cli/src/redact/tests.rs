//! Tests that secrets are masked in every encoding, and that the data that a report needs is kept.

use data_encoding::{BASE32_NOPAD, BASE64, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};
use sample::sample;
use wire::SplitMix64;

use super::*;

fn bytes<const N: usize>(numbers: &mut SplitMix64) -> [u8; N] {
    std::array::from_fn(|_| numbers.draw().to_le_bytes()[0])
}

fn redactor() -> Redactor {
    let mesh = ["10.77.0.0/16", "fd12:3456:789a::/48"].map(|prefix| prefix.parse().unwrap());
    Redactor::new(["Annas-PC", "q"].map(str::to_owned), mesh)
}

/// Contexts in which a value may occur; `@` marks its place.
const AROUND: [&str; 10] = [
    "@",
    "from @ to b",
    r#"{"remote":"@","rtt_ms":0.8}"#,
    r#""log":"a\n@\tb""#,
    "peer=@, next",
    "via <@>.",
    "(@)",
    "2026-11-29T07:00:00+0000 hopmesh::daemon: it is @; look",
    "host:@",
    "'@'\\",
];

#[test]
fn secrets_are_always_masked() {
    let mut numbers = SplitMix64::new(1);
    for _ in sample(0..500) {
        let key: [u8; 32] = bytes(&mut numbers);
        let half: [u8; 16] = bytes(&mut numbers);
        let mut spelt = vec![format!(
            "hopmesh1{}",
            BASE32_NOPAD
                .encode(&bytes::<120>(&mut numbers))
                .to_lowercase()
        )];
        for bytes in [key.as_slice(), &half] {
            spelt.extend([HEXLOWER.encode(bytes), HEXUPPER.encode(bytes)]);
            spelt.extend([BASE64.encode(bytes), BASE64URL_NOPAD.encode(bytes)]);
            spelt.extend([
                BASE32_NOPAD.encode(bytes),
                BASE32_NOPAD.encode(bytes).to_lowercase(),
            ]);
        }
        for secret in &spelt {
            for around in AROUND {
                let masked = redactor().mask(&around.replace('@', secret));
                // Neither half of the secret may survive.
                for part in [&secret[..secret.len() / 2], &secret[secret.len() / 2..]] {
                    let part = part.trim_end_matches('=');
                    assert!(!masked.contains(part), "{secret} in {around}: {masked}");
                }
            }
        }
    }
}

#[test]
fn public_addresses_are_masked_and_private_ones_are_not() {
    let mut numbers = SplitMix64::new(2);
    let redactor = redactor();
    for _ in sample(0..500) {
        let v4 = Ipv4Addr::from([
            203,
            bytes::<1>(&mut numbers)[0],
            bytes::<1>(&mut numbers)[0],
            77,
        ]);
        let mut octets: [u8; 16] = bytes(&mut numbers);
        octets[..4].copy_from_slice(&[0x20, 0x01, 0x0d, 0xb8]);
        // A run of zeros, which the short form abbreviates.
        octets[6..10].fill(0);
        let v6 = Ipv6Addr::from(octets);
        let groups = v6.segments();
        let long = groups.map(|group| format!("{group:04x}")).join(":");
        let spelt = [
            (v4.to_string(), "public-v4-1"),
            (
                v4.octets().map(|octet| format!("{octet:03}")).join("."),
                "public-v4-1",
            ),
            (v4.to_ipv6_mapped().to_string(), "public-v4-1"),
            (
                format!(
                    "::ffff:{:x}:{:x}",
                    u16::from_be_bytes([203, v4.octets()[1]]),
                    u16::from_be_bytes([v4.octets()[2], 77])
                ),
                "public-v4-1",
            ),
            (v6.to_string(), "public-v6-1"),
            (v6.to_string().to_uppercase(), "public-v6-1"),
            (
                groups.map(|group| format!("{group:x}")).join(":"),
                "public-v6-1",
            ),
            (long, "public-v6-1"),
        ];
        for (address, mask) in &spelt {
            let is_v6 = address.contains(':');
            let mut ways = vec![
                address.clone(),
                format!("{address}/64"),
                format!("{address}%eth0"),
            ];
            ways.push(if is_v6 {
                format!("[{address}]:41820")
            } else {
                format!("{address}:41820")
            });
            for way in &ways {
                for around in AROUND {
                    let masked = redactor.mask(&around.replace('@', way));
                    let expected = around.replace('@', &way.replace(address, mask));
                    assert_eq!(masked, expected, "{way} in {around}");
                }
            }
        }
    }
    let stays = "10.77.3.4 fd12:3456:789a::1 192.168.1.5:41820 127.0.0.53 ::1 [fe80::1%eth0]:5 \
        100.64.0.9 0.0.0.0:41820 255.255.255.0 224.0.0.1";
    assert_eq!(redactor.mask(stays), stays);
}

#[test]
fn all_spellings_of_a_value_get_the_same_mask() {
    let text =
        "203.0.113.5:1 ::ffff:203.0.113.5 198.51.100.1 [2001:db8::1]:5 2001:DB8:0::1 203.0.113.5";
    assert_eq!(
        redactor().mask(text),
        "public-v4-1:1 public-v4-1 public-v4-2 [public-v6-1]:5 public-v6-1 public-v4-1"
    );
    let text = "52:54:00:AB:cd:ef 52-54-00-ab-cd-ef fe80::5054:ff:feab:cdef 52:54:00:ab:cd:ee";
    assert_eq!(redactor().mask(text), "mac-1 mac-1 local-v6-1 mac-2");
    let text = "seed.example.org:1 SEED.example.ORG www.example.org notexample.org 192.0.2.7";
    assert_eq!(
        redactor().mask(text),
        "host-1:1 host-1 host-2 host-3 public-v4-1"
    );
}

#[test]
fn host_names_are_masked_in_every_context() {
    let places = [
        "/etc/letsencrypt/live/@/fullchain.pem",
        "/etc/ssl/@.pem",
        "https://@/path",
        "*.@",
    ];
    for name in [
        "smith-family.example",
        "WWW.Smith.CO.UK",
        "_sip._tcp.smith.rs",
        "163.com",
        "müller.example",
        "xn--mller-kva.xn--p1ai",
        "printer.lan2",
        "annas-pc",
    ] {
        for around in AROUND.iter().chain(&places) {
            let masked = redactor().mask(&around.replace('@', name));
            let mut labels = name.split(['.', '-']).filter(|label| label.len() > 2);
            assert!(!labels.any(|it| masked.contains(it)), "{masked}");
        }
    }

    let text = "seeds = ['vault:41820'] url = 'wss://gate'; vault and gate are unreachable";
    assert_eq!(
        redactor().mask(text),
        "seeds = ['host-1:41820'] url = 'wss://host-2'; host-1 and host-2 are unreachable"
    );
}

#[test]
fn other_text_is_not_redacted() {
    for text in [
        "hopmesh::daemon::driver: the daemon is up",
        "/usr/lib/systemd/system/hopmesh@.service and /var/lib/hopmesh/home/identity.state",
        "CAP_NET_ADMIN CAP_NET_BIND_SERVICE 6.12.48+deb13-cloud-amd64",
        "2026-11-29T07:20:12.123456Z uptime 7500 s, 12.4 ms, version 0.1.0",
        "names are resolved by systemd-resolved, ünï 東京",
        "set dht.enabled in /etc/hopmesh/home.toml, and net.ipv4.conf.all.rp_filter in sysctl.d",
        "panicked at overlay/src/node.rs:12:5 on 6.8.5-301.fc40.x86_64, e.g. eth0.100",
        "",
    ] {
        assert_eq!(redactor().mask(text), text);
    }
}
