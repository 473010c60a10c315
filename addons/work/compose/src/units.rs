//! Parses the scalars of Compose.

use anyhow::{Context, Result, bail, ensure};

pub(crate) fn boolean(text: &str) -> Result<bool> {
    match text.to_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(true),
        "false" | "no" | "n" | "off" => Ok(false),
        _ => bail!("{text:?} is neither true nor false"),
    }
}

/// Parses a choice between two words.
pub(crate) fn is_second(text: &str, [first, second]: [&str; 2]) -> Result<bool> {
    ensure!(text == first || text == second, "write {first} or {second}");
    Ok(text == second)
}

pub(crate) fn count(text: &str) -> Result<u32> {
    text.parse()
        .ok()
        .with_context(|| format!("{text:?} is not a whole number"))
}

/// The units are powers of 1024.
pub(crate) fn bytes(text: &str) -> Result<u64> {
    let (number, unit) = split_number(text);
    let unit = unit.trim().to_lowercase();
    let power = ["", "k", "m", "g", "t"]
        .into_iter()
        .zip(0..)
        .find(|(name, _)| *name == unit.trim_end_matches(['i', 'b']));
    let (number, (_, power)) = number
        .zip(power)
        .with_context(|| format!("{text:?} is not a size such as 512m"))?;
    Ok((number * 1024_f64.powi(power)) as u64)
}

pub(crate) fn millicpus(text: &str) -> Result<u32> {
    let (Some(cores), "") = split_number(text) else {
        bail!("{text:?} is not a number of cores such as 0.5")
    };
    Ok((cores * 1e3).round() as u32)
}

/// A duration such as `1m30s`, rounded up to seconds.
pub(crate) fn seconds(text: &str) -> Result<u32> {
    const UNITS: [(&str, f64); 6] = [
        ("ns", 1e-9),
        ("us", 1e-6),
        ("ms", 1e-3),
        ("s", 1.0),
        ("m", 60.0),
        ("h", 3600.0),
    ];
    let mut rest = if text == "0" { "" } else { text };
    let mut total = 0.0;
    while !rest.is_empty() {
        let (number, after) = split_number(rest);
        let unit = UNITS
            .iter()
            .find_map(|(name, factor)| Some((after.strip_prefix(name)?, factor)));
        let (number, (after, factor)) = number
            .zip(unit)
            .with_context(|| format!("{text:?} is not a duration such as 1m30s"))?;
        total += number * factor;
        rest = after;
    }
    Ok(total.ceil() as u32)
}

/// Permission bits. They are octal with a leading zero.
pub(crate) fn mode(text: &str) -> Result<u32> {
    let radix = if text.starts_with('0') { 8 } else { 10 };
    u32::from_str_radix(text.trim_start_matches("0o"), radix)
        .ok()
        .with_context(|| format!("{text:?} is not a mode such as 0440"))
}

/// The number of a signal in Linux, from a text such as `SIGINT`, `int` or `2`.
pub(crate) fn signal(text: &str) -> Result<u8> {
    const NAMES: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM \
        STKFLT CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
    const RTMIN: u8 = 34;
    const RTMAX: u8 = 64;
    let upper = text.to_uppercase();
    let name = upper.trim_start_matches("SIG");
    let number = match name.strip_prefix("RTMIN") {
        Some("") => Some(RTMIN),
        Some(offset) => offset
            .parse()
            .ok()
            .map(|offset| RTMIN.saturating_add(offset)),
        None => {
            let known = NAMES.split(' ').zip(1..).find(|(known, _)| *known == name);
            known.map(|(_, number)| number).or(name.parse().ok())
        }
    };
    number
        .filter(|number| (1..=RTMAX).contains(number))
        .with_context(|| format!("{text:?} is not a signal such as SIGINT"))
}

/// The value of a ulimit, where -1 means unlimited.
pub(crate) fn ulimit(text: &str) -> Result<u64> {
    if text == "-1" {
        return Ok(u64::MAX);
    }
    text.parse()
        .ok()
        .with_context(|| format!("{text:?} is neither a whole number nor -1"))
}

fn split_number(text: &str) -> (Option<f64>, &str) {
    let end = text
        .find(|letter: char| !letter.is_ascii_digit() && letter != '.')
        .unwrap_or(text.len());
    (text[..end].parse().ok(), &text[end..])
}
