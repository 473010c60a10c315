//! Prints the table of `docs/internals/performance.md` on two machines that meet through the DHT.
//!
//! `cargo xtask bench meeting [SEEDS [PART OF A NAME]]`

#![expect(
    clippy::disallowed_methods,
    reason = "the number of seeds comes from the command line"
)]

use sim::meeting::{CASES, Case, Pair, percentile};
use std::error::Error;
use std::time::Duration;

/// Seeds with which the traffic is measured.
const DAYS: u64 = 10;
/// Stands for a failure in the table.
const NEVER: Duration = Duration::from_secs(999);

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let seeds: u64 = arguments.next().map_or(Ok(1000), |it| it.parse())?;
    let part = arguments.next().unwrap_or_default();

    println!("| situation | median, s | 95 of 100, s | target | failures in {seeds} |");
    println!("|---|---|---|---|---|");
    std::thread::scope(|scope| {
        let cases = CASES.iter().filter(|case| case.name.contains(&part));
        let start = |case: &'static Case| (case, scope.spawn(move || case.times(seeds.max(1))));
        for (case, thread) in Vec::from_iter(cases.map(start)) {
            let times = thread.join().map_err(|_| "a simulation has panicked")??;
            let [median, most] = [50, 95].map(|it| percentile(&times, it).min(NEVER).as_secs_f32());
            let failures = times.iter().filter(|it| **it == Duration::MAX).count();
            let [usual_s, rare_s] = case.target_s;
            println!(
                "| {} | {median:.1} | {most:.1} | {usual_s}; {rare_s} | {failures} |",
                case.name
            );
        }
        Ok::<(), Box<dyn Error>>(())
    })?;

    let days = (0..DAYS).map(|seed| Pair::new(seed).traffic_of_a_lonely_day());
    let most = days.collect::<Result<Vec<u64>, _>>()?.into_iter().max();
    let megabytes = most.unwrap_or(0) as f64 / 1e6;
    println!("\nWhile the laptop is away, the home uses at most {megabytes:.1} MB a day.");
    Ok(())
}
