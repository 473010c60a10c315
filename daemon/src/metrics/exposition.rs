//! The text format of Prometheus, version 0.0.4. Each metric family has a help line, a type and samples.

use std::fmt::{Display, Write};

/// The value of the `Content-Type` header.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The type of a metric family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MetricType {
    /// Only increases, and starts at zero with the daemon.
    Counter,
    /// The current value, which can increase and decrease.
    Gauge,
}

/// A text to which metric families are added.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
}

impl Exposition {
    /// Starts a metric family. `name` contains letters and underscores; the name of a counter ends in `_total`.
    pub(super) fn family(&mut self, name: &'static str, kind: MetricType, help: &'static str) -> Family<'_> {
        let kind = match kind {
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
        };
        let _infallible = write!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        Family { text: &mut self.text, name }
    }

    /// Adds a metric family with one sample and no labels.
    pub(super) fn single(
        &mut self,
        name: &'static str,
        kind: MetricType,
        help: &'static str,
        value: impl Display,
    ) {
        self.family(name, kind, help).sample(&[], value);
    }

    /// Returns the complete text.
    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// A metric family to which samples are added.
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'static str,
}

impl Family<'_> {
    /// Adds a sample. `value` is an integer or a finite float.
    pub(super) fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(self.name);
        for (number, (label, value)) in labels.iter().enumerate() {
            let before = if number == 0 { '{' } else { ',' };
            let _infallible = write!(self.text, "{before}{label}=\"{}\"", escaped(value));
        }
        if !labels.is_empty() {
            self.text.push('}');
        }
        let _infallible = writeln!(self.text, " {value}");
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_use_the_prometheus_text_format() {
        let mut exposition = Exposition::default();
        exposition.single("a_total", MetricType::Counter, "All of a.", 7);
        let mut family = exposition.family("b_seconds", MetricType::Gauge, "How long.");
        family.sample(&[("peer", "x\"y\\z\n"), ("kind", "hop")], 0.25);
        assert_eq!(
            exposition.finish(),
            "# HELP a_total All of a.\n# TYPE a_total counter\na_total 7\n\
             # HELP b_seconds How long.\n# TYPE b_seconds gauge\nb_seconds{peer=\"x\\\"y\\\\z\\n\",kind=\"hop\"} 0.25\n"
        );
    }
}
