import type { Group } from "../../api/types";
import { Badge, type Tone } from "../../components/Badge";
import { Figure, GroupLink, Meter, TopicLink } from "../../components/Figure";
import { ListTable, useList } from "../../components/List";
import { Empty } from "../../components/States";
import type { Column } from "../../components/Table";
import { count, duration, words } from "../../lib/format";

/** The lag in seconds up to which the broker's diagnosis says that a group keeps up. */
const KEEPING_UP_SECONDS = 10;
/** The smallest lag that fills a bar, so that a few records do not look alarming. */
const MIN_FULL_BAR = 100;

/** Lists all groups, or those that read `topic`, with the most lag first. */
export function GroupList({ topic }: { topic?: string }) {
  const options = topic ? { params: { topic }, prefix: "groups_", pageSize: 10 } : {};
  const list = useList<Group>("/groups", { ...options, defaultSort: ["lag", "desc"] });
  return (
    <ListTable
      list={list}
      title={topic && "Consumer groups"}
      noun="groups"
      isCompact={Boolean(topic)}
      columns={groupColumns(list.data?.items ?? [], true, !topic)}
      rowKey={(group) => group.id}
      empty={<NoGroups />}
    />
  );
}

export function groupColumns(groups: Group[], hasMembers: boolean, hasTopics = false): (Column<Group> | false)[] {
  return [
    { title: "Group", kind: "name", sort: "id", cell: (group) => <GroupLink id={group.id} /> },
    { title: "State", isSecondary: true, cell: (group) => <GroupState state={group.state} /> },
    hasTopics && { title: "Topics", isSecondary: true, cell: (group) => <Topics group={group} /> },
    hasMembers && {
      title: "Members",
      kind: "number",
      sort: "members",
      isSecondary: true,
      cell: (group) => count(group.members),
    },
    ...lagColumns(groups),
  ];
}

/** Returns the columns for the lag in records and in time. Their bars are relative to the highest lag of `rows`. */
export function lagColumns<T extends Pick<Group, "lag" | "lag_seconds">>(rows: T[]): Column<T>[] {
  const highest = Math.max(MIN_FULL_BAR, ...rows.map((row) => row.lag ?? 0));
  const isLate = (row: T) => (row.lag_seconds ?? 0) > KEEPING_UP_SECONDS;
  const records = (row: T) => (
    <span class="metered">
      <Figure value={row.lag} />
      {row.lag != null && <Meter fraction={row.lag / highest} tone={isLate(row) ? "warning" : "good"} />}
    </span>
  );
  const time = (row: T) => (
    <span class={isLate(row) ? "late" : ""}>
      <Figure value={row.lag_seconds} as={duration} />
    </span>
  );
  return [
    { title: "Lag", kind: "number", sort: "lag", cell: records },
    { title: "Time behind", kind: "number", sort: "lag_seconds", cell: time },
  ];
}

export function GroupState({ state }: { state: string }) {
  const tones: Record<string, Tone> = { Stable: "good", Empty: "neutral", Dead: "neutral" };
  return (
    <Badge tone={tones[state] ?? "warning"} dot>
      {words(state)}
    </Badge>
  );
}

export function NoGroups() {
  return (
    <Empty icon="groups" title="No consumer groups">
      A group appears here when its consumers commit offsets.
    </Empty>
  );
}

function Topics({ group: { topics, topic_count } }: { group: Group }) {
  return (
    <span class="row">
      {topics.map((name) => (
        <TopicLink key={name} name={name} />
      ))}
      {topic_count > topics.length && <span class="muted">and {count(topic_count - topics.length)} more</span>}
    </span>
  );
}
