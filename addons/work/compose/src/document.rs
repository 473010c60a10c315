//! The YAML of a Compose file, after merging and interpolation.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use serde_norway::Value;
use work_model::Labels;

use crate::keys::{Problems, join};
use crate::limits::FILES_BYTES_MAX;
use crate::variables::Variables;

pub(crate) struct Document {
    /// Every scalar is a text or null, because any of them may come from a variable.
    pub(crate) tree: Value,
    /// The canonical path of the file's folder.
    pub(crate) folder: PathBuf,
    pub(crate) variables: Variables,
}

impl Document {
    pub(crate) fn read(path: &Path, shell: &Labels, problems: &Problems) -> Result<Self> {
        let invalid = || format!("{} is not valid YAML", path.display());
        let mut tree: Value = serde_norway::from_slice(&read(path)?).with_context(invalid)?;
        merge(&mut tree).with_context(invalid)?;
        let absolute = std::path::absolute(path)?;
        let folder = absolute.parent().unwrap_or(&absolute).canonicalize()?;
        let mut variables = Variables::new(shell.clone());
        let defaults = folder.join(".env");
        if defaults.is_file() {
            let values = problems.note(".env", variables.read_file(&defaults));
            variables.add_defaults(values.unwrap_or_default());
        }
        let mut document = Self {
            tree,
            folder,
            variables,
        };
        if let Ok(name) = document.written_name() {
            document
                .variables
                .add_defaults([("COMPOSE_PROJECT_NAME".into(), name)].into());
        }
        interpolate(&mut document.tree, "", &document.variables, problems);
        Ok(document)
    }

    /// The project's name, from the same sources as in Compose.
    pub(crate) fn name(&self, given: Option<&str>) -> Result<String> {
        let name = given.or(self.variables.get("COMPOSE_PROJECT_NAME"));
        crate::namespace(name.context("the project has no name: give one with --project-name")?)
    }

    fn written_name(&self) -> Result<String> {
        match self.tree["name"].as_str() {
            Some(name) => self.variables.interpolate(name),
            None => Ok(self
                .folder
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into()),
        }
    }
}

/// Reads a small regular file.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    let name = path.display();
    let unreadable = |error| anyhow!("cannot read {name}: {error}");
    ensure!(
        path.metadata().map_err(unreadable)?.is_file(),
        "{name} is not a regular file"
    );
    let mut bytes = vec![];
    File::open(path)
        .map_err(unreadable)?
        .take(FILES_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() <= FILES_BYTES_MAX,
        "{name} exceeds {} MiB: put it into the image",
        FILES_BYTES_MAX >> 20
    );
    Ok(bytes)
}

/// Applies the merge key `<<`. The library leaves it in a mapping that is itself merged, so inner
/// ones come first.
fn merge(value: &mut Value) -> Result<()> {
    value
        .as_sequence_mut()
        .into_iter()
        .flatten()
        .try_for_each(merge)?;
    let Some(mapping) = value.as_mapping_mut() else {
        return Ok(());
    };
    mapping.values_mut().try_for_each(merge)?;
    if mapping.contains_key("<<") {
        value.apply_merge()?;
    }
    Ok(())
}

fn interpolate(value: &mut Value, place: &str, variables: &Variables, problems: &Problems) {
    match value {
        Value::Null => {}
        Value::Bool(flag) => *value = flag.to_string().into(),
        Value::Number(number) => *value = number.to_string().into(),
        Value::String(text) => {
            *text = problems
                .note(place, variables.interpolate(text))
                .unwrap_or_default()
        }
        Value::Sequence(items) => items
            .iter_mut()
            .for_each(|item| interpolate(item, place, variables, problems)),
        Value::Mapping(mapping) => {
            for (key, item) in mapping {
                interpolate(
                    item,
                    &join(place, key.as_str().unwrap_or_default()),
                    variables,
                    problems,
                );
            }
        }
        Value::Tagged(tagged) => {
            problems.add(
                place,
                format!(
                    "{} merges files: use the output of `docker compose config`",
                    tagged.tag
                ),
            );
            *value = Value::Null;
        }
    }
}
