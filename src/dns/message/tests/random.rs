//! Random bytes, and queries with random damage. The seed is fixed, so a failure is reproducible.

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use wire::SplitMix64;

use super::respond;
use super::{authority, question};
use crate::dns::message::Transport;

/// Number of messages.
const ROUNDS: u32 = 100_000;

fn damage(random: &mut SplitMix64, bytes: &mut Vec<u8>) {
    for _ in 0..=random.below(4) {
        let at = random.below(bytes.len().max(1));
        let byte = u8::try_from(random.below(256)).unwrap();
        match random.below(4) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at.min(bytes.len()), byte),
            _ if bytes.is_empty() => {}
            2 => bytes[at] = byte,
            _ => bytes[at] ^= 1 << random.below(8),
        }
    }
}

#[test]
fn random_bytes_get_a_valid_answer_or_none() {
    let authority = authority();
    let mut random = SplitMix64::new(0x5eed);
    let names = [
        "laptop",
        "web",
        "_http._tcp",
        "wordy",
        "v1-4.web",
        "_services._dns-sd._udp",
    ];
    let kinds = [
        RecordType::A,
        RecordType::SRV,
        RecordType::PTR,
        RecordType::TXT,
        RecordType::ANY,
        RecordType::SOA,
    ];
    let mut answers = Vec::new();
    let mut accepted = 0;
    let mut refused = 0;
    for round in 0..ROUNDS {
        let name = format!("{}.home.internal", names[random.below(names.len())]);
        let payload_max = [None, Some(600), Some(4096)][random.below(3)];
        let mut bytes = question(&name, kinds[random.below(kinds.len())], payload_max)
            .to_vec()
            .unwrap();
        damage(&mut random, &mut bytes);
        for (transport, limit) in [(Transport::Udp, 1232), (Transport::Tcp, 65_535)] {
            let Some(outcome) = respond(&bytes, transport, &authority, &mut answers) else {
                continue;
            };
            assert!(answers.len() <= limit, "round {round}: {bytes:?}");
            assert_eq!(answers[..2], bytes[..2], "round {round}: {bytes:?}");
            let message = Message::from_vec(&answers)
                .unwrap_or_else(|error| panic!("round {round}: {error}: {bytes:?}"));
            if outcome.code == ResponseCode::NoError {
                accepted += 1;
                let asked = message.queries[0].name.to_lowercase().to_ascii();
                assert!(asked.ends_with("home.internal."), "round {round}: {asked}");
            } else {
                refused += 1;
                assert!(message.answers.is_empty(), "round {round}: {bytes:?}");
            }
        }
    }
    // Both outcomes occur.
    assert!(
        accepted > ROUNDS / 20 && refused > ROUNDS / 20,
        "{accepted} {refused}"
    );
}
