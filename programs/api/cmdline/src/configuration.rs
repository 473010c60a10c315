//! Reads the configuration of the selected network.

use std::fs::File;
use std::path::PathBuf;
use std::{env, io};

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

/// Why the configuration cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// This user may not read the file.
    #[error(
        "cannot read configuration {0}: this user may not read it; for the service, give it the \
         group hopmesh and mode 0640"
    )]
    NotPermitted(PathBuf),
    /// The file cannot be read, for the reason in the second field.
    #[error("cannot read configuration {0}: {1}")]
    Unreadable(PathBuf, String),
    /// The file has the mistake in the second field.
    #[error("in configuration {0}: {1}")]
    Invalid(PathBuf, String),
    /// An environment variable has this mistake.
    #[error("in the environment: {0}")]
    InvalidVariable(String),
}

/// The file from the command line, which must exist, or else the network's own file.
#[derive(Debug, Clone, Default)]
pub struct ConfigFile {
    pub path: PathBuf,
    is_required: bool,
}

impl ConfigFile {
    /// The file of the selected network.
    #[must_use]
    pub fn of(context: &Context<'_>) -> Self {
        let named = context.global.config.as_ref();
        Self {
            path: named.unwrap_or(&context.paths.config).clone(),
            is_required: named.is_some(),
        }
    }

    /// A file that need not exist.
    pub(crate) fn optional(path: PathBuf) -> Self {
        Self {
            path,
            is_required: false,
        }
    }

    /// Reads the file, and then the keys in the environment. The network's own file need not exist.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn read(&self) -> Result<Configuration, ConfigError> {
        let path = self.path.clone();
        let text = self.text()?;

        // The file is parsed alone first, so that an error names the right source.
        config::parse(&text).map_err(|error| ConfigError::Invalid(path, error.to_string()))?;
        let settings = config::parse_with_variables(&text, &variables())
            .map_err(|error| ConfigError::InvalidVariable(error.to_string()))?;
        Ok(Configuration { text, settings })
    }

    /// Reads the file without parsing it. The network's own file is empty if it does not exist.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn text(&self) -> Result<String, ConfigError> {
        let path = self.path.clone();
        let file = File::open(&path);
        match file.and_then(|file| wire::text::read(file, config::FILE_LENGTH_MAX)) {
            Ok(text) => Ok(text.to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound && !self.is_required => {
                Ok(String::new())
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Err(ConfigError::NotPermitted(path))
            }
            Err(error) => Err(ConfigError::Unreadable(path, error.to_string())),
        }
    }
}

fn variables() -> Vec<(String, String)> {
    let all = env::vars_os()
        .map(|(name, value)| (name.display().to_string(), value.display().to_string()));
    all.filter(|(name, _)| name.starts_with("HOPMESH_"))
        .collect()
}
