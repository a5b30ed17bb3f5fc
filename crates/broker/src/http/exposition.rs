//! A writer for the Prometheus and OpenMetrics text formats. Every metric is written through it
//! (`docs/decisions/operations.md`).

use std::fmt::{Display, Write as _};

use crate::metrics::Histogram;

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
    Histogram,
    Summary,
    /// An untyped metric. Used for gauges whose externally defined name ends in `_sum` or `_count`, which are reserved
    /// for summaries and histograms.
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
            MetricType::Histogram => ("histogram", ""),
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

    /// Writes a family that consists of one gauge without labels.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, MetricType::Gauge, help).sample(&[], value);
    }

    /// Writes a family that consists of one counter without labels.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, MetricType::Counter, help).sample(&[], value);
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

    /// Writes the buckets, the sum and the count of one histogram, in seconds.
    pub(super) fn histogram(&mut self, labels: &[(&str, &dyn Display)], histogram: &Histogram) {
        // The count is taken from the last bucket, because the two must be equal despite concurrent observations.
        let mut count = 0;
        for (bound, cumulative) in histogram.cumulative_counts() {
            let bound = bound.as_ref().map_or(&"+Inf" as &dyn Display, |seconds| seconds);
            self.sample_with_suffix("_bucket", &[labels, &[("le", bound)]].concat(), cumulative);
            count = cumulative;
        }
        self.sample_with_suffix("_sum", labels, histogram.sum().as_secs_f64());
        self.sample_with_suffix("_count", labels, count);
    }

    pub(super) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
        self.text
    }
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
    fn format_follows_the_accept_header() {
        assert_eq!(Format::from_accept_header(None), Format::Plain);
        assert_eq!(Format::from_accept_header(Some("text/plain;version=0.0.4")), Format::Plain);
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        assert_eq!(Format::from_accept_header(Some(prometheus)), Format::OpenMetrics);
    }
}
