//! Amounts of memory and CPU time.

use anyhow::{Context, Result};
use serde_json::Value;

/// A quantity in bytes, or in thousandths of a core if the resource is `cpu`.
pub(super) fn amount(value: &Value, resource: &str) -> Result<Option<u64>> {
    if value.is_null() {
        return Ok(None);
    }
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    let number = quantity(&text);
    let number = number.with_context(|| {
        format!("{resource} must be a quantity such as 500m or 64Mi, not {text}")
    })?;
    let scale = if resource == "cpu" { 1000.0 } else { 1.0 };
    Ok(Some(
        ((number * scale).round() as u64).max((number > 0.0).into()),
    ))
}

pub(super) fn saturate(millicpus: u64) -> u32 {
    millicpus.try_into().unwrap_or(u32::MAX)
}

fn quantity(text: &str) -> Option<f64> {
    let (number, suffix) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let decimal = (-1..)
        .zip(["m", "", "k", "M", "G", "T"])
        .map(|(power, unit)| (unit, 1000_f64.powi(power)));
    let binary = (1..)
        .zip(["Ki", "Mi", "Gi", "Ti"])
        .map(|(power, unit)| (unit, 1024_f64.powi(power)));
    let (_, factor) = decimal.chain(binary).find(|(unit, _)| *unit == suffix)?;
    Some(number.parse::<f64>().ok()? * factor).filter(|number| number.is_finite() && *number >= 0.0)
}
