//! Counts the instructions of the fast path with valgrind's callgrind. The count does not depend on
//! the machine's load, so it shows regressions of a few per cent that a clock would miss.
//!
//! `cargo bench -p hopmesh-node --bench instructions` compares the counts with
//! `instructions.txt`, and fails if one is more than [`TOLERANCE_PERCENT`] higher. With
//! `-- --write`, it updates that file. The counts are valid for one compiler and one version of
//! each dependency, which the repository pins. For each line, this program runs itself twice, with
//! few packets and with more; the difference is the cost of the packets alone.

#![expect(
    clippy::disallowed_methods,
    reason = "this program runs others, and keeps a file"
)]

#[expect(dead_code, reason = "the other benchmarks use the rest")]
mod pair;

use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use fastpath::{Coalescer, Inbound, Joins, Outbound, SegmentBatches, inbound, outbound};
use node::Port;
use pair::{Pair, SEGMENTS, remote};
use wire::handshake::Suite;
use wire::offload::Offload;

/// Permitted increase of a count: changes elsewhere in the code can affect inlining.
const TOLERANCE_PERCENT: u64 = 3;
/// Number of rounds in the short run. The long run has [`LONGER`] times as many.
const ROUNDS: u64 = 100;
/// See [`ROUNDS`].
const LONGER: u64 = 3;

/// A name, the number of packets in a round, and a function that runs a number of rounds.
type Case = (&'static str, u64, fn(u64));

const CASES: [Case; 15] = [
    ("encrypt 64 bytes", 1, |rounds| seal(64, None, rounds)),
    ("encrypt 1420 bytes", 1, |rounds| seal(1420, None, rounds)),
    (
        "segment, encrypt a superpacket, per packet",
        SEGMENTS as u64,
        superpacket,
    ),
    ("decrypt 64 bytes", 1, |rounds| open(64, None, rounds)),
    ("decrypt 1420 bytes", 1, |rounds| open(1420, None, rounds)),
    ("coalesce a superpacket, per packet", SEGMENTS as u64, merge),
    ("reject a datagram from an unknown sender", 1, refuse),
    ("encrypt 64 bytes, 1 rule", 1, |rounds| {
        seal(64, Some(1), rounds)
    }),
    ("encrypt 64 bytes, 100 rules", 1, |rounds| {
        seal(64, Some(100), rounds)
    }),
    ("encrypt 64 bytes, 1000 rules", 1, |rounds| {
        seal(64, Some(1000), rounds)
    }),
    ("decrypt 64 bytes, 1 rule", 1, |rounds| {
        open(64, Some(1), rounds)
    }),
    ("decrypt 64 bytes, 100 rules", 1, |rounds| {
        open(64, Some(100), rounds)
    }),
    ("decrypt 64 bytes, 1000 rules", 1, |rounds| {
        open(64, Some(1000), rounds)
    }),
    ("decrypt 64 bytes, new flow, 1 rule", 1, |rounds| {
        open_flows(1, rounds)
    }),
    ("decrypt 64 bytes, new flow, 1000 rules", 1, |rounds| {
        open_flows(1000, rounds)
    }),
];

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, case, rounds] = &args[..]
        && flag == "--run"
    {
        let (_, _, run) = CASES[case.parse::<usize>().expect("the case must exist")];
        run(rounds.parse().expect("the value must be a number"));
        return ExitCode::SUCCESS;
    }
    if Command::new("valgrind").arg("--version").output().is_err() {
        println!("instructions: install valgrind to count them");
        return ExitCode::SUCCESS;
    }
    let counted: Vec<u64> = (0..CASES.len()).map(count).collect();
    if args.iter().any(|arg| arg == "--write") {
        std::fs::write(file(), text(&counted)).expect("the file must be writable");
    }
    report(&counted)
}

/// Instructions per packet.
fn count(case: usize) -> u64 {
    let [few, many] = [ROUNDS, ROUNDS * LONGER].map(|rounds| instructions(case, rounds));
    (many - few) / (ROUNDS * (LONGER - 1)) / CASES[case].1
}

/// Instructions of a whole run.
fn instructions(case: usize, rounds: u64) -> u64 {
    let program = std::env::current_exe().expect("the path of this program must be known");
    let mut valgrind = Command::new("valgrind");
    valgrind
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program);
    let output = valgrind
        .args(["--run", &case.to_string(), &rounds.to_string()])
        .output()
        .expect("valgrind must be installed");
    let report = String::from_utf8_lossy(&output.stderr);
    let collected = report
        .lines()
        .find_map(|line| line.split_once("Collected :")?.1.trim().parse().ok());
    collected.unwrap_or_else(|| {
        panic!("the output of callgrind contains no instruction count:\n{report}")
    })
}

fn file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/instructions.txt")
}

/// The contents of the file: one line for each case, with its count and its name.
fn text(counted: &[u64]) -> String {
    CASES
        .iter()
        .zip(counted)
        .map(|((what, ..), count)| format!("{count:>6}  {what}\n"))
        .collect()
}

/// Prints all counts next to those in the file.
fn report(counted: &[u64]) -> ExitCode {
    let known = std::fs::read_to_string(file()).unwrap_or_default();
    let known_of = |what: &str| {
        let line = known
            .lines()
            .find(|line| line.ends_with(&format!("  {what}")))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    println!(
        "{:<44} {:>12} {:>8}",
        "instructions per packet", "counted", "expected"
    );
    let mut verdict = ExitCode::SUCCESS;
    for ((what, ..), counted) in CASES.iter().zip(counted) {
        let known = known_of(what).unwrap_or(0);
        let has_regressed = *counted * 100 > known * (100 + TOLERANCE_PERCENT);
        println!(
            "{what:<44} {counted:>12} {known:>8}{}",
            if has_regressed { "  too many" } else { "" }
        );
        if has_regressed {
            verdict = ExitCode::FAILURE;
        }
    }
    verdict
}

/// Two nodes, optionally with an access policy. All rules concern both nodes, and only the last
/// allows the packets.
fn pair_with(rules: Option<u16>) -> Pair {
    let mut pair = Pair::connected(Suite::Aes256Gcm);
    let Some(rules) = rules else { return pair };
    let all = (1..rules)
        .map(|port| format!("tcp/{port}"))
        .chain(["udp".to_owned()]);
    let rules: String = all
        .map(|ports| format!("[[allow]]\nfrom = 'node:a'\nto = 'node:b {ports}'\n"))
        .collect();
    let files = [(
        policy::files::RULES.to_owned(),
        format!("default = 'deny'\n{rules}"),
    )]
    .into();
    pair.nodes[0]
        .access_mut()
        .set_policy(&files, vec![], pair.now)
        .expect("the founder is an admin");
    pair.connect();
    assert!(!pair.nodes[1].access().policy().document.allows_all());
    pair
}

fn seal(length: usize, rules: Option<u16>, rounds: u64) {
    let pair = pair_with(rules);
    let tables = &pair.tables[0];
    let mut batches = SegmentBatches::new();
    let mut packet = pair.packet(0, length);
    for _ in 0..rounds {
        let outcome = outbound(
            tables,
            Port::Host,
            Offload::NONE,
            black_box(&mut packet),
            &mut batches,
            &mut |_| {},
        );
        assert_eq!(outcome, Outbound::Sealed);
    }
}

fn superpacket(rounds: u64) {
    let pair = Pair::connected(Suite::Aes256Gcm);
    let tables = &pair.tables[0];
    let mut batches = SegmentBatches::new();
    let (offload, mut packet) = pair.superpacket(0);
    for _ in 0..rounds {
        let outcome = outbound(
            tables,
            Port::Host,
            offload,
            black_box(&mut packet),
            &mut batches,
            &mut |_| {},
        );
        assert_eq!(outcome, Outbound::Sealed);
    }
}

fn open(length: usize, rules: Option<u16>, rounds: u64) {
    open_from_ports(&pair_with(rules), length, |_| 0, rounds);
}

fn open_flows(rules: u16, rounds: u64) {
    open_from_ports(&pair_with(Some(rules)), 64, |round| round as u16, rounds);
}

/// Both runs encrypt the same number of datagrams, so that encryption does not contribute to the
/// difference.
fn open_from_ports(pair: &Pair, length: usize, port: fn(u64) -> u16, rounds: u64) {
    let [sender, receiver] = &pair.tables;
    let mut packet = pair.packet(0, length);
    let mut batches = SegmentBatches::new();
    let mut sealed: Vec<Vec<u8>> = (0..ROUNDS * LONGER)
        .map(|round| {
            packet[20..22].copy_from_slice(&port(round).to_be_bytes());
            outbound(
                sender,
                Port::Host,
                Offload::NONE,
                &mut packet,
                &mut batches,
                &mut |_| {},
            );
            batches.take().remove(0).1
        })
        .collect();
    for datagram in sealed
        .iter_mut()
        .take(usize::try_from(rounds).expect("the count is small"))
    {
        assert!(matches!(
            inbound(receiver, black_box(datagram), remote(0)),
            Inbound::Packet(..)
        ));
    }
}

fn merge(rounds: u64) {
    let pair = Pair::connected(Suite::Aes256Gcm);
    let (mut bytes, opened) = pair.parts();
    let mut coalescer = Coalescer::with_room_for(SEGMENTS, Joins::TcpAndUdp);
    for _ in 0..rounds {
        opened
            .iter()
            .for_each(|opened| coalescer.push(black_box(opened), &bytes));
        coalescer.finish(&mut bytes);
        assert_eq!(coalescer.written().count(), 1);
        coalescer.clear();
    }
}

fn refuse(rounds: u64) {
    let pair = Pair::connected(Suite::Aes256Gcm);
    let mut datagram = vec![0; wire::datagram::INITIATION_LENGTH];
    datagram[0] = 0xa4;
    for _ in 0..rounds {
        assert!(matches!(
            inbound(&pair.tables[0], black_box(&mut datagram), remote(1)),
            Inbound::Drop(_)
        ));
    }
}
