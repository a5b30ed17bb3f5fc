// A group's partitions and members.

import type { Schemas } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Checkbox } from "../../components/Fields";
import { Offset, PartitionList, PartitionName } from "../../components/Figure";
import { Card } from "../../components/Layout";
import { ListTable, useList } from "../../components/List";
import { Empty } from "../../components/States";
import { Table } from "../../components/Table";
import { useQuery } from "../../lib/router";
import { path, withQuery } from "../../lib/url";
import { lagColumns } from "./GroupList";

type GroupOffset = Schemas["GroupOffset"];

export function Offsets({ id }: { id: string }) {
  const by_lag = useQuery()("by_lag") === "true";
  const list = useList<GroupOffset>(path`/groups/${id}/offsets`, { params: { by_lag }, pageSize: 25 });
  const secondary = { kind: "number", isSecondary: true } as const;
  return (
    <ListTable
      list={list}
      title="Offsets"
      noun="offsets"
      isCompact
      actions={<Checkbox label="Most lag first" checked={by_lag} onChange={(by_lag) => list.update({ by_lag })} />}
      empty={<Empty title="No committed offsets" />}
      rowKey={(row) => `${row.topic} ${row.partition}`}
      columns={[
        { title: "Partition", kind: "name", cell: (row) => <PartitionName {...row} /> },
        {
          title: "Consumer",
          isSecondary: true,
          cell: (row) => row.client_id ?? <span class="muted">Not assigned</span>,
        },
        { ...secondary, title: "Committed offset", cell: (row) => <Committed row={row} /> },
        {
          ...secondary,
          title: "End offset",
          cell: (row) =>
            row.error ? (
              <Badge tone="critical" title={row.error}>
                Unavailable
              </Badge>
            ) : (
              <Offset value={row.end_offset} />
            ),
        },
        ...lagColumns(list.data?.items ?? []),
      ]}
    />
  );
}

/** Links to the first unread record, which is often the one that a stuck consumer cannot process. */
function Committed({ row: { topic, partition, committed_offset: offset, lag } }: { row: GroupOffset }) {
  if (!lag || offset == null) return <Offset value={offset} />;
  return (
    <a href={withQuery(path`/topics/${topic}/records`, { partition, offset })} title="Show the unread records">
      <Offset value={offset} />
    </a>
  );
}

export function Members({ members }: { members: Schemas["Member"][] }) {
  return (
    <Card title="Members">
      {members.length === 0 ? (
        <Empty icon="groups" title="The group has no members" />
      ) : (
        <Table
          label="Members"
          rows={members}
          rowKey={(member) => member.member_id}
          columns={[
            { title: "Client ID", kind: "name", cell: (member) => member.client_id },
            { title: "Assignment", cell: (member) => <PartitionList byTopic={member.assignment} /> },
            { title: "Host", isSecondary: true, cell: (member) => member.host.replace(/^\//, "") },
            members.some((member) => member.instance_id) && {
              title: "Instance ID",
              isSecondary: true,
              cell: (member) => member.instance_id,
            },
            {
              title: "Member ID",
              kind: "text",
              isSecondary: true,
              cell: (member) => <span class="mono muted">{member.member_id}</span>,
            },
          ]}
        />
      )}
    </Card>
  );
}
