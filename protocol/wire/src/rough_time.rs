//! Durations in messages about clocks and expiry.

/// A duration in the largest unit that gives at least two, rounded: `2 hours`, `59 minutes`,
/// `50 years`.
#[must_use]
pub fn rough_time(s: u64) -> String {
    const UNITS: [(u64, &str); 4] = [
        (365 * 86_400, "years"),
        (86_400, "days"),
        (3600, "hours"),
        (60, "minutes"),
    ];
    let count = |unit_s: u64| (s + unit_s / 60) / unit_s;
    let found = UNITS.iter().find(|(unit_s, _)| count(*unit_s) >= 2);
    found.map_or_else(
        || format!("{s} seconds"),
        |(unit_s, unit)| format!("{} {unit}", count(*unit_s)),
    )
}
