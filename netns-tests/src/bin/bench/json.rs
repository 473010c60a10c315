//! Writes every measurement as a line of JSON, for further analysis.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::Path;

use serde_json::{Map, Value, json};

use crate::figure::Figures;

/// The output file; `None` if none was requested.
pub(crate) struct Lines(Option<File>);

impl Lines {
    /// # Errors
    /// Returns an error message if the file cannot be opened.
    pub(crate) fn open(path: Option<&Path>) -> Result<Self, String> {
        let open = |path: &Path| {
            let file = OpenOptions::new().create(true).append(true).open(path);
            file.map_err(|error| format!("cannot write {}: {error}", path.display()))
        };
        path.map(open).transpose().map(Self)
    }

    /// # Errors
    /// Returns an error message if the file cannot be written.
    pub(crate) fn add(
        &mut self,
        round: usize,
        peer: &str,
        measure: &str,
        figures: &Figures,
    ) -> Result<(), String> {
        let Some(file) = &mut self.0 else {
            return Ok(());
        };
        writeln!(file, "{}", line(round, peer, measure, figures)).map_err(|error| error.to_string())
    }
}

fn line(round: usize, peer: &str, measure: &str, figures: &Figures) -> Value {
    let figures: Map<String, Value> = figures
        .iter()
        .map(|(figure, value)| (figure.name().to_owned(), json!(value)))
        .collect();
    json!({ "round": round, "peer": peer, "measure": measure, "figures": figures })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figure::Figure;

    #[test]
    fn a_json_line_has_the_figure_and_its_value() {
        let told = line(1, "hopmesh", "ping", &vec![(Figure::PingP50, 80.5)]);
        assert_eq!(told["figures"]["ping p50, µs"], 80.5);
        assert_eq!(
            (&told["round"], &told["peer"], &told["measure"]),
            (&json!(1), &json!("hopmesh"), &json!("ping"))
        );
    }
}
