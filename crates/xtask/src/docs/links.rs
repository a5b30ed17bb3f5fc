//! Checks that relative links in Markdown files and the design decisions that Rust comments cite resolve, and that the
//! book's table of contents lists every page.

use std::path::Path;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::run::{Failed, files_with_extension, read, root};

/// Returns one message for each broken link or citation and each page that `docs/SUMMARY.md` does not list.
pub fn problems() -> Result<Vec<String>, Failed> {
    let book = root().join("docs");
    let summary = book.join("SUMMARY.md");
    let chapters: Vec<_> = relative_links(&read(&summary)?).iter().map(|link| book.join(link)).collect();
    let mut problems = Vec::new();
    for page in files_with_extension(&root(), "md")? {
        if page.starts_with(&book) && page != summary && !chapters.contains(&page) {
            problems.push(format!("{} is not listed in docs/SUMMARY.md", page.display()));
        }
        let broken = relative_links(&read(&page)?).into_iter().filter(|link| !resolves(&page, link));
        problems.extend(broken.map(|link| format!("{} has a broken link to {link}", page.display())));
    }
    for file in files_with_extension(&root(), "rs")? {
        let source = read(&file)?;
        let missing = cited_decisions(&source).into_iter().filter(|page| !root().join(page).exists());
        problems.extend(missing.map(|page| format!("{} cites {page}, which does not exist", file.display())));
    }
    Ok(problems)
}

fn cited_decisions(source: &str) -> Vec<&str> {
    let comments = source.lines().filter(|line| line.trim_start().starts_with("//"));
    let words = comments.flat_map(|line| line.split([' ', '`', '(', ')', ',', '#']));
    words.filter(|word| word.starts_with("docs/decisions/")).map(|word| word.trim_end_matches('.')).collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists() && (anchor.is_empty() || read(&target).is_ok_and(|text| anchors(&text).iter().any(|a| a == anchor)))
}

fn relative_links(markdown: &str) -> Vec<String> {
    let destination = |event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url.into_string()),
        _ => None,
    };
    Parser::new_ext(markdown, Options::ENABLE_TABLES).filter_map(destination).filter(|url| !url.contains(':')).collect()
}

/// Returns the anchor that mdBook and GitHub derive from each heading.
fn anchors(markdown: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    let mut heading = None;
    for event in Parser::new(markdown) {
        match (event, &mut heading) {
            (Event::Start(Tag::Heading { .. }), _) => heading = Some(String::new()),
            (Event::Text(text) | Event::Code(text), Some(anchor)) => {
                let text = text.to_lowercase().replace(' ', "-");
                anchor.extend(text.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')));
            }
            (Event::End(TagEnd::Heading(_)), _) => anchors.extend(heading.take()),
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_links_and_code_are_ignored() {
        let text = "[a](a.md#b) ![c](c.svg) [d](https://example.com) `[e](e.md)`";
        assert_eq!(relative_links(text), ["a.md#b", "c.svg"]);
    }

    #[test]
    fn only_comments_cite_decisions() {
        let source = "//! A (`docs/decisions/a.md`).\n  // See docs/decisions/b.md.\nread(docs/decisions/c.md)";
        assert_eq!(cited_decisions(source), ["docs/decisions/a.md", "docs/decisions/b.md"]);
    }

    #[test]
    fn anchors_are_lowercase_headings_without_punctuation() {
        assert_eq!(anchors("# Set `flush.mode`, then restart\ntext\n## TLS"), ["set-flushmode-then-restart", "tls"]);
    }

    #[test]
    fn missing_file_or_anchor_is_a_broken_link() {
        let readme = root().join("README.md");
        assert!(resolves(&readme, "CONTRIBUTING.md#contributing") && resolves(&readme, "#chronik"));
        assert!(!resolves(&readme, "CONTRIBUTING.md#missing") && !resolves(&readme, "missing.md"));
    }
}
