//! Tests relative times, such as `-5m`, in every command that takes a time.

use crate::cli::harness::Cli;

#[test]
fn commands_accept_times_before_now() {
    let cli = Cli::start();
    let (topic, group) = (cli.name("t"), cli.name("g"));
    for (time, value) in [("-2d", "days"), ("-1h30m", "hours"), ("-10m", "minutes"), ("now", "new")] {
        cli.run_with_input(0, &["produce", &topic, "--timestamp", time], value);
    }
    let consume = |from| cli.run(0, &["consume", &topic, "-e", "--from", from]).lines();
    assert_eq!(consume("-5m"), ["new"]);
    assert_eq!(consume("@-1h"), ["minutes", "new"]);
    assert_eq!(consume("-3"), ["hours", "minutes", "new"], "a number without a unit counts offsets");
    assert_eq!(cli.json(0, &["topic", "offsets", &topic, "--at", "-1d"])[0]["offset"], 1);
    assert_eq!(cli.json(0, &["group", "reset", &group, "--topic", &topic, "--to", "-1h"])[0]["new_offset"], 2);
    assert_eq!(cli.json(0, &["topic", "trim", &topic, "--before", "-99999d"])[0]["start_offset"], 0);
    assert_eq!(cli.json(0, &["topic", "trim", &topic, "--before", "-2h"])[0]["start_offset"], 1);
    for args in [["consume", &topic, "--from", "-5x"], ["group", "reset", &group, "--to=-5x"]] {
        assert!(cli.run(2, &args).err.contains("invalid relative time"));
    }
}
