//! The text format of Prometheus, version 0.0.4. Each metric family has a help line, a type and
//! samples.

use std::fmt::{Display, Write};

/// The value of the `Content-Type` header.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A text to which metric families are added.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
}

impl Exposition {
    /// Starts a family of values that can increase and decrease. `name` contains letters and
    /// underscores.
    pub(super) fn gauge(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "gauge", help)
    }

    /// Starts a family of values that only increase, and start at zero with the daemon. `name` ends
    /// in `_total`.
    pub(super) fn counter(&mut self, name: &'static str, help: &str) -> Family<'_> {
        self.family(name, "counter", help)
    }

    /// Starts a family of any type.
    pub(super) fn family<'a>(&'a mut self, name: &'a str, kind: &str, help: &str) -> Family<'a> {
        let _infallible = write!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
        Family {
            text: &mut self.text,
            name,
        }
    }

    /// Returns the complete text.
    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// A metric family to which samples are added.
pub(super) struct Family<'a> {
    text: &'a mut String,
    name: &'a str,
}

impl Family<'_> {
    /// Adds the only sample, without labels.
    pub(super) fn value(mut self, value: impl Display) {
        self.sample(&[], value);
    }

    /// Adds one sample for each value of `label`.
    pub(super) fn by<'a>(
        mut self,
        label: &str,
        samples: impl IntoIterator<Item = (&'a str, impl Display)>,
    ) {
        for (label_value, value) in samples {
            self.sample(&[(label, label_value)], value);
        }
    }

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
    value
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_use_the_prometheus_text_format() {
        let mut exposition = Exposition::default();
        exposition.counter("a_total", "All of a.").value(7);
        let mut family = exposition.gauge("b_seconds", "How long.");
        family.sample(&[("peer", "x\"y\\z\n"), ("kind", "hop")], 0.25);
        assert_eq!(
            exposition.finish(),
            "# HELP a_total All of a.\n# TYPE a_total counter\na_total 7\n\
             # HELP b_seconds How long.\n# TYPE b_seconds \
             gauge\nb_seconds{peer=\"x\\\"y\\\\z\\n\",kind=\"hop\"} 0.25\n"
        );
    }
}
