//! A writer for the Prometheus and OpenMetrics text formats. It is used for metrics that are not kept in a
//! `prometheus_client` registry, and for metrics whose names must match those of other exporters.

use std::fmt::{Display, Write as _};

/// The text exposition format that a scraper requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Prometheus text format 0.0.4.
    Plain,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

impl Format {
    /// Selects the format from a request's `Accept` header. The default is the Prometheus text format.
    pub(crate) fn from_accept_header(accept: Option<&str>) -> Self {
        match accept {
            Some(accept) if accept.contains("application/openmetrics-text") => Format::OpenMetrics,
            _ => Format::Plain,
        }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Format::Plain => "text/plain; version=0.0.4; charset=utf-8",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MetricType {
    Counter,
    Gauge,
    Summary,
    /// An untyped metric. Used for gauges whose externally defined name ends in `_sum`, a suffix that is reserved for
    /// summaries and histograms.
    Unknown,
}

/// A metrics response that is being built. Each sample belongs to the most recently started metric family.
pub(super) struct Exposition {
    text: String,
    format: Format,
    name: String,
}

impl Exposition {
    pub(super) fn new(format: Format) -> Self {
        Exposition { text: String::new(), format, name: String::new() }
    }

    /// Starts a metric family by writing its `HELP` and `TYPE` lines. For a counter, `_total` is appended to `name`.
    pub(super) fn family(&mut self, name: &str, kind: MetricType, help: &str) -> &mut Self {
        let (type_name, total) = match kind {
            MetricType::Counter => ("counter", "_total"),
            MetricType::Gauge => ("gauge", ""),
            MetricType::Summary => ("summary", ""),
            MetricType::Unknown if self.format == Format::OpenMetrics => ("unknown", ""),
            MetricType::Unknown => ("untyped", ""),
        };
        self.name = format!("{name}{total}");
        let head = if self.format == Format::OpenMetrics { name } else { &self.name };
        // Writing to a `String` cannot fail, so the result is ignored here and below.
        let _ = writeln!(self.text, "# HELP {head} {help}.\n# TYPE {head} {type_name}");
        self
    }

    pub(super) fn sample(&mut self, labels: &[(&str, &dyn Display)], value: impl Display) -> &mut Self {
        self.sample_with_suffix("", labels, value)
    }

    pub(super) fn sample_with_suffix(
        &mut self,
        suffix: &str,
        labels: &[(&str, &dyn Display)],
        value: impl Display,
    ) -> &mut Self {
        self.text.push_str(&self.name);
        self.text.push_str(suffix);
        for (i, (label, value)) in labels.iter().enumerate() {
            let _ = write!(self.text, "{}{label}=\"", if i == 0 { '{' } else { ',' });
            let _ = write!(Escaped(&mut self.text), "{value}");
            self.text.push('"');
        }
        let _ = writeln!(self.text, "{} {value}", if labels.is_empty() { "" } else { "}" });
        self
    }

    /// Appends text encoded by `prometheus_client`, without its `# EOF` line and, in the Prometheus format, without its
    /// `# UNIT` lines.
    pub(super) fn append(&mut self, open_metrics: &str) {
        for line in open_metrics.lines() {
            let kept = match self.format {
                Format::OpenMetrics => line != "# EOF",
                Format::Plain => line != "# EOF" && !line.starts_with("# UNIT "),
            };
            if kept {
                self.text.push_str(line);
                self.text.push('\n');
            }
        }
    }

    pub(super) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }
}

/// Appends `_total` to counter names in `HELP` and `TYPE` lines, which converts them from OpenMetrics to the Prometheus
/// text format.
pub(super) fn with_plain_counters(open_metrics: &str) -> String {
    let counters: Vec<&str> =
        open_metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter")).collect();
    let mut text = String::with_capacity(open_metrics.len());
    for line in open_metrics.lines() {
        let head = ["# HELP ", "# TYPE "].iter().find_map(|head| Some((*head, line.strip_prefix(head)?)));
        match head.and_then(|(head, rest)| Some((head, rest.split_once(' ')?))) {
            Some((head, (name, rest))) if counters.contains(&name) => {
                let _ = writeln!(text, "{head}{name}_total {rest}");
            }
            _ => {
                let _ = writeln!(text, "{line}");
            }
        }
    }
    text
}

/// A writer that escapes backslashes, quotes and newlines in a label value.
struct Escaped<'a>(&'a mut String);

impl std::fmt::Write for Escaped<'_> {
    fn write_str(&mut self, s: &str) -> std::fmt::Result {
        for c in s.chars() {
            match c {
                '\\' => self.0.push_str("\\\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str("\\n"),
                c => self.0.push(c),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_headers_match_each_format() {
        for (format, head) in [(Format::Plain, "kafka_x_total"), (Format::OpenMetrics, "kafka_x")] {
            let mut text = Exposition::new(format);
            text.family("kafka_x", MetricType::Counter, "Xs").sample(&[("topic", &"a\"\\\n")], 3);
            text.family("kafka_y", MetricType::Gauge, "Ys").sample(&[], 4);
            let expected = format!(
                "# HELP {head} Xs.\n# TYPE {head} counter\nkafka_x_total{{topic=\"a\\\"\\\\\\n\"}} 3\n# HELP kafka_y Ys.\n\
                 # TYPE kafka_y gauge\nkafka_y 4\n"
            );
            let eof = if format == Format::OpenMetrics { "# EOF\n" } else { "" };
            assert_eq!(text.finish(), expected + eof);
        }
    }

    #[test]
    fn openmetrics_text_is_converted_to_prometheus_format() {
        let library =
            "# HELP a_b Bs.\n# TYPE a_b counter\n# UNIT a_b b\na_b_total 1\n# HELP g Gs.\n# TYPE g gauge\ng 2\n# EOF\n";
        let mut text = Exposition::new(Format::Plain);
        text.append(&with_plain_counters(library));
        assert_eq!(
            text.finish(),
            "# HELP a_b_total Bs.\n# TYPE a_b_total counter\na_b_total 1\n# HELP g Gs.\n# TYPE g gauge\ng 2\n"
        );
    }

    #[test]
    fn format_follows_the_accept_header() {
        assert_eq!(Format::from_accept_header(None), Format::Plain);
        assert_eq!(Format::from_accept_header(Some("text/plain;version=0.0.4")), Format::Plain);
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        assert_eq!(Format::from_accept_header(Some(prometheus)), Format::OpenMetrics);
    }
}
