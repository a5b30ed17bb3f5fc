import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { ApiError, request } from "../../api/http";
import type { KafkaRecord, Schemas, Topic } from "../../api/types";
import { Button } from "../../components/Button";
import { Meter } from "../../components/Figure";
import { Card } from "../../components/Layout";
import { Empty, ErrorNotice, Notice, Skeleton } from "../../components/States";
import { count, plural } from "../../lib/format";
import { path, withQuery } from "../../lib/url";
import { RecordTable } from "./RecordTable";

type RecordPage = Schemas["RecordPage"];

interface State {
  records: KafkaRecord[];
  scanned: number;
  last?: RecordPage;
  isBusy?: boolean;
  error?: ApiError;
}

interface Props {
  topic: Topic;
  params: Record<string, string>;
  actions: ComponentChildren;
}

/** Runs one search. Each request has a scan budget, so the user continues a search that has not finished. */
export function Search({ topic, params, actions }: Props) {
  const [{ records, scanned, last, isBusy, error }, setState] = useState<State>({ records: [], scanned: 0 });
  const load = async () => {
    if (isBusy) return;
    setState({ records, scanned, last, isBusy: true });
    try {
      const page = await request<RecordPage>(
        "GET",
        withQuery(path`/topics/${topic.name}/records`, { ...params, cursor: last?.cursor }),
      );
      setState({ records: [...records, ...page.records], scanned: scanned + page.scanned, last: page });
    } catch (caught) {
      setState({ records, scanned, last, error: ApiError.from(caught) });
    }
  };
  useEffect(() => void load(), []);

  const isFiltered = Boolean(params.key || params.value || params.json_path || params.header);
  const hasStart = Boolean(params.offset || params.timestamp_ms);
  const isOldestFirst = params.order ? params.order === "oldest" : hasStart;
  const unavailable = Object.entries(last?.unavailable ?? {});
  const isComplete = last?.is_complete && unavailable.length === 0;
  const total = hasStart || params.partition ? null : topic.records;
  const progress = isComplete
    ? `Scanned ${plural(scanned, "record")}, to the ${isOldestFirst ? "end" : "start"} of the log`
    : `Scanned ${count(scanned)}${total ? ` of about ${count(total)}` : ""} records`;
  const advice =
    unavailable.length > 0
      ? "The search is incomplete. Continue it to try the unavailable partitions again."
      : "The search has paused to limit its load on the cluster. Continue it to scan more records.";
  const title = last ? plural(records.length, isFiltered ? "matching record" : "record") : "Records";
  return (
    <Card title={title} description={isOldestFirst ? "Oldest first" : "Newest first"} actions={actions}>
      {unavailable.length > 0 && (
        <Notice
          tone="warning"
          title={`${plural(unavailable.length, "partition")} could not be read, so records may be missing`}
        >
          {unavailable.slice(0, 5).map(([partition, reason]) => (
            <p key={partition}>
              Partition {partition}: {reason}
            </p>
          ))}
        </Notice>
      )}
      {records.length > 0 && <RecordTable topic={topic.name} records={records} />}
      {last && records.length === 0 && (
        <Empty icon="search" title={`No ${isFiltered ? "matching " : ""}records${isComplete ? "" : " so far"}`}>
          {!isComplete && advice}
        </Empty>
      )}
      {error ? <ErrorNotice error={error} /> : !last && <Skeleton />}
      {last && (
        <div class="card-footer">
          <span class="metered" role="status">
            {progress}
            {isFiltered && !isComplete && total ? <Meter fraction={scanned / total} /> : null}
          </span>
          {!isComplete && (
            <Button aria-busy={isBusy} onClick={load}>
              {isFiltered || records.length === 0 ? "Continue search" : "Load more"}
            </Button>
          )}
        </div>
      )}
    </Card>
  );
}
