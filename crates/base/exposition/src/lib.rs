//! Internal: Prometheus's text format, in which every service reports its metrics.

use core::fmt::{Debug, Display, Write as _};

/// A source of metrics.
pub trait Collector: Debug + Send + Sync {
    /// Appends the current values.
    fn collect(&self, text: &mut Exposition);
}

/// A page of metrics under construction.
#[derive(Debug, Default)]
pub struct Exposition(String);

impl Exposition {
    /// Appends the `HELP` and `TYPE` lines of a metric.
    pub fn head(&mut self, name: &str, kind: &str, help: &str) {
        self.push(&format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Appends one sample. `labels` is what goes between the braces.
    pub fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        if labels.is_empty() {
            self.push(&format_args!("{name} {value}\n"));
        } else {
            self.push(&format_args!("{name}{{{labels}}} {value}\n"));
        }
    }

    /// Appends a metric that has one sample and no labels.
    pub fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.head(name, kind, help);
        self.sample(name, "", value);
    }

    /// As [`one`](Self::one): a counter if the name ends in `_total`, else a gauge.
    pub fn value(&mut self, name: &str, help: &str, value: impl Display) {
        let is_counter = name.ends_with("_total");
        let kind = if is_counter { "counter" } else { "gauge" };
        self.one(name, kind, help, value);
    }

    /// Appends a preformatted line.
    pub fn line(&mut self, line: impl Display) {
        self.push(&format_args!("{line}\n"));
    }

    /// The finished page.
    #[must_use]
    pub fn into_text(self) -> String {
        self.0
    }

    fn push(&mut self, text: &impl Display) {
        let written = write!(self.0, "{text}");
        debug_assert!(written.is_ok(), "writing to a string cannot fail");
    }
}

/// A label for [`Exposition::sample`], with any text as its value.
#[must_use]
pub fn label(name: &str, value: &str) -> String {
    let value = value.replace('\\', "\\\\").replace('"', "\\\"");
    format!("{name}=\"{}\"", value.replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_escapes_its_value() {
        assert_eq!(label("peer", "a\"b\\c\n"), r#"peer="a\"b\\c\n""#);
    }
}
