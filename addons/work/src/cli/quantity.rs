//! Parses the values of options.

use anyhow::{Context, Result, ensure};
use work_model::Port;

/// As in systemd, the units are powers of 1024.
pub(super) fn bytes(text: &str) -> Result<u64> {
    let upper = text.to_uppercase();
    let short = upper.trim_end_matches(['I', 'B']);
    let parse =
        |(unit, power)| Some(short.strip_suffix(unit)?.parse::<f64>().ok()? * 1024_f64.powi(power));
    let bytes = "KMGT"
        .chars()
        .zip(1..)
        .find_map(parse)
        .filter(|bytes| bytes.is_finite() && *bytes >= 1.0);
    Ok(bytes.with_context(|| format!("{text} is not a size such as 512M or 4G"))? as u64)
}

pub(super) fn millicpus(text: &str) -> Result<u32> {
    let thousandths = (text.parse().unwrap_or(0_f64) * 1e3).round();
    ensure!(
        thousandths.is_finite() && thousandths >= 1.0,
        "{text} is not a number of cores such as 0.5 or 2"
    );
    Ok(thousandths as u32)
}

pub(super) fn seconds(text: &str) -> Result<u64> {
    let units = [
        ('s', 1),
        ('m', 60),
        ('h', 3600),
        ('d', 86_400),
        ('w', 604_800),
    ];
    let parse = |(unit, length_s)| {
        text.strip_suffix(unit)?
            .parse::<u64>()
            .ok()?
            .checked_mul(length_s)
    };
    let seconds = units.into_iter().find_map(parse);
    seconds.with_context(|| format!("{text} is not a time such as 36h or 90d"))
}

/// Parses a time with its offset (RFC 3339).
pub(super) fn unix_time(text: &str) -> Result<u64> {
    let time = text.parse::<jiff::Timestamp>().ok();
    let seconds = time.and_then(|time| time.as_second().try_into().ok());
    seconds.with_context(|| format!("{text} is not a time such as 2027-03-01T12:00Z"))
}

pub(super) fn port(text: &str) -> Result<Port> {
    let udp = text.strip_prefix("udp/");
    let number = udp
        .or(text.strip_prefix("tcp/"))
        .unwrap_or(text)
        .parse()
        .ok();
    let number = number.with_context(|| format!("{text} is not a port such as 8080 or udp/53"))?;
    Ok(Port {
        number,
        is_udp: udp.is_some(),
    })
}

pub(super) fn pair(text: &str) -> Result<(String, String)> {
    let (key, value) = text.split_once('=').context("write it as KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_needs_a_unit() {
        assert_eq!(
            ["1G", "0.5gib", "64M"].map(|text| bytes(text).unwrap()),
            [1 << 30, 1 << 29, 1 << 26]
        );
        assert!(
            ["512", "-1G", "infG", "G", ""]
                .iter()
                .all(|text| bytes(text).is_err())
        );
    }
}
