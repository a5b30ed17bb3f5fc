//! Checks that each row in the durability guide's tables of fault combinations names a test that exists.

use std::collections::BTreeSet;

use crate::run::{Failed, files_with_extension, read, root};

const PAGE: &str = "docs/concepts/durability.md";
const HEADING: &str = "## Fault combinations";

/// Returns one message for each row whose last cell is not the name of a test.
pub fn problems() -> Result<Vec<String>, Failed> {
    let page = read(&root().join(PAGE))?;
    let named = named_tests(&page);
    if named.is_empty() {
        return Ok(vec![format!("{PAGE} has no table under \"{HEADING}\"")]);
    }
    let mut defined = BTreeSet::new();
    for (directory, extension) in [("crates", "rs"), ("tests/system", "py")] {
        for file in files_with_extension(&root().join(directory), extension)? {
            defined.extend(defined_tests(&read(&file)?).map(str::to_owned));
        }
    }
    let missing = named.into_iter().filter(|name| !defined.contains(*name));
    Ok(missing.map(|name| format!("a fault combination in {PAGE} names \"{name}\", which is not a test")).collect())
}

/// Returns the last cell of each table row in the section, without backticks.
fn named_tests(page: &str) -> Vec<&str> {
    let section = page.lines().skip_while(|line| *line != HEADING).skip(1).take_while(|line| !line.starts_with("## "));
    let lines: Vec<&str> = section.collect();
    let tables = lines.split(|line| !line.starts_with('|'));
    // The first two lines of a table are its header.
    let rows = tables.flat_map(|table| table.iter().skip(2));
    rows.filter_map(|row| row.rsplit('|').nth(1)).map(|cell| cell.trim().trim_matches('`')).collect()
}

/// Returns the names of the tests in a Rust or Python file.
fn defined_tests(source: &str) -> impl Iterator<Item = &str> {
    source.lines().zip(source.lines().skip(1)).filter_map(|(previous, line)| {
        let rust = line.trim_start().strip_prefix("fn ").filter(|_| previous.trim() == "#[test]");
        let python = line.strip_prefix("def ").filter(|rest| rest.starts_with("test_"));
        Some(rust.or(python)?.split_once('(')?.0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_of_the_section_must_name_a_test() {
        let table = |cell: &str| format!("| Faults | Test |\n|---|---|\n| `acks=1` | {cell} |\n");
        let [before, first, empty, after] = ["`a`", "`b`", "", "`c`"].map(table);
        let page = format!("{before}\n{HEADING}\n\n{first}\n### More\n\n{empty}\n## Next\n\n{after}");
        assert_eq!(named_tests(&page), ["b", ""]);
    }

    #[test]
    fn helpers_are_not_tests() {
        let source = "\nfn helper() {}\n    #[test]\n    fn a() {}\ndef fixture():\ndef test_b(cluster):\n";
        assert_eq!(defined_tests(source).collect::<Vec<_>>(), ["a", "test_b"]);
    }
}
