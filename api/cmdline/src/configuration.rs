//! Reads the configuration of the selected network.

use std::path::PathBuf;
use std::{env, fs, io};

use config::Settings;

use crate::Context;

/// A configuration as text and as parsed settings.
#[derive(Debug, Default)]
pub struct Configuration {
    /// Empty if there is no file.
    pub text: String,
    /// The parsed text, with the keys of the environment.
    pub settings: Settings,
}

/// The words in the error for a file that this user may not read.
pub const NO_PERMISSION: &str = "this user may not read it";

/// The file from the command line, which must exist, or else the network's own file.
#[derive(Debug, Clone, Default)]
pub struct ConfigFile {
    /// Its path.
    pub path: PathBuf,
    is_required: bool,
}

impl ConfigFile {
    /// The file of the selected network.
    #[must_use]
    pub fn of(context: &Context<'_>) -> Self {
        let named = context.global.config.as_ref();
        Self { path: named.unwrap_or(&context.paths.config).clone(), is_required: named.is_some() }
    }

    /// A file that need not exist.
    pub(crate) fn optional(path: PathBuf) -> Self {
        Self { path, is_required: false }
    }

    /// Reads the file, and then the keys in the environment. The network's own file need not exist.
    ///
    /// # Errors
    /// A message for the user.
    pub fn read(&self) -> Result<Configuration, String> {
        let path = self.path.display();
        let text = match fs::read_to_string(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.is_required => String::new(),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(format!(
                    "cannot read configuration {path}: {NO_PERMISSION}; for the service, give it the group hopmesh and mode 0640"
                ));
            }
            Err(error) => return Err(format!("cannot read configuration {path}: {error}")),
        };
        config::parse(&text).map_err(|error| format!("in configuration {path}: {error}"))?;
        let settings = config::parse_with_variables(&text, &variables())
            .map_err(|error| format!("in the environment: {error}"))?;
        Ok(Configuration { text, settings })
    }
}

fn variables() -> Vec<(String, String)> {
    let all = env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
    all.filter(|(name, _)| name.starts_with("HOPMESH_")).collect()
}
