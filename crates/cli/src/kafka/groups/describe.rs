//! The output of `kafka-consumer-groups --describe`: tables of offsets, members or group state.

use chronik_admin::groups::{PartitionProgress, group_progress};
use chronik_admin::join;
use chronik_client::{Client, GroupDescription, MemberDescription, TopicPartition, group_by_topic};

use super::Args;
use crate::error::CliError;
use crate::report::print_line;

const NONE: &str = "-";
/// The default minimum column width, in characters.
const MIN_WIDTH: usize = 15;
/// The maximum width to which cells are padded, so that one long cell does not enlarge every row.
const MAX_WIDTH: usize = 1_000;

pub async fn run(client: &mut Client, args: &Args, group: &GroupDescription) -> Result<(), CliError> {
    match group.state.as_str() {
        "Empty" => eprintln!("\nConsumer group '{}' has no active members.", group.group),
        "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" => {
            eprintln!("\nWarning: Consumer group '{}' is rebalancing.", group.group);
        }
        _ => {}
    }
    let lines = if args.members {
        member_lines(group, args.verbose)
    } else if args.state.is_some() {
        let metadata = client.metadata(Some(&[]), false).await?;
        let broker = metadata.brokers.iter().find(|broker| broker.id == group.coordinator);
        state_lines(group, &broker.map(|broker| broker.address.to_string()).unwrap_or_default(), args.verbose)
    } else {
        offset_lines(group, &group_progress(client, group).await?, args.verbose)
    };
    print_line("")?;
    lines.iter().try_for_each(|text| print_line(text))
}

/// A table column as (header, minimum width, cells).
type Column = (&'static str, usize, Vec<String>);

/// Formats columns as lines of text. Every column but the last is padded to its longest cell or its minimum width,
/// whichever is greater.
fn table(columns: &[Column]) -> Vec<String> {
    let column_width = |(header, min_width, cells): &Column| {
        let longest = cells.iter().map(String::len).max().unwrap_or(0);
        longest.max(header.len()).max(*min_width).min(MAX_WIDTH)
    };
    let (last, rest) = columns.split_last().map_or((None, columns), |(last, rest)| (Some(last), rest));
    let widths: Vec<usize> = rest.iter().map(column_width).collect();
    let row = |text_of: &dyn Fn(&Column) -> String| {
        let padded = rest.iter().zip(&widths).map(|(column, width)| format!("{:<width$} ", text_of(column)));
        padded.chain(last.map(text_of)).collect::<String>()
    };
    let count = columns.iter().map(|(_, _, cells)| cells.len()).max().unwrap_or(0);
    let cells = (0..count).map(|index| row(&|(_, _, cells)| cells.get(index).cloned().unwrap_or_default()));
    [row(&|(header, _, _)| (*header).to_owned())].into_iter().chain(cells).collect()
}

fn or_none(number: Option<impl ToString>) -> String {
    number.map_or(NONE.to_owned(), |number| number.to_string())
}

fn state_lines(group: &GroupDescription, address: &str, verbose: bool) -> Vec<String> {
    let one = |text: String| vec![text];
    let protocol = if group.protocol.is_empty() { NONE } else { &group.protocol };
    let mut columns = vec![
        ("GROUP", MIN_WIDTH, one(group.group.clone())),
        ("COORDINATOR (ID)", 25, one(format!("{address}  ({})", group.coordinator))),
        ("ASSIGNMENT-STRATEGY", 20, one(protocol.to_owned())),
        ("STATE", 20, one(group.state.clone())),
    ];
    if verbose {
        columns.push(("GROUP-EPOCH", MIN_WIDTH, one(or_none(group.epochs.map(|epochs| epochs.0)))));
        columns.push(("TARGET-ASSIGNMENT-EPOCH", 25, one(or_none(group.epochs.map(|epochs| epochs.1)))));
    }
    columns.push(("#MEMBERS", 0, one(group.members.len().to_string())));
    table(&columns)
}

fn member_lines(group: &GroupDescription, verbose: bool) -> Vec<String> {
    let cells = |field: &dyn Fn(&MemberDescription) -> String| group.members.iter().map(field).collect::<Vec<_>>();
    let mut columns = vec![
        ("GROUP", MIN_WIDTH, cells(&|_| group.group.clone())),
        ("CONSUMER-ID", MIN_WIDTH, cells(&|m| m.member_id.clone())),
    ];
    if group.members.iter().any(|m| m.instance_id.is_some()) {
        columns.push(("GROUP-INSTANCE-ID", 17, cells(&|m| m.instance_id.clone().unwrap_or_default())));
    }
    columns.push(("HOST", MIN_WIDTH, cells(&|m| m.host.clone())));
    columns.push(("CLIENT-ID", MIN_WIDTH, cells(&|m| m.client_id.clone())));
    columns.push(("#PARTITIONS", MIN_WIDTH, cells(&|m| m.assignment.len().to_string())));
    if verbose {
        columns.push(("CURRENT-EPOCH", MIN_WIDTH, cells(&|m| or_none(m.target.as_ref().map(|target| target.0)))));
        columns.push(("CURRENT-ASSIGNMENT", 20, cells(&|m| format_assignment(&m.assignment))));
        let epoch = group.epochs.map(|epochs| epochs.1);
        columns.push(("TARGET-EPOCH", MIN_WIDTH, cells(&|_| or_none(epoch))));
        columns.push((
            "TARGET-ASSIGNMENT",
            20,
            cells(&|m| format_assignment(m.target.as_ref().map_or(&[], |target| &target.1))),
        ));
    }
    table(&columns)
}

/// Formats an assignment as `t:0,1;u:0`, or as `-` if it is empty.
fn format_assignment(partitions: &[TopicPartition]) -> String {
    let text = |(topic, mut partitions): (String, Vec<i32>)| {
        partitions.sort_unstable();
        format!("{topic}:{}", join(partitions, ","))
    };
    if partitions.is_empty() { NONE.to_owned() } else { join(group_by_topic(partitions).into_iter().map(text), ";") }
}

fn offset_lines(group: &GroupDescription, progress: &[PartitionProgress], verbose: bool) -> Vec<String> {
    // Members without assigned partitions are listed after the partition rows.
    let idle: Vec<&MemberDescription> = group.members.iter().filter(|m| m.assignment.is_empty()).collect();
    let cells = |field: &dyn Fn(&PartitionProgress) -> String| {
        progress.iter().map(field).chain(idle.iter().map(|_| NONE.to_owned())).collect::<Vec<_>>()
    };
    let members = |field: fn(&MemberDescription) -> &String| {
        let assigned = progress.iter().map(|p| p.member.as_ref().map_or(NONE.to_owned(), |m| field(m).clone()));
        assigned.chain(idle.iter().map(|m| field(m).clone())).collect::<Vec<_>>()
    };
    let mut columns = vec![
        ("GROUP", MIN_WIDTH, vec![group.group.clone(); progress.len() + idle.len()]),
        ("TOPIC", MIN_WIDTH, cells(&|p| p.topic.clone())),
        ("PARTITION", 10, cells(&|p| p.partition.to_string())),
    ];
    if verbose {
        columns.push(("LEADER-EPOCH", MIN_WIDTH, cells(&|p| or_none(p.leader_epoch))));
    }
    columns.push(("CURRENT-OFFSET", MIN_WIDTH, cells(&|p| or_none(p.current))));
    columns.push(("LOG-END-OFFSET", MIN_WIDTH, cells(&|p| or_none(p.end.as_ref().ok()))));
    columns.push(("LAG", MIN_WIDTH, cells(&|p| or_none(p.lag()))));
    columns.push(("CONSUMER-ID", MIN_WIDTH, members(|m| &m.member_id)));
    columns.push(("HOST", MIN_WIDTH, members(|m| &m.host)));
    columns.push(("CLIENT-ID", 0, members(|m| &m.client_id)));
    table(&columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> GroupDescription {
        let member = MemberDescription {
            member_id: "3B65m-fRRwKflrd6ydEpEg".into(),
            instance_id: None,
            client_id: "me".into(),
            host: "/127.0.0.1".into(),
            assignment: vec![("t".into(), 1), ("t".into(), 0), ("u".into(), 0)],
            target: Some((1, vec![("t".into(), 0)])),
        };
        GroupDescription {
            group: "k".into(),
            group_type: "consumer",
            state: "Stable".into(),
            protocol_type: "consumer".into(),
            protocol: "uniform".into(),
            coordinator: 1,
            epochs: Some((2, 1)),
            members: vec![member],
        }
    }

    // The expected lines were captured from Apache Kafka 4.3.1, with trailing spaces removed.

    #[test]
    fn offsets_table_matches_kafka() {
        let empty = GroupDescription { group: "rg".into(), members: Vec::new(), ..group() };
        let (topic, end, member) = ("r.1".into(), Ok(4), None);
        let progress = [PartitionProgress { topic, partition: 0, current: Some(1), leader_epoch: None, end, member }];
        let expect = [
            "GROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG             \
             CONSUMER-ID     HOST            CLIENT-ID",
            "rg              r.1             0          1               4               3               \
             -               -               -",
        ];
        assert_eq!(offset_lines(&empty, &progress, false), expect);
        let expect = [
            "GROUP           TOPIC           PARTITION  LEADER-EPOCH    CURRENT-OFFSET  LOG-END-OFFSET  \
             LAG             CONSUMER-ID     HOST            CLIENT-ID",
            "rg              r.1             0          -               1               4               \
             3               -               -               -",
        ];
        assert_eq!(offset_lines(&empty, &progress, true), expect);
    }

    #[test]
    fn members_table_matches_kafka() {
        let expect = [
            "GROUP           CONSUMER-ID            HOST            CLIENT-ID       #PARTITIONS",
            "k               3B65m-fRRwKflrd6ydEpEg /127.0.0.1      me              3",
        ];
        assert_eq!(member_lines(&group(), false), expect);
        let expect = [
            "GROUP           CONSUMER-ID            HOST            CLIENT-ID       #PARTITIONS     CURRENT-EPOCH   \
             CURRENT-ASSIGNMENT   TARGET-EPOCH    TARGET-ASSIGNMENT",
            "k               3B65m-fRRwKflrd6ydEpEg /127.0.0.1      me              3               1               \
             t:0,1;u:0            1               t:0",
        ];
        assert_eq!(member_lines(&group(), true), expect);
    }

    #[test]
    fn long_cell_is_printed_in_full_and_does_not_enlarge_other_rows() {
        let lines = table(&[("A", 0, vec!["x".repeat(70_000)]), ("B", 0, vec!["y".to_owned()])]);
        assert_eq!(lines.iter().map(String::len).collect::<Vec<_>>(), [MAX_WIDTH + 2, 70_002]);
    }

    #[test]
    fn state_table_matches_kafka() {
        let expect = [
            "GROUP           COORDINATOR (ID)          ASSIGNMENT-STRATEGY  STATE                GROUP-EPOCH     \
             TARGET-ASSIGNMENT-EPOCH   #MEMBERS",
            "k               127.0.0.1:19392  (1)      uniform              Stable               2               \
             1                         1",
        ];
        assert_eq!(state_lines(&group(), "127.0.0.1:19392", true), expect);
    }
}
