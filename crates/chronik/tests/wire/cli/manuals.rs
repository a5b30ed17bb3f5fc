//! Tests of `--version`, shell completions and man pages.

use std::process::Command;

use crate::cli::harness::Cli;

#[test]
fn version_names_the_commit_and_its_date() {
    let git = Command::new("git").args(["log", "-1", "--no-show-signature", "--abbrev=9", "--format=%h %cs"]).output();
    let is_checkout = std::path::Path::new("../../.git").exists();
    let revision = git.ok().filter(|git| is_checkout && git.status.success()).map(|git| git.stdout);
    let revision = revision.map_or("unknown commit".into(), |text| String::from_utf8_lossy(&text).trim().to_owned());
    let expected = format!("chronik {} ({revision})\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(Cli::without_broker().run_plain(0, &["--version"]).out, expected);
}

#[test]
fn bash_completes_subcommands() {
    let cli = Cli::without_broker();
    let script = cli.file("chronik.bash", &cli.run_plain(0, &["completions", "bash"]).out);
    let complete =
        r#"source "$0"; COMP_WORDS=(chronik topic desc); COMP_CWORD=2; _chronik chronik desc topic; echo $COMPREPLY"#;
    let output = Command::new("bash").args(["-c", complete, &script]).output().expect("bash should run");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "describe\n", "{output:?}");
}

#[test]
fn man_pages_cover_nested_commands() {
    let cli = Cli::without_broker();
    let dir = cli.temp_dir.join("man1");
    cli.run_plain(0, &["man-pages", &dir.display().to_string()]);
    for (page, flag) in [("chronik.1", "listen"), ("chronik-up.1", "nodes"), ("chronik-topic-create.1", "partitions")] {
        let text = std::fs::read_to_string(dir.join(page)).expect("the page should exist");
        assert!(text.contains(flag), "{page}: {text}");
    }
}
