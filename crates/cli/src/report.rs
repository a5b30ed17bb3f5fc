//! Command output: rows that are printed as a table or as JSON, with an optional error for each row.

use std::io::{self, Write};

use chronik_admin::join;
use chronik_client::{ApiError, ClientError};
use comfy_table::{CellAlignment, Table, presets};
use indicatif::HumanBytes;
use serde_json::{Map, Value, json};

use crate::error::CliError;

/// The output format of a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Output {
    /// Human-readable table
    #[default]
    Table,
    /// Machine-readable JSON
    Json,
}

/// The result rows of a command, one for each item such as a topic or partition. In JSON, each row is an object whose
/// `error` field is null or describes the item's failure.
pub struct Report {
    columns: &'static [&'static str],
    rows: Vec<Row>,
    /// Whether the table shows the columns whose names end in `_bytes` with units.
    has_size_units: bool,
}

struct Row {
    cells: Vec<Value>,
    error: Option<Value>,
    /// The number of leading cells that identify the row's subject (such as topic and partition) in an error message.
    id_cells: usize,
    /// Whether the row has data for all columns. Rows of failed items do not, and are omitted from the table.
    has_data: bool,
}

impl Report {
    /// Creates an empty report. The column names are used as JSON keys and, in uppercase, as table headers.
    pub fn new(columns: &'static [&'static str]) -> Self {
        Report { columns, rows: Vec::new(), has_size_units: false }
    }

    /// Makes the table show each column named `NAME_bytes` as `NAME`, with units such as MiB. JSON keeps the bytes.
    pub fn with_size_units(self) -> Self {
        Report { has_size_units: true, ..self }
    }

    /// Appends a row for a successful item. `cells` must contain one value for each column.
    pub fn add_row(&mut self, cells: Vec<Value>) {
        debug_assert_eq!(cells.len(), self.columns.len(), "a row must have one cell for each column");
        self.rows.push(Row { cells, error: None, id_cells: 1, has_data: true });
    }

    /// Attaches an error to the last row. The row stays in the table but counts as a failure.
    pub fn mark_unhealthy(&mut self, reason: &str) {
        if let Some(row) = self.rows.last_mut() {
            row.error = Some(reason_json(reason));
        }
    }

    /// Appends a row for an item that failed with a Kafka error. `cells` are the leading cells that identify the item;
    /// the remaining cells are null.
    pub fn add_api_error(&mut self, cells: Vec<Value>, error: &ApiError) {
        self.push_failed(cells, error_json(error));
    }

    /// Appends a row for an item that failed without a Kafka error code. `cells` are the leading cells that identify
    /// the item.
    pub fn add_failure(&mut self, cells: Vec<Value>, reason: &str) {
        self.push_failed(cells, reason_json(reason));
    }

    /// Appends the row of an item that `cells` identify, with the remaining cells or the error from `result`. A lost
    /// connection also becomes a row, so that the report still shows what the command has already changed.
    pub(crate) fn add_result<const N: usize>(
        &mut self,
        cells: Vec<Value>,
        result: Result<[Value; N], impl Into<ClientError>>,
    ) {
        match result.map_err(Into::<ClientError>::into) {
            Ok(rest) => self.add_row(cells.into_iter().chain(rest).collect()),
            Err(ClientError::Api(e)) => self.add_api_error(cells, &e),
            Err(e) => self.add_failure(cells, &e.to_string()),
        }
    }

    fn push_failed(&mut self, mut cells: Vec<Value>, error: Value) {
        let id_cells = cells.len();
        cells.resize(self.columns.len(), Value::Null);
        self.rows.push(Row { cells, error: Some(error), id_cells, has_data: false });
    }

    /// Returns whether the report has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Prints the report to standard output. In table format, the errors of failed items go to standard error.
    ///
    /// # Errors
    ///
    /// Returns [`CliError::ItemsFailed`] if any row has an error, or [`CliError::Io`] if the output cannot be written.
    pub fn print(self, output: Output) -> Result<(), CliError> {
        match output {
            Output::Json => print_json(&self.json())?,
            Output::Table => self.print_table()?,
        }
        self.result()
    }

    /// Prints the table and the errors of its rows. Fails only if the output cannot be written.
    pub(crate) fn print_table(&self) -> Result<(), CliError> {
        let mut out = io::stdout().lock();
        write!(out, "{}", self.table())?;
        out.flush()?;
        for row in &self.rows {
            if let Some(error) = &row.error {
                eprintln!("chronik: {}: {}", item_name(&row.cells[..row.id_cells]), error_text(error));
            }
        }
        Ok(())
    }

    /// Returns the number of rows that have an error.
    pub fn failure_count(&self) -> usize {
        self.rows.iter().filter(|row| row.error.is_some()).count()
    }

    /// Returns the overall result of the report without printing it.
    ///
    /// # Errors
    ///
    /// Returns [`CliError::ItemsFailed`] if any row has an error.
    pub fn result(&self) -> Result<(), CliError> {
        check_failures(self.failure_count())
    }

    /// Returns the rows as a JSON array of objects, each with one key per column and an `error` key.
    pub fn json(&self) -> Value {
        let object = |row: &Row| {
            let fields = self.columns.iter().zip(&row.cells).map(|(key, cell)| ((*key).to_owned(), cell.clone()));
            let mut object: Map<String, Value> = fields.collect();
            object.insert("error".into(), row.error.clone().unwrap_or(Value::Null));
            Value::Object(object)
        };
        Value::Array(self.rows.iter().map(object).collect())
    }

    /// Formats the rows as a table with a header line, omitting the rows of failed items (such as a topic that was not
    /// found). Returns an empty string if every row of a non-empty report is omitted.
    pub fn table(&self) -> String {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING);
        let size_name = |column: &'static str| column.strip_suffix("_bytes").filter(|_| self.has_size_units);
        let names = self.columns.iter().map(|column| size_name(column).unwrap_or(column));
        table.set_header(names.map(|name| name.to_uppercase().replace('_', "-")));
        let visible_rows: Vec<_> = self.rows.iter().filter(|row| row.has_data).map(|row| &row.cells).collect();
        if visible_rows.is_empty() && !self.rows.is_empty() {
            return String::new();
        }
        for (index, column) in table.column_iter_mut().enumerate() {
            let is_numeric =
                visible_rows.iter().all(|cells| cells.get(index).is_none_or(|c| c.is_number() || c.is_null()));
            column.set_padding((0, 2));
            column.set_cell_alignment(if is_numeric { CellAlignment::Right } else { CellAlignment::Left });
        }
        for cells in visible_rows {
            table.add_row(self.columns.iter().zip(cells).map(|(column, cell)| match size_name(column) {
                Some(_) => format_size(cell.as_u64()),
                None => format_cell(cell),
            }));
        }
        let lines: Vec<String> = table.lines().map(|line| line.trim_end().to_owned() + "\n").collect();
        lines.concat()
    }
}

/// Returns `Ok` if `failures` is zero, and [`CliError::ItemsFailed`] otherwise.
pub fn check_failures(failures: usize) -> Result<(), CliError> {
    if failures == 0 { Ok(()) } else { Err(CliError::ItemsFailed(failures)) }
}

/// Formats a JSON value as a table cell: `-` for null, and comma-separated elements for an array.
pub fn format_cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(format_cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Formats a number of bytes with a unit, such as `1.50 MiB`, or as `-` if it is unknown.
pub fn format_size(bytes: Option<u64>) -> String {
    bytes.map_or("-".into(), |bytes| HumanBytes(bytes).to_string())
}

fn item_name(cells: &[Value]) -> String {
    cells.iter().filter(|cell| !cell.is_null()).map(format_cell).collect::<Vec<_>>().join(" ")
}

fn reason_json(reason: &str) -> Value {
    json!({ "code": null, "name": null, "message": reason })
}

fn error_json(error: &ApiError) -> Value {
    json!({ "code": error.code, "name": error.name(), "message": error.message })
}

fn error_text(error: &Value) -> String {
    let parts = ["name", "message"].iter().filter_map(|key| error[key].as_str());
    parts.collect::<Vec<_>>().join(": ")
}

/// Formats partition indexes as `partition 1` or `partitions 0, 2`.
pub fn partition_list(partitions: &[i32]) -> String {
    format!("partition{} {}", if partitions.len() == 1 { "" } else { "s" }, join(partitions, ", "))
}

/// Prints one line to standard output. Unlike `println!`, returns an error instead of panicking if the pipe is closed.
pub fn print_line(text: &str) -> Result<(), CliError> {
    Ok(writeln!(io::stdout().lock(), "{text}")?)
}

/// Prints a JSON object, or a table with one row for each of its fields.
pub fn print_fields(object: &Value, output: Output) -> Result<(), CliError> {
    if output == Output::Json {
        return print_json(object);
    }
    let mut report = Report::new(&["what", "value"]);
    for (key, value) in object.as_object().into_iter().flatten() {
        report.add_row(vec![json!(key), json!(format_cell(value))]);
    }
    report.print_table()
}

/// Pretty-prints a JSON document to standard output.
///
/// # Errors
///
/// Returns [`CliError::Io`] if the output cannot be written.
pub fn print_json(value: &Value) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    writeln!(out, "{value:#}")?;
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_protocol::error::ErrorCode;

    #[test]
    fn table_aligns_columns_and_omits_failed_rows() {
        let mut report = Report::new(&["topic", "end_offset"]);
        report.add_row(vec![json!("a-long-name"), json!(7)]);
        report.add_row(vec![json!("b"), json!(123_456)]);
        report.add_api_error(vec![json!("c")], &ErrorCode::UnknownTopicOrPartition.into());
        assert_eq!(report.table(), "TOPIC        END-OFFSET\na-long-name           7\nb                123456\n");
        let json = report.json();
        assert_eq!(json[0]["end_offset"], json!(7));
        assert_eq!(json[0]["error"], Value::Null);
        assert_eq!(json[2]["error"]["name"], json!("UNKNOWN_TOPIC_OR_PARTITION"));
    }

    #[test]
    fn header_is_printed_if_empty_but_not_if_all_rows_failed() {
        let mut report = Report::new(&["topic", "end_offset"]);
        assert_eq!(report.table(), "TOPIC  END-OFFSET\n");
        report.add_api_error(vec![json!("c")], &ErrorCode::UnknownTopicOrPartition.into());
        assert_eq!(report.table(), "");
    }

    #[test]
    fn unhealthy_row_is_shown_and_counts_as_failure() {
        let mut report = Report::new(&["broker", "free_bytes"]);
        report.add_row(vec![json!(1), json!(0)]);
        report.mark_unhealthy("full");
        assert_eq!(report.table(), "BROKER  FREE-BYTES\n     1           0\n");
        assert_eq!(report.json()[0]["error"]["message"], json!("full"));
        assert!(matches!(report.result(), Err(CliError::ItemsFailed(1))));
    }
}
