//! Tests every kind of NAT against every other: which pairs get a direct path, and by which
//! strategy.
//!
//! Each pair runs in a separate lab with three public nodes, and two machines behind separate
//! routers. They join at the same time, exchange packets, and must find the path that the table
//! predicts. A few pairs always run. `HOPMESH_MATRIX=full` runs all of them,
//! `HOPMESH_MATRIX_REPEATS` times each, and prints the table of success rates for `docs/`.
//! `HOPMESH_MATRIX=sym_seq` runs the pairs with one kind. If port guessing fails by chance, the
//! pair is tried again, except when measuring rates.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use netns_tests::{
    Internet, LinkConditions, Machine, NatKind, PathKind, Plan, Up, path_kind, stop_ping,
};

/// The strategy that a pair needs for a direct path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Letter {
    /// Both send to the candidates of the other.
    P,
    /// Also probe the source addresses of received packets.
    R,
    /// Also open the own NAT first, with packets that do not arrive.
    T,
    /// Predict the next ports of a sequential NAT.
    S,
    /// Guess ports: many sockets against many ports.
    B,
    /// Guess ports within one block.
    K,
    /// Like `K`, but it succeeds too rarely to require success.
    W,
    /// No strategy works, so the path remains relayed.
    N,
}

use Letter::{B, K, N, P, R, S, T, W};
use NatKind::{
    AddrRestricted, Firewall, FullCone, LinuxOpenInput, Open, PortRestricted, SymBlock512,
    SymRandom, SymSeq,
};

/// The rows and columns of the table.
const KINDS: [NatKind; 9] = [
    Open,
    Firewall,
    FullCone,
    AddrRestricted,
    PortRestricted,
    LinuxOpenInput,
    SymSeq,
    SymRandom,
    SymBlock512,
];

/// The strategy for each pair. Each row starts with the pair of two equal kinds.
const TABLE: [&[Letter]; 9] = [
    &[P, P, P, P, P, R, R, R, R],
    &[P, P, P, P, T, S, B, B],
    &[P, P, P, R, R, R, R],
    &[P, P, R, R, R, R],
    &[P, T, S, B, B],
    &[T, S, B, B],
    &[S, N, W],
    &[N, W],
    &[K],
];

/// The pairs that always run.
const DEFAULT_PAIRS: [(NatKind, NatKind); 12] = [
    (Open, Open),
    (Open, SymRandom),
    (Firewall, PortRestricted),
    (FullCone, SymRandom),
    (AddrRestricted, SymSeq),
    (PortRestricted, PortRestricted),
    (PortRestricted, LinuxOpenInput),
    (LinuxOpenInput, LinuxOpenInput),
    (PortRestricted, SymSeq),
    (PortRestricted, SymRandom),
    (SymRandom, SymRandom),
    (SymBlock512, SymBlock512),
];

/// The default UDP port of a node. The next one is its test port.
const MAIN_PORT: u16 = 41820;

/// Number of pairs that run in parallel. Each has five daemons, which are idle most of the time.
const AT_ONCE: usize = 2;

/// Delay between a machine and the internet, which results in 20 ms between two machines.
const WIRE_MS: u64 = 10;

/// Timeout for the first packet between two nodes that have joined, over any path.
const AT_FIRST: Duration = Duration::from_secs(10);

impl Letter {
    /// Timeout for a direct path.
    fn patience(self) -> Duration {
        Duration::from_secs(match self {
            P | R | T => 20,
            S => 30,
            // Port guessing starts only after there has been relayed traffic for a while.
            B | K | W => 90,
            // How long to check that a relayed path stays relayed.
            N => 20,
        })
    }

    /// Whether success depends on random ports. About two in a hundred attempts fail, and more on a
    /// busy machine.
    fn depends_on_chance(self) -> bool {
        matches!(self, B | K)
    }

    /// Whether the result matches the prediction.
    fn fits(self, direct: bool) -> bool {
        match self {
            P | R | T | S | B | K => direct,
            W => true,
            N => !direct,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Cell {
    kinds: [NatKind; 2],
    letter: Letter,
}

/// The result of a pair whose pings were answered.
#[derive(Debug, Clone)]
struct Outcome {
    /// Time from the first ping to the first answer.
    first_ping: Duration,
    /// Time from the first ping until both nodes had a direct path.
    direct: Option<Duration>,
    /// Number of unanswered pings before the last answered one.
    lost: usize,
    /// The final paths according to both nodes.
    paths: [PathKind; 2],
}

fn cells() -> Vec<Cell> {
    let mut cells = Vec::new();
    for (i, row) in TABLE.iter().enumerate() {
        assert_eq!(row.len(), KINDS.len() - i, "the table must be triangular");
        for (j, letter) in row.iter().enumerate() {
            cells.push(Cell {
                kinds: [KINDS[i], KINDS[i + j]],
                letter: *letter,
            });
        }
    }
    cells
}

fn run(cell: Cell) -> Outcome {
    let internet = Internet::new();
    let anchors = internet.anchors(["anchor1", "anchor2", "anchor3"]);
    let plan = |kind| Plan::new(kind).wire(LinkConditions::delay_ms(WIRE_MS));
    let routers = cell.kinds.map(|kind| internet.home(plan(kind)));
    let machines = [routers[0].machine("a"), routers[1].machine("b")];
    let ups = machines
        .each_ref()
        .map(|machine| machine.join(&anchors[0].invite(&[])));
    let outcome = meet(cell.letter, &machines, &ups);

    // A guess can also hit the mapping of the main socket, whose buffer is always large.
    let may_use_main_socket = || routers[1].has_answered_flow(MAIN_PORT, routers[0].wan4());
    if cell.letter == B && outcome.direct.is_some() && !may_use_main_socket() {
        assert!(
            has_large_spare_socket(&machines[1]),
            "the socket that has won must get a buffer for data"
        );
    }
    outcome
}

/// Whether a UDP socket beside those on the node's two ports has a receive buffer of 4 MiB or more.
fn has_large_spare_socket(machine: &Machine) -> bool {
    let spare = format!("sport != :{MAIN_PORT} and sport != :{}", MAIN_PORT + 1);
    let listed = machine.run(&["ss", "-Huamn", &spare]).ok();
    listed
        .split(',')
        .filter_map(|field| field.strip_prefix("rb")?.parse::<usize>().ok())
        .any(|size| size >= 4 << 20)
}

/// Runs a pair and prints its result. Returns `None` if the run panicked.
fn draw(cell: Cell) -> Option<Outcome> {
    let outcome = catch_unwind(AssertUnwindSafe(|| run(cell))).ok();
    eprintln!("{}", sentence(cell, outcome.as_ref()));
    outcome
}

fn meet(letter: Letter, [a, b]: &[Machine; 2], [_, joined]: &[Up; 2]) -> Outcome {
    let start = Instant::now();
    let pings = a.ping_on(joined.v4.into(), 50);
    let answered = pings.wait_stdout(AT_FIRST, |text| text.contains("bytes from").then_some(()));
    assert!(
        answered.is_some(),
        "a must reach b on some path: {}",
        pings.stdout()
    );
    let first_ping = start.elapsed();
    let (paths, direct) = loop {
        let paths = [path_kind(a, "b"), path_kind(b, "a")];
        let direct = paths
            .iter()
            .all(PathKind::is_direct)
            .then(|| start.elapsed());
        if direct.is_some() || start.elapsed() > letter.patience() {
            break (paths, direct);
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    // If the path is not direct, it must be relayed.
    assert!(
        paths.iter().all(|path| *path != PathKind::None),
        "{paths:?}"
    );
    Outcome {
        first_ping,
        direct,
        lost: stop_ping(pings).lost().len(),
        paths,
    }
}

#[test]
fn every_pair_finds_the_path_that_its_nats_allow() {
    let wish = std::env::var("HOPMESH_MATRIX").ok();
    let full = wish.as_deref() == Some("full");
    let number = |name: &str| std::env::var(name).ok()?.parse::<usize>().ok();
    let repeats = wish
        .as_ref()
        .and_then(|_| number("HOPMESH_MATRIX_REPEATS"))
        .unwrap_or(1);
    let chosen = |cell: &Cell| match &wish {
        Some(wish) => full || cell.kinds.iter().any(|kind| kind.name() == wish),
        None => DEFAULT_PAIRS.contains(&(cell.kinds[0], cell.kinds[1])),
    };
    let cells: Vec<Cell> = cells().into_iter().filter(chosen).collect();
    assert!(
        !cells.is_empty(),
        "HOPMESH_MATRIX must be `full` or a kind of NAT"
    );
    let todo: Vec<Cell> = (0..repeats).flat_map(|_| cells.iter().copied()).collect();

    let done = Mutex::new(Vec::new());
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some(&cell) = todo.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let mut outcome = draw(cell);
                    let missed = outcome
                        .as_ref()
                        .is_some_and(|outcome| outcome.direct.is_none());
                    if missed && cell.letter.depends_on_chance() && wish.is_none() {
                        outcome = draw(cell);
                    }
                    done.lock()
                        .expect("no thread panics while it holds the lock")
                        .push((cell, outcome));
                }
            });
        }
    });
    let done = done
        .into_inner()
        .expect("no thread panics while it holds the lock");
    assert_eq!(done.len(), todo.len());
    if full {
        println!("{}", rates(&done));
    }
    let failed = done.iter().filter(|(cell, outcome)| {
        !outcome
            .as_ref()
            .is_some_and(|outcome| cell.letter.fits(outcome.direct.is_some()))
    });
    let failed: Vec<String> = failed
        .map(|(cell, outcome)| sentence(*cell, outcome.as_ref()))
        .collect();
    let all = done.len();
    assert!(
        failed.is_empty(),
        "{} of {all} runs found an unexpected path:\n{}",
        failed.len(),
        failed.join("\n")
    );
}

/// The result of a pair as text.
fn sentence(cell: Cell, outcome: Option<&Outcome>) -> String {
    let [a, b] = cell.kinds.map(NatKind::name);
    let Some(Outcome {
        first_ping,
        direct,
        lost,
        paths,
    }) = outcome
    else {
        return format!("{a} x {b} ({:?}): failed, see above", cell.letter);
    };
    let direct = direct.map_or("never direct".to_owned(), |after| {
        format!("direct after {after:.1?}")
    });
    format!(
        "{a} x {b} ({:?}): ping after {first_ping:.1?}, {direct}, {lost} pings lost, {paths:?}",
        cell.letter
    )
}

/// The table of success rates as Markdown: number of direct paths, number of runs, and the median
/// time.
fn rates(done: &[(Cell, Option<Outcome>)]) -> String {
    let mut of: BTreeMap<[NatKind; 2], Vec<Option<Duration>>> = BTreeMap::new();
    for (cell, outcome) in done {
        of.entry(cell.kinds)
            .or_default()
            .push(outcome.as_ref().and_then(|outcome| outcome.direct));
    }
    let name = |kind: NatKind| kind.name();
    let mut text = format!("| | {} |\n|---|", KINDS.map(name).join(" | "));
    text += &"---|".repeat(KINDS.len());
    for (i, row) in KINDS.into_iter().enumerate() {
        let _infallible = write!(text, "\n| {} |{}", row.name(), " |".repeat(i));
        for column in &KINDS[i..] {
            let runs = &of[&[row, *column]];
            let mut seconds: Vec<f64> = runs.iter().flatten().map(Duration::as_secs_f64).collect();
            seconds.sort_by(f64::total_cmp);
            let _infallible = match seconds.get(seconds.len() / 2) {
                Some(median) => write!(text, " {}/{}, {median:.1} s |", seconds.len(), runs.len()),
                None => write!(text, " 0/{} |", runs.len()),
            };
        }
    }
    text
}
