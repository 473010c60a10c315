//! Reads the configuration of the selected network.

use std::path::Path;
use std::rc::Rc;
use std::{fs, io};

use config::Settings;

use super::context::Context;
use super::log;
use hopmesh::driver::Source;

/// A configuration as text and as parsed settings.
#[derive(Default)]
pub(super) struct Configuration {
    /// Empty if there is no file.
    pub(super) text: String,
    pub(super) settings: Settings,
}

/// Reads the file from the command line, or else the network's own file if it exists. Otherwise returns the defaults.
/// The error is a message for the user.
pub(super) fn read(context: &Context<'_>) -> Result<Configuration, String> {
    let (path, is_named) = place(context);
    read_at(path, is_named)
}

/// A source from which a running node can reload its configuration.
pub(super) fn source(context: &Context<'_>) -> Source {
    let (path, is_named) = place(context);
    // The node may run in another working directory.
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let read = move || read_at(&path, is_named).map(|configuration| configuration.settings);
    Source { read: Rc::new(read), set_log_level: log::set_level }
}

/// The path of the configuration, and whether the file must exist.
fn place<'a>(context: &'a Context<'_>) -> (&'a Path, bool) {
    match &context.global.config {
        Some(path) => (path, true),
        None => (&context.paths.config, false),
    }
}

fn read_at(path: &Path, is_named: bool) -> Result<Configuration, String> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound && !is_named => {
            return Ok(Configuration::default());
        }
        Err(error) => return Err(format!("cannot read configuration {}: {error}", path.display())),
    };
    match config::parse(&text) {
        Ok(settings) => Ok(Configuration { text, settings }),
        Err(error) => Err(format!("in configuration {}: {error}", path.display())),
    }
}
