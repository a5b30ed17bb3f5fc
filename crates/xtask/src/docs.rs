//! Generates the parts of the documentation that come from code or measured data, and checks the links between pages.

mod chart;
mod compatibility;
mod links;
mod named_tests;
mod results;

use std::fs;
use std::path::PathBuf;

pub use self::compatibility::{COLUMNS, record_outcomes};
use crate::run::{Failed, cargo, read, root, run};

/// A generated file and the contents that it should have.
type Page = (PathBuf, String);

fn pages() -> Result<Vec<Page>, Failed> {
    let mut pages = results::pages()?;
    pages.push(compatibility::page()?);
    Ok(pages)
}

/// Writes every generated page and chart.
pub fn write() -> Result<(), Failed> {
    pages()?.iter().try_for_each(write_page)?;
    // xtask links no Chronik crate, so that it compiles quickly. Tests in those crates write and check the reference
    // pages.
    run(cargo(&["test", "--quiet", "--lib", "--bin=chronik", "--test=wire", "reference_page"]).env("WRITE_PAGE", "1"))
}

/// Returns one message for each stale generated file, broken link, page that is missing from the book, and fault
/// combination or limit without its test or metric.
pub fn problems() -> Result<Vec<String>, Failed> {
    let stale = pages()?.into_iter().filter(|(path, text)| fs::read_to_string(path).ok().as_ref() != Some(text));
    let stale = stale.map(|(path, _)| format!("{} is stale: run `cargo xtask docs`", path.display()));
    Ok(stale.chain(links::problems()?).chain(named_tests::problems()?).collect())
}

fn write_page((path, text): &Page) -> Result<(), Failed> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.map_err(|e| Failed(format!("cannot write {}: {e}", path.display())))
}

/// Reads a hand-written page and fills in its generated blocks, given as pairs of name and Markdown.
fn page_with_blocks(path: &str, blocks: &[(String, String)]) -> Result<Page, Failed> {
    let path = root().join(path);
    let mut page = read(&path)?;
    for (name, block) in blocks {
        let replaced = replace_block(&page, name, block);
        page = replaced.ok_or_else(|| Failed(format!("{} has no markers for the block {name}", path.display())))?;
    }
    Ok((path, page))
}

/// Replaces the text between `<!-- NAME: begin -->` and `<!-- NAME: end -->`. Returns `None` if a marker is missing.
fn replace_block(page: &str, name: &str, block: &str) -> Option<String> {
    let begin = format!("<!-- {name}: begin -->");
    let end = format!("<!-- {name}: end -->");
    let (before, rest) = page.split_once(&begin)?;
    let (_, after) = rest.split_once(&end)?;
    Some(format!("{before}{begin}\n\n{}\n\n{end}{after}", block.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let text = replace_block("a\n<!-- x: begin -->\nold\n<!-- x: end -->\nb\n", "x", "new\n").expect("has markers");
        assert_eq!(text, "a\n<!-- x: begin -->\n\nnew\n\n<!-- x: end -->\nb\n");
        assert_eq!(replace_block(&text, "x", "new").as_ref(), Some(&text));
        assert_eq!(replace_block(&text, "y", "other"), None);
        assert_eq!(replace_block("<!-- x: end --><!-- x: begin -->", "x", "new"), None);
    }
}
