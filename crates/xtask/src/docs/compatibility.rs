//! Stores the outcomes of the clients' own test suites, and generates the tables of `docs/compatibility.md` from them.

use std::collections::BTreeMap;

use super::{Page, page_with_blocks, write_page};
use crate::run::{Failed, read, root};

/// The brokers under test, in column order: one Chronik node, three Chronik nodes, and Apache Kafka.
pub const COLUMNS: [&str; 3] = ["chronik", "cluster", "kafka"];
const DATA: &str = "docs/data/compatibility.tsv";
const PASSED: &str = "passed";
const SKIPPED: &str = "skipped";
const NOT_RUN: &str = "not run";

/// Each test's outcome on each broker setup, keyed by suite and test name.
type Outcomes = BTreeMap<(String, String), [String; 3]>;

/// Records new outcomes of a test suite for one broker setup (`column`), and regenerates the compatibility page.
///
/// If `is_whole_suite` is set, that setup's outcomes for all other tests of the suite are removed.
pub fn record_outcomes(
    suite: &str,
    column: &str,
    new: &BTreeMap<String, &str>,
    is_whole_suite: bool,
) -> Result<(), Failed> {
    let index = COLUMNS.iter().position(|name| *name == column).ok_or_else(|| Failed(format!("no column {column}")))?;
    let mut outcomes = load()?;
    merge(&mut outcomes, suite, index, new, is_whole_suite);
    write_page(&(root().join(DATA), to_tsv(&outcomes)))?;
    write_page(&page()?)
}

pub(super) fn page() -> Result<Page, Failed> {
    let outcomes = load()?;
    let reasons = read(&root().join("tests/compat/reasons.tsv"))?;
    let reasons = reasons.lines().filter_map(|line| line.split_once('\t')).collect();
    let blocks = [("summary".into(), summary(&outcomes)), ("failures".into(), failures(&outcomes, &reasons))];
    page_with_blocks("docs/compatibility.md", &blocks)
}

fn load() -> Result<Outcomes, Failed> {
    from_tsv(&read(&root().join(DATA))?)
}

fn from_tsv(text: &str) -> Result<Outcomes, Failed> {
    let row = |line: &str| match line.split('\t').collect::<Vec<_>>()[..] {
        [suite, test, single, cluster, kafka] => {
            Ok(((suite.to_owned(), test.to_owned()), [single, cluster, kafka].map(str::to_owned)))
        }
        _ => Err(Failed(format!("{DATA}: expected 5 columns in {line:?}"))),
    };
    text.lines().skip(1).map(row).collect()
}

fn to_tsv(outcomes: &Outcomes) -> String {
    let rows = outcomes.iter().map(|((suite, test), row)| format!("{suite}\t{test}\t{}\n", row.join("\t")));
    format!("suite\ttest\t{}\n{}", COLUMNS.join("\t"), rows.collect::<String>())
}

fn merge(outcomes: &mut Outcomes, suite: &str, column: usize, new: &BTreeMap<String, &str>, is_whole_suite: bool) {
    for (_, row) in outcomes.iter_mut().filter(|((name, _), _)| is_whole_suite && name == suite) {
        row[column] = NOT_RUN.into();
    }
    for (test, outcome) in new {
        let row = outcomes.entry((suite.to_owned(), test.clone())).or_insert_with(|| [NOT_RUN; 3].map(str::to_owned));
        row[column] = (*outcome).into();
    }
    outcomes.retain(|_, row| row.iter().any(|outcome| outcome != NOT_RUN));
}

fn is_failure(outcome: &str) -> bool {
    ![PASSED, SKIPPED, NOT_RUN].contains(&outcome)
}

fn summary(outcomes: &Outcomes) -> String {
    let mut suites: BTreeMap<&str, Vec<&[String; 3]>> = BTreeMap::new();
    for ((suite, _), row) in outcomes {
        suites.entry(suite).or_default().push(row);
    }
    let mut text =
        String::from("| Suite | Tests | Chronik, 1 node | Chronik, 3 nodes | Apache Kafka |\n|---|--:|---|---|---|\n");
    for (suite, rows) in suites {
        let cell = |column: usize| {
            let count = |matches: fn(&str) -> bool| rows.iter().filter(|row| matches(&row[column])).count();
            match (count(|outcome| outcome == PASSED), count(is_failure)) {
                (0, 0) => NOT_RUN.to_owned(),
                (passed, failed) => format!("{passed} passed, {failed} failed"),
            }
        };
        text += &format!("| {suite} | {} | {} |\n", rows.len(), [0, 1, 2].map(cell).join(" | "));
    }
    text
}

/// Returns a Markdown table of the client tests that fail against Chronik or Apache Kafka. It also includes tests that
/// pass against Kafka but are skipped against Chronik.
fn failures(outcomes: &Outcomes, reasons: &BTreeMap<&str, &str>) -> String {
    let mut text =
        String::from("| Suite | Test | 1 node | 3 nodes | Apache Kafka | Reason |\n|---|---|---|---|---|---|\n");
    for ((suite, test), row @ [single, _, kafka]) in outcomes {
        if row.iter().any(|outcome| is_failure(outcome)) || (single == SKIPPED && kafka == PASSED) {
            let cells =
                row.clone().map(|outcome| if is_failure(&outcome) { format!("**{outcome}**") } else { outcome });
            let reason = reasons.get(test.as_str()).copied().unwrap_or_default();
            text += &format!("| {suite} | `{test}` | {} | {reason} |\n", cells.join(" | "));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const TSV: &str = "suite\ttest\tchronik\tcluster\tkafka\n\
                       a\tgood\tpassed\tnot run\tpassed\n\
                       a\tslow\ttimed out\tnot run\tpassed\n\
                       b\told\tpassed\tnot run\tnot run\n";

    #[test]
    fn data_file_round_trips() {
        assert_eq!(to_tsv(&from_tsv(TSV).expect("valid")), TSV);
        assert!(from_tsv("header\na\tb\n").is_err());
    }

    #[test]
    fn whole_suite_replaces_its_column_and_partial_run_does_not() {
        let mut outcomes = from_tsv(TSV).expect("valid");
        let new = BTreeMap::from([("new".to_owned(), "failed")]);
        merge(&mut outcomes, "b", 0, &new, false);
        assert_eq!(to_tsv(&outcomes), TSV.replace("b\told", "b\tnew\tfailed\tnot run\tnot run\nb\told"));
        merge(&mut outcomes, "b", 0, &new, true);
        assert_eq!(to_tsv(&outcomes), TSV.replace("old\tpassed", "new\tfailed"));
    }

    #[test]
    fn failures_are_counted_and_listed_with_their_reason() {
        let outcomes = from_tsv(TSV).expect("valid");
        assert!(summary(&outcomes).contains("| a | 2 | 1 passed, 1 failed | not run | 2 passed, 0 failed |"));
        let text = failures(&outcomes, &BTreeMap::from([("slow", "Needs transactions.")]));
        let rows: Vec<_> = text.lines().skip(2).collect();
        assert_eq!(rows, ["| a | `slow` | **timed out** | not run | passed | Needs transactions. |"]);
    }
}
