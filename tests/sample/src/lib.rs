//! Selects the repetitions of a slow test that an ordinary run plays.

/// If this environment variable is set, tests play all repetitions.
const ALL: &str = "HOPMESH_ALL_REPETITIONS";
/// A prime, because tests vary their conditions with the remainders of small divisors.
const STEP: usize = 5;

/// Returns the first repetition and every fifth after it, or all if `HOPMESH_ALL_REPETITIONS` is
/// set. Repetitions run the same code with other seeds or random values. Never pass different cases.
pub fn sample<T>(repetitions: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    let plays_all = std::env::var_os(ALL).is_some();
    repetitions
        .into_iter()
        .step_by(if plays_all { 1 } else { STEP })
}
