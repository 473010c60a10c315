//! Formats text for people: aligned tables, numbers with units, no control characters.

use std::net::SocketAddr;
use std::time::Duration;

use cmdline::{Context, hint};
use time::OffsetDateTime;

pub(super) use sdk::{Line, Screen, Table, Tone, abbreviate, clean, width, wrap};

/// Number of characters shown of an ID: enough to distinguish the nodes in any list that a person
/// would read.
const ID_SHOWN: usize = 10;

/// Formats milliseconds with a useful precision: 0.08, 0.8, 12.4, 180.
pub(super) fn milliseconds(ms: f64) -> String {
    match ms {
        ms if ms < 0.1 => format!("{ms:.2} ms"),
        ms if ms < 100.0 => format!("{ms:.1} ms"),
        ms => format!("{ms:.0} ms"),
    }
}

/// Formats the target of a proxy, with a warning if that is a loopback address.
pub(super) fn target(to: &str) -> String {
    let is_local = to.starts_with("localhost:")
        || to
            .parse()
            .is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    if is_local {
        format!("{to} (callers look local)")
    } else {
        to.to_owned()
    }
}

/// Formats per mille as a percentage: 0 %, 1.5 %, 100 %.
pub(super) fn per_mille(share: u32) -> String {
    match share % 10 {
        0 => format!("{} %", share / 10),
        tenths => format!("{}.{tenths} %", share / 10),
    }
}

/// Formats a rate in Mbit/s with a useful precision: 0.35, 42.3, 940.
pub(super) fn mbit(rate: f64) -> String {
    let decimals = match rate {
        ..1.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    format!("{rate:.decimals$} Mbit/s")
}

/// Formats bytes in decimal units.
#[expect(clippy::cast_precision_loss, reason = "one decimal is shown of them")]
pub(super) fn bytes(count: u64) -> String {
    if count < 1000 {
        return format!("{count} B");
    }
    let mut figure = count as f64 / 1000.0;
    let mut unit = "kB";
    for larger in ["MB", "GB", "TB", "PB", "EB"] {
        if figure < 999.95 {
            break;
        }
        (figure, unit) = (figure / 1000.0, larger);
    }
    format!("{figure:.1} {unit}")
}

/// Formats a duration with its two largest units: 12 s, 3 min 5 s, 2 h 5 min, 4 d 3 h.
pub(super) fn duration(duration: Duration) -> String {
    let s = duration.as_secs();
    let two = |large: u64, large_unit, small: u64, small_unit| match small {
        0 => format!("{large} {large_unit}"),
        small => format!("{large} {large_unit} {small} {small_unit}"),
    };
    match s {
        0..60 => format!("{s} s"),
        60..3600 => two(s / 60, "min", s % 60, "s"),
        3600..86_400 => two(s / 3600, "h", s % 3600 / 60, "min"),
        _ => two(s / 86_400, "d", s % 86_400 / 3600, "h"),
    }
}

/// Formats a number of seconds from the daemon. Returns `None` if it is not a valid duration.
pub(super) fn seconds(s: f64) -> Option<String> {
    Duration::try_from_secs_f64(s).ok().map(duration)
}

/// The table cell for an event that happened `s` seconds ago.
pub(super) fn ago(s: Option<f64>) -> String {
    cell(s.and_then(seconds).map(|age| format!("{age} ago")))
}

/// Whether a machine is online, or how long ago it was, in the largest unit: `3 h ago`.
pub(super) fn last_seen(is_online: Option<bool>, age_s: Option<f64>) -> String {
    let age = age_s.and_then(|s| Duration::try_from_secs_f64(s).ok());
    match (is_online, age.map(|age| age.as_secs())) {
        (None, _) => "unknown".to_owned(),
        (Some(true), _) => "online".to_owned(),
        (Some(false), None) => "-".to_owned(),
        (Some(false), Some(s @ 0..60)) => format!("{s} s ago"),
        (Some(false), Some(s @ 60..3600)) => format!("{} min ago", s / 60),
        (Some(false), Some(s @ 3600..86_400)) => format!("{} h ago", s / 3600),
        (Some(false), Some(s)) => format!("{} d ago", s / 86_400),
    }
}

/// Formats seconds since 1970 in UTC: `2027-01-15 08:00`, or `2027-01-15 08:00:05`.
pub(super) fn utc(unix_s: u64, has_seconds: bool) -> String {
    let time = i64::try_from(unix_s)
        .ok()
        .and_then(|unix_s| OffsetDateTime::from_unix_timestamp(unix_s).ok());
    let Some(time) = time else {
        return "?".to_owned();
    };
    let minute = format!("{} {:02}:{:02}", time.date(), time.hour(), time.minute());
    if has_seconds {
        format!("{minute}:{:02}", time.second())
    } else {
        minute
    }
}

/// The first characters of an ID.
pub(super) fn short_id(id: &str) -> String {
    id.chars().take(ID_SHOWN).collect()
}

/// The lines for the warnings in a reply.
pub(super) fn warnings(warnings: &[String]) -> impl Iterator<Item = String> {
    warnings.iter().map(|warning| format!("Warning: {warning}"))
}

/// The result of a command that removes a `subject`, such as "the record notes/door".
pub(super) fn removed(subject: &str, context: &Context<'_>) -> String {
    match context.changes.is_changed() {
        Some(false) => format!("Nothing has changed, because {subject} is already removed."),
        Some(true) | None => format!("Removed {subject}."),
    }
}

/// The lines for a result and its warnings.
pub(super) fn with_warnings(result: String, sentences: &[String]) -> Vec<String> {
    std::iter::once(result).chain(warnings(sentences)).collect()
}

/// A table cell, with `-` for a missing value.
pub(super) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// `value` after `prefix`, or nothing.
pub(super) fn optional(prefix: &str, value: &Option<String>) -> String {
    value
        .as_ref()
        .map_or_else(String::new, |value| format!("{prefix}{value}"))
}

/// Joins the first `shown_max` items and the number of the others: `web, game, 2 more`.
pub(super) fn abridged(items: impl ExactSizeIterator<Item = String>, shown_max: usize) -> String {
    let more = items.len().saturating_sub(shown_max);
    let more = (more > 0).then(|| format!("{more} more"));
    items
        .take(shown_max)
        .chain(more)
        .collect::<Vec<_>>()
        .join(", ")
}

/// Formats the verdict on reachability as a paragraph.
pub(super) fn outside(
    access: Option<&api::OutsideAccess>,
    text_of: fn(&api::OutsideAccess) -> String,
    program: &str,
    screen: Screen,
) -> Vec<Line> {
    let Some(access) = access else {
        return vec![];
    };
    let tone = match access.verdict() {
        api::OutsideVerdict::Reachable => Tone::Good,
        api::OutsideVerdict::Unreachable => Tone::Warning,
        api::OutsideVerdict::DhtOnly | api::OutsideVerdict::Unspecified => Tone::Plain,
    };
    let text = clean(&hint::adapt(&text_of(access), program));
    let lines = wrap(&text, screen.columns).into_iter();
    lines.map(|line| screen.line(tone, &line)).collect()
}

/// Formats a problem for the screen: marked with `!`, wrapped, and in colour.
pub(super) fn problem(problem: &str, screen: Screen) -> Vec<Line> {
    let room = if screen.is_wide {
        usize::MAX
    } else {
        screen.columns.saturating_sub(2)
    };
    let marks = std::iter::once("! ").chain(std::iter::repeat("  "));
    let lines = marks.zip(wrap(&clean(problem), room));
    lines
        .map(|(mark, line)| screen.line(Tone::Warning, &format!("{mark}{line}")))
        .collect()
}

/// Formats the problems that are not empty.
pub(super) fn problems<'a>(
    all: impl IntoIterator<Item = &'a String>,
    context: &Context<'_>,
) -> Vec<Line> {
    let present = all.into_iter().filter(|text| !text.is_empty());
    present
        .flat_map(|text| problem(&hint::adapt(text, &context.program()), context.screen))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_compactly() {
        let ms = [0.0, 0.084, 0.8, 12.44, 180.4].map(milliseconds);
        assert_eq!(ms, ["0.00 ms", "0.08 ms", "0.8 ms", "12.4 ms", "180 ms"]);
        let shares = [0, 15, 20, 1000].map(per_mille);
        assert_eq!(shares, ["0 %", "1.5 %", "2 %", "100 %"]);
        let sizes = [0, 999, 1000, 1_250_000, 999_999, u64::MAX].map(bytes);
        assert_eq!(
            sizes,
            ["0 B", "999 B", "1.0 kB", "1.2 MB", "1.0 MB", "18.4 EB"]
        );
        let times =
            [0, 59, 60, 65, 3600, 7500, 86_400, 356_400].map(|s| duration(Duration::from_secs(s)));
        assert_eq!(
            times,
            [
                "0 s",
                "59 s",
                "1 min",
                "1 min 5 s",
                "1 h",
                "2 h 5 min",
                "1 d",
                "4 d 3 h"
            ]
        );
    }
}
