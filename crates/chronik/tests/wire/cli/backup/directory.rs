//! Tests of the backup directory: its format, its permissions, corruption and interrupted runs.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use super::restore::produce_batch;
use super::*;
use crate::cli::harness::wait_until;
use crate::support::batch::Batch;
use crate::support::broker::binary;

/// A directory in format version 1. It must stay readable, so never change it.
const PINNED_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/wire/cli/backup/format-1");
const FIRST_MANIFEST: &str = "manifest-0000000001";

/// Returns the first manifest of a directory without the lines that differ between clusters.
fn stable_lines(dir: &str) -> Vec<String> {
    let text = fs::read_to_string(Path::new(dir).join(FIRST_MANIFEST)).unwrap();
    let varies =
        |line: &&str| ["\"cluster_id\"", "\"started_ms\"", "\"id\"", "checksum="].iter().any(|k| line.contains(k));
    text.lines().filter(|line| !varies(line)).map(str::to_owned).collect()
}

#[test]
fn pinned_directory_is_restored_and_written_again_byte_for_byte() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let cli = Cli::start_with(&[authorizer, "super.users=User:ANONYMOUS", "audit.topic.enable=false"]);
    cli.run(0, &["restore", PINNED_DIR]);
    assert_eq!(contents(&cli, "orders", "read_committed"), ["0 1 1700000000000 1 k 1 b", "0 2 1700000000000 1 k 1 c"]);
    let dir = backup_dir(&cli);
    cli.run(0, &["backup", &dir]);
    assert_eq!(stable_lines(&dir), stable_lines(PINNED_DIR));
    let read_all = |dir| record_files(dir).iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
    let batch = Batch { base_timestamp: 1_700_000_000_000, ..Batch::of(&[b"a", b"b", b"c"]) };
    assert_eq!((read_all(&dir), read_all(PINNED_DIR)), (vec![batch.encode()], vec![batch.encode()]));

    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let (dir, file) = (Path::new(&dir), &record_files(&dir)[0]);
    assert_eq!([dir, &dir.join(FIRST_MANIFEST), file].map(mode), [0o700, 0o600, 0o600]);
}

#[test]
fn any_change_to_a_file_fails_the_verification_and_the_restore() {
    let (source, target) = (Cli::start(), Cli::start());
    source.run(0, &["topic", "create", "a", "b"]);
    for (topic, value) in [("a", b"1"), ("b", b"2"), ("b", b"3")] {
        produce_batch(&source, topic, &Batch::one(value));
    }
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    let (manifest, records) = (Path::new(&dir).join(FIRST_MANIFEST), record_files(&dir).pop().unwrap());
    for file in [&manifest, &records] {
        let intact = fs::read(file).unwrap();
        let flipped = |at: usize| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat();
        // In the record file, these are the offset, the length and the leader epoch, which no batch CRC covers.
        let mut changes = vec![flipped(7), flipped(8), flipped(15), flipped(intact.len() - 1)];
        changes.extend([intact[..intact.len() / 2].to_vec(), Vec::new()]);
        changes.extend((file == &records).then(|| [&intact[..], &[0]].concat()));
        for changed in changes {
            fs::write(file, changed).unwrap();
            for error in [source.run_plain(1, &["backup", &dir, "--verify"]).err, target.run(1, &["restore", &dir]).err]
            {
                assert!(error.contains(&format!("{}: the file is corrupt", file.display())), "{error}");
            }
        }
        fs::write(file, intact).unwrap();
    }
    target.run(1, &["topic", "describe", "a"]);

    fs::remove_file(&records).unwrap();
    assert!(has_warning(&source.json(0, &["backup", &dir]), "b-0 was copied again"));
    let listed = source.run_plain(1, &["backup", &dir, "--verify", "--output", "json"]).json();
    assert!(listed[0]["result"] == "corrupt" && listed[1]["result"] == "good", "{listed}");
    target.run(0, &["restore", &dir]);
    assert_restored(&source, &target, "b");

    let newer = "{\"format\": 2}\n";
    let newer = format!("{newer}checksum={:08x}\n", crc32c::crc32c(newer.as_bytes()));
    fs::write(Path::new(&dir).join("manifest-0000000003"), newer).unwrap();
    assert!(source.run(1, &["backup", &dir]).err.contains("format version 2"));
    let other = source.temp_dir.display().to_string();
    assert!(source.run(1, &["backup", &other]).err.contains("is not a backup directory"));
    assert!(source.run(1, &["restore", &other]).err.contains("contains no complete backup"));
}

#[test]
fn interrupted_backup_leaves_the_previous_one_valid() {
    let source = Cli::start();
    source.run_with_input(0, &["produce", "t"], "first\n");
    let dir = backup_dir(&source);
    source.run(0, &["backup", &dir]);
    produce_bulk(&source, "t");

    // The file size limit fails a write as a full disk does.
    let limited = r#"trap "" XFSZ; ulimit -f 1000; exec "$0" backup "$1" --bootstrap "$2""#;
    let mut shell = std::process::Command::new("sh");
    let output = shell.args(["-c", limited]).arg(binary()).args([&dir, &source.bootstrap]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot write"), "{output:?}");
    assert_eq!((output.status.code(), record_files(&dir).len()), (Some(1), 1));

    throttle(&source, "consumer_byte_rate", true);
    let backup = source.spawn(&["backup", &dir]);
    wait_until("the backup writes records", || record_files(&dir).len() == 2);
    assert!(source.run(1, &["backup", &dir]).err.contains("another process has locked"));
    assert_eq!(backup.stop("-KILL"), -1);
    source.run_plain(0, &["backup", &dir, "--verify"]);
    assert_eq!(values(&restore_into_new_broker(&dir), "t"), ["0 first"]);

    throttle(&source, "consumer_byte_rate", false);
    let summary = source.json(0, &["backup", &dir]);
    assert!(summary["generation"] == 2 && summary["topics"][0]["new_records"] == 600, "{summary}");
    assert_restored(&source, &restore_into_new_broker(&dir), "t");
}

#[test]
fn topics_can_be_deleted_and_trimmed_during_a_backup() {
    let source = Cli::start();
    produce_bulk(&source, "a");
    produce_bulk(&source, "b");
    source.run_with_input(0, &["produce", "c"], "first\n");
    throttle(&source, "consumer_byte_rate", true);
    let dir = backup_dir(&source);
    let backup = source.spawn(&["backup", &dir, "--output", "json"]);
    wait_until("the backup writes records", || !record_files(&dir).is_empty());
    source.run(0, &["topic", "delete", "b", "c"]);
    source.run_with_input(0, &["produce", "c"], "recreated\n");
    source.run(0, &["topic", "trim", "a", "--to", "599"]);
    throttle(&source, "consumer_byte_rate", false);
    wait_until("the backup ends", || backup.out().ends_with("}\n"));
    let summary: Value = serde_json::from_str(&backup.out()).unwrap();
    assert!(["b", "c"].iter().all(|t| has_warning(&summary, &format!("topic {t} is not backed up"))), "{summary}");
    assert_eq!((record_files(&dir).len(), &summary["topics"][0]["new_records"]), (1, &1.into()));
    assert_restored(&source, &restore_into_new_broker(&dir), "a");
}

#[test]
fn links_in_the_directory_cannot_redirect_a_backup() {
    let source = Cli::start();
    source.run_with_input(0, &["produce", "t"], "first\n");
    let (dir, outside) = (backup_dir(&source), source.temp_dir.join("outside"));
    let (path, victim) = (Path::new(&dir), outside.join("0000000009/victim"));
    fs::create_dir_all(victim.parent().unwrap()).unwrap();
    fs::write(&victim, "intact").unwrap();
    fs::set_permissions(&victim, fs::Permissions::from_mode(0o644)).unwrap();
    source.run(0, &["backup", &dir]);

    for name in ["manifest-0000000002.tmp", "notes"] {
        symlink(&victim, path.join(name)).unwrap();
    }
    source.run(0, &["backup", &dir]);
    let (missing, moved) = (outside.join("missing"), source.temp_dir.join("moved"));
    let links = [("lock", &*missing), ("records", &outside), ("records/0000000003", victim.parent().unwrap())];
    for (name, target) in links {
        let link = path.join(name);
        let existed = fs::rename(&link, &moved).is_ok();
        symlink(target, &link).unwrap();
        let error = source.run(1, &["backup", &dir, "--keep", "1"]).err;
        assert!(error.contains(&format!("{name}: it is a symbolic link")), "{error}");
        fs::remove_file(&link).unwrap();
        if existed {
            fs::rename(&moved, &link).unwrap();
        }
    }
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    assert_eq!(
        (fs::read_to_string(&victim).unwrap().as_str(), mode(&victim), missing.exists()),
        ("intact", 0o644, false)
    );
    fs::hard_link(&victim, path.join("manifest-0000000003.tmp")).unwrap();
    source.run(0, &["backup", &dir]);
    assert_eq!(fs::read_to_string(&victim).unwrap(), "intact");

    let shared = [path.to_owned(), path.join("records"), path.join("records/0000000001")];
    shared.iter().for_each(|dir| fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).unwrap());
    let alias = source.temp_dir.join("alias");
    symlink(path, &alias).unwrap();
    source.run(0, &["backup", alias.to_str().unwrap()]);
    assert_eq!(shared.each_ref().map(|dir| mode(dir)), [0o700; 3]);
    source.run_plain(0, &["backup", &dir, "--verify"]);

    // Only root can change the owner of a directory.
    if chown(path, Some(fs::metadata(path).unwrap().uid() + 1), None).is_ok() {
        assert!(source.run(1, &["backup", &dir]).err.contains("it belongs to another user"));
    }
}

#[test]
fn records_of_a_generation_without_a_manifest_are_kept() {
    let source = Cli::start();
    let dir = backup_dir(&source);
    for topic in ["a", "deleted"] {
        source.run_with_input(0, &["produce", topic], "only copy\n");
        source.run(0, &["backup", &dir]);
    }
    source.run(0, &["topic", "delete", "deleted"]);
    let (manifest, moved) = (Path::new(&dir).join("manifest-0000000002"), source.temp_dir.join("moved"));
    fs::rename(&manifest, &moved).unwrap();
    assert_eq!(source.json(0, &["backup", &dir])["generation"], 3);
    fs::rename(&moved, &manifest).unwrap();
    source.run(0, &["restore", &dir, "--generation", "2", "--topic", "deleted"]);
    assert_eq!(values(&source, "deleted"), ["0 only copy"]);
}
