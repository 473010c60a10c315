//! The YAML of one file.

use std::path::Path;

use anyhow::{Context, Result};
use serde_norway::Value;

use crate::findings::Findings;
use crate::keys::join;
use crate::variables::Variables;

pub(super) fn parse(path: &Path) -> Result<Value> {
    let invalid = || format!("{} is not valid YAML", path.display());
    let mut tree = serde_norway::from_str(&super::read_text(path)?).with_context(invalid)?;
    apply_merge_keys(&mut tree).with_context(invalid)?;
    Ok(tree)
}

/// Replaces the variables, and turns each scalar into a text.
pub(super) fn interpolate(
    value: &mut Value,
    place: &str,
    variables: &Variables,
    findings: &Findings,
) {
    match value {
        Value::Null => {}
        Value::Bool(flag) => *value = flag.to_string().into(),
        Value::Number(number) => *value = number.to_string().into(),
        Value::String(text) => {
            let replaced = findings.check(place, variables.interpolate(text));
            *text = replaced.unwrap_or_default();
        }
        Value::Sequence(items) => {
            for item in items {
                interpolate(item, place, variables, findings);
            }
        }
        Value::Mapping(mapping) => {
            for (key, item) in mapping {
                let place = join(place, key.as_str().unwrap_or_default());
                interpolate(item, &place, variables, findings);
            }
        }
        Value::Tagged(tagged) => {
            if tagged.tag != "reset" && tagged.tag != "override" {
                findings.refuse(
                    place,
                    format!("{} is neither !reset nor !override", tagged.tag),
                );
            }
            interpolate(&mut tagged.value, place, variables, findings);
        }
    }
}

/// Applies the merge key `<<`. The library leaves it in a mapping that is itself merged, so inner
/// ones come first.
fn apply_merge_keys(value: &mut Value) -> Result<()> {
    value
        .as_sequence_mut()
        .into_iter()
        .flatten()
        .try_for_each(apply_merge_keys)?;
    let Some(mapping) = value.as_mapping_mut() else {
        return Ok(());
    };
    mapping.values_mut().try_for_each(apply_merge_keys)?;
    if mapping.contains_key("<<") {
        value.apply_merge()?;
    }
    Ok(())
}
