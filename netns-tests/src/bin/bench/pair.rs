//! Measures two alternatives in turn within each round, so that other load on the machine affects
//! both.

use netns_tests::bench::host;
use netns_tests::median;

use crate::arguments::Arguments;

/// The results of `measure` for each alternative, by round. Each round starts with the other
/// alternative.
pub(crate) fn in_turn<T>(
    rounds: usize,
    names: [&str; 2],
    mut measure: impl FnMut(usize) -> T,
) -> [Vec<T>; 2] {
    let mut samples = [vec![], vec![]];
    for round in 0..rounds {
        for turn in 0..2 {
            let which = (round + turn) % 2;
            eprintln!("round {} of {rounds}: {}", round + 1, names[which]);
            samples[which].push(measure(which));
        }
    }
    samples
}

/// The median of one value.
pub(crate) fn middle<T>(samples: &[T], of: impl Fn(&T) -> f64) -> f64 {
    median(&samples.iter().map(of).collect::<Vec<_>>())
}

/// The median of the ratios of the second alternative to the first, each within one round.
pub(crate) fn ratio<T>([first, second]: &[Vec<T>; 2], of: impl Fn(&T) -> f64) -> f64 {
    median(
        &second
            .iter()
            .zip(first)
            .map(|(ours, theirs)| of(ours) / of(theirs))
            .collect::<Vec<_>>(),
    )
}

/// The line below a table: the method, additional information in `more`, and the share of the
/// machine that other processes used.
pub(crate) fn foot<T>(
    arguments: &Arguments,
    more: &str,
    samples: &[Vec<T>; 2],
    foreign: impl Fn(&T) -> f64,
) -> String {
    let most = samples.iter().flatten().map(foreign).fold(0.0, f64::max) * 100.0;
    format!(
        "\n{} alternating rounds of {} s, cubic{more}. Other programs used at most {most:.1} % of \
         the machine. {}\n",
        arguments.rounds,
        arguments.seconds,
        host::machine(),
    )
}
