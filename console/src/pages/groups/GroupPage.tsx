import { request } from "../../api/http";
import { useLive } from "../../api/live";
import type { Group, GroupDetails, Schemas } from "../../api/types";
import type { Tone } from "../../components/Badge";
import { Button } from "../../components/Button";
import { Chart, RangePicker } from "../../components/Chart";
import { confirmAction, openDialog } from "../../components/Dialog";
import { Card, PageHeader, Tabs } from "../../components/Layout";
import { useList } from "../../components/List";
import { Settings } from "../../components/Settings";
import { Loaded, Notice } from "../../components/States";
import { Timeline, type TimelineEvent } from "../../components/Timeline";
import { compact, count, duration, plural } from "../../lib/format";
import { navigate } from "../../lib/router";
import { path } from "../../lib/url";
import { GroupState } from "./GroupList";
import { Members, Offsets } from "./Progress";
import { ResetDialog } from "./ResetDialog";

const HISTORY_STEP_MS = 10_000;
const SECOND_INCREMENTS = [
  0.1, 0.5, 1, 2, 5, 10, 30, 60, 120, 300, 600, 1800, 3600, 10_800, 43_200, 86_400, 864e3, 864e4, 864e5,
];
const DIAGNOSES: Record<Schemas["LagStatus"], [title: string, tone: Tone]> = {
  keeping_up: ["Keeping up", "good"],
  catching_up: ["Catching up", "accent"],
  behind: ["Behind", "warning"],
  falling_behind: ["Falling behind", "warning"],
  stuck: ["Stuck", "critical"],
  rebalancing: ["Rebalancing", "accent"],
  no_consumer: ["No consumer is running", "warning"],
  unknown: ["The lag is unknown", "neutral"],
};

export function GroupPage({ id, tab }: { id: string; tab?: string }) {
  const base = path`/groups/${id}`;
  const live = useLive<GroupDetails>(base);
  const group = live.data;
  const can = (operation: string) => group?.operations.includes(operation) ?? false;
  return (
    <>
      <PageHeader
        title={id}
        parent={["Groups", "/groups"]}
        badges={group && <GroupState state={group.summary.state} />}
        description={group && describe(group)}
      >
        {can("DELETE") && (
          <Button kind="danger" onClick={() => confirmDeletion(id)}>
            Delete
          </Button>
        )}
        {can("READ") && (
          <Button kind="primary" icon="reset" onClick={() => openDialog(<ResetDialog id={id} />)}>
            Reset offsets
          </Button>
        )}
      </PageHeader>
      <Loaded live={live}>
        {(group) => (
          <>
            {can("DESCRIBE_CONFIGS") && (
              <Tabs
                tabs={[
                  ["Overview", base],
                  ["Settings", `${base}/settings`],
                ]}
              />
            )}
            {tab === "settings" ? (
              <Settings kind="group" name={id} operations={group.operations} />
            ) : (
              <Overview group={group} />
            )}
          </>
        )}
      </Loaded>
    </>
  );
}

function describe({ summary, group_type, assignor, coordinator }: GroupDetails): string {
  const parts = [plural(summary.members, "member"), `${group_type} protocol`, assignor && `${assignor} assignor`];
  return [...parts, `coordinated by node ${coordinator}`].filter(Boolean).join(" · ");
}

function Overview({ group: { summary, diagnosis, members } }: { group: GroupDetails }) {
  const { id, lag, lag_seconds } = summary;
  const [status, tone] = DIAGNOSES[diagnosis.status];
  const amount = lag
    ? `: ${plural(lag, "unread record")}${lag_seconds ? `, the oldest appended ${duration(lag_seconds)} ago` : ""}`
    : "";
  const rebalances = useList<TimelineEvent>("/timeline", {
    params: { group: id, kind: "rebalance" },
    prefix: "rebalances_",
    pageSize: 10,
  });
  return (
    <>
      <Notice tone={tone} title={status + amount}>
        {diagnosis.explanation}
      </Notice>
      <LagHistory group={summary} />
      <Offsets id={id} />
      <Members members={members} />
      <Timeline list={rebalances} title="Rebalances" hasOneSubject />
    </>
  );
}

function LagHistory({ group }: { group: Group }) {
  const live = useLive<Schemas["GroupHistory"]>(path`/groups/${group.id}/history`);
  const records = (value: number) => (value < 100_000 && Number.isInteger(value) ? count(value) : compact(value));
  return (
    <Card
      title="Lag over time"
      description="Time counts from when the broker appended the oldest unread record, not from its timestamp."
      actions={<RangePicker />}
    >
      <Loaded live={live}>
        {({ time_ms, lag, lag_seconds }) => {
          const axis = { timesMs: time_ms, stepMs: HISTORY_STEP_MS };
          return (
            <div class="charts">
              <Chart
                {...axis}
                title="Lag in records"
                format={records}
                series={[{ label: "unread", values: lag, current: group.lag }]}
              />
              <Chart
                {...axis}
                title="Lag in time"
                format={duration}
                increments={SECOND_INCREMENTS}
                series={[{ label: "behind", values: lag_seconds, current: group.lag_seconds }]}
              />
            </div>
          );
        }}
      </Loaded>
    </Card>
  );
}

function confirmDeletion(id: string) {
  confirmAction({
    action: "Delete group",
    consequence: (
      <>
        This permanently deletes <b>{id}</b> and its committed offsets. The group must have no members. A consumer that
        joins later starts at its <code>auto.offset.reset</code> position.
      </>
    ),
    perform: async () => {
      await request("DELETE", path`/groups/${id}`);
      navigate("/groups");
      return `Deleted the group ${id}.`;
    },
  });
}
