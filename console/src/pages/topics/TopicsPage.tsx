import { useUser } from "../../api/session";
import type { Topic } from "../../api/types";
import { Button } from "../../components/Button";
import { openDialog } from "../../components/Dialog";
import { Checkbox } from "../../components/Fields";
import { Figure, TopicLink } from "../../components/Figure";
import { PageHeader } from "../../components/Layout";
import { ListTable, useList } from "../../components/List";
import { Empty } from "../../components/States";
import type { Column } from "../../components/Table";
import { byteRate, bytes, count, rate } from "../../lib/format";
import { useQuery } from "../../lib/router";
import { path } from "../../lib/url";
import { CreateTopicDialog } from "./dialogs";
import { TopicHealth } from "./Partitions";

const SECONDARY = { kind: "number", isSecondary: true } as const;
const COLUMNS: Column<Topic>[] = [
  { title: "Topic", kind: "name", sort: "name", cell: (topic) => <TopicLink name={topic.name} /> },
  { title: "Health", cell: (topic) => <TopicHealth topic={topic} /> },
  { ...SECONDARY, title: "Partitions", sort: "partitions", cell: (topic) => count(topic.partitions.total) },
  { ...SECONDARY, title: "Records", sort: "records", cell: (topic) => <Figure value={topic.records} /> },
  { title: "Size", kind: "number", sort: "bytes", cell: (topic) => <Figure value={topic.bytes} as={bytes} /> },
  {
    ...SECONDARY,
    title: "Records in",
    sort: "records_in",
    cell: ({ rates }) => <Figure value={rates?.records_in} as={rate} />,
  },
  {
    ...SECONDARY,
    title: "Bytes in",
    sort: "bytes_in",
    cell: ({ rates }) => <Figure value={rates?.bytes_in} as={byteRate} />,
  },
  {
    ...SECONDARY,
    title: "Bytes out",
    sort: "bytes_out",
    cell: ({ rates }) => <Figure value={rates?.bytes_out} as={byteRate} />,
  },
  { ...SECONDARY, title: "Groups", sort: "groups", cell: (topic) => count(topic.groups) },
  {
    title: "Actions",
    kind: "actions",
    isSecondary: true,
    cell: ({ name, operations }) =>
      operations.includes("READ") && (
        <a class="button quiet" href={path`/topics/${name}/records`} aria-label={`Find records in ${name}`}>
          Find records
        </a>
      ),
  },
];

export function TopicsPage() {
  const unhealthy = useQuery()("unhealthy") === "true";
  const list = useList<Topic>("/topics", { params: { unhealthy }, defaultSort: ["name", "asc"] });
  // CREATE on an existing topic suggests an ACL for a prefix or for all topics.
  const canCreate = useUser().can("CREATE") || list.data?.items.some((topic) => topic.operations.includes("CREATE"));
  const empty = unhealthy ? (
    <Empty icon="check" title="No topic has an offline or under-replicated partition" />
  ) : (
    <Empty title="No topics">
      {canCreate ? "Create a topic, or start a producer." : "The cluster has no topics that you may describe."}
    </Empty>
  );
  return (
    <>
      <PageHeader title="Topics" description="Sizes count one replica of each partition.">
        {canCreate && (
          <Button kind="primary" icon="plus" onClick={() => openDialog(<CreateTopicDialog />)}>
            Create topic
          </Button>
        )}
      </PageHeader>
      <ListTable
        list={list}
        noun="topics"
        actions={
          <Checkbox label="Only unhealthy" checked={unhealthy} onChange={(unhealthy) => list.update({ unhealthy })} />
        }
        columns={COLUMNS}
        rowKey={(topic) => topic.name}
        empty={empty}
      />
    </>
  );
}
