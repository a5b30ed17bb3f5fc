import { useLive } from "../../api/live";
import type { Topic } from "../../api/types";
import { Button } from "../../components/Button";
import { openDialog } from "../../components/Dialog";
import { Figure } from "../../components/Figure";
import { Card, PageHeader, Stats, Tabs } from "../../components/Layout";
import { useList } from "../../components/List";
import { Settings } from "../../components/Settings";
import { Loaded, NotPermitted } from "../../components/States";
import { Timeline, type TimelineEvent } from "../../components/Timeline";
import { byteRate, bytes, count, rate } from "../../lib/format";
import { path } from "../../lib/url";
import { GroupList } from "../groups/GroupList";
import { ProduceDialog } from "../records/ProduceDialog";
import { SingleRecord } from "../records/RecordDetails";
import { RecordsTab } from "../records/RecordsTab";
import { AddPartitionsDialog, confirmTopicDeletion } from "./dialogs";
import { Partitions, TopicHealth } from "./Partitions";

/** `rest` has the segments of the path after the topic's name. */
export function TopicPage({ name, rest }: { name: string; rest: string[] }) {
  const base = path`/topics/${name}`;
  const live = useLive<Topic>(base);
  const can = (operation: string) => live.data?.operations.includes(operation) ?? false;
  return (
    <>
      <PageHeader title={name} parent={["Topics", "/topics"]} badges={live.data && <TopicHealth topic={live.data} />}>
        {live.data && <Actions topic={live.data} />}
      </PageHeader>
      <Loaded live={live}>
        {(topic) => (
          <>
            <Tabs
              tabs={[
                ["Overview", base],
                can("READ") && ["Records", `${base}/records`],
                can("DESCRIBE_CONFIGS") && ["Settings", `${base}/settings`],
                ["Changes", `${base}/changes`],
              ]}
            />
            <Tab topic={topic} rest={rest} />
          </>
        )}
      </Loaded>
    </>
  );
}

function Actions({ topic }: { topic: Topic }) {
  const can = (operation: string) => topic.operations.includes(operation);
  return (
    <>
      {can("DELETE") && (
        <Button kind="danger" onClick={() => confirmTopicDeletion(topic)}>
          Delete
        </Button>
      )}
      {can("ALTER") && (
        <Button onClick={() => openDialog(<AddPartitionsDialog topic={topic} />)}>Add partitions</Button>
      )}
      {can("WRITE") && (
        <Button kind="primary" icon="plus" onClick={() => openDialog(<ProduceDialog topic={topic} />)}>
          Produce record
        </Button>
      )}
    </>
  );
}

function Tab({ topic, rest: [tab, partition, offset] }: { topic: Topic; rest: string[] }) {
  switch (tab) {
    case "records":
      if (!topic.operations.includes("READ"))
        return (
          <Card>
            <NotPermitted needs="READ on the topic" />
          </Card>
        );
      return partition && offset ? (
        <SingleRecord topic={topic.name} partition={partition} offset={offset} />
      ) : (
        <RecordsTab topic={topic} />
      );
    case "settings":
      return <Settings kind="topic" name={topic.name} operations={topic.operations} />;
    case "changes":
      return <Changes topic={topic.name} />;
    default:
      return <Overview topic={topic} />;
  }
}

function Overview({ topic }: { topic: Topic }) {
  const { rates } = topic;
  return (
    <>
      <Stats
        items={[
          ["Records", <Figure value={topic.records} />, "before compaction"],
          ["Size", <Figure value={topic.bytes} as={bytes} />, "of one replica"],
          [
            "Produced",
            <Figure value={rates?.bytes_in} as={byteRate} />,
            rates && `${rate(rates.records_in).replace("/", " records/")}`,
          ],
          ["Consumed", <Figure value={rates?.bytes_out} as={byteRate} />, "excluding replication"],
          ["Partitions", count(topic.partitions.total), `replication factor ${topic.replication_factor}`],
        ]}
      />
      <GroupList topic={topic.name} />
      <Partitions topic={topic.name} />
    </>
  );
}

function Changes({ topic }: { topic: string }) {
  const list = useList<TimelineEvent>("/timeline", { params: { topic } });
  return <Timeline list={list} title="Recent changes" hasOneSubject />;
}
