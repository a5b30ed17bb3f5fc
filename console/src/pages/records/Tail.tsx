import { useEffect, useState } from "preact/hooks";
import type { ApiError } from "../../api/http";
import { openStream } from "../../api/stream";
import type { KafkaRecord } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Button } from "../../components/Button";
import { Card } from "../../components/Layout";
import { Empty, ErrorNotice, Notice, Skeleton } from "../../components/States";
import { plural, ranges } from "../../lib/format";
import { isTabVisible, useStore } from "../../lib/store";
import { path, withQuery, type Params } from "../../lib/url";
import { RecordTable } from "./RecordTable";

const MAX_RECORDS = 200;

/** The data of a `records` event. */
interface Batch {
  records: KafkaRecord[];
  skipped: number;
  unavailable: number[];
}

/** Shows records as they arrive, newest first. Opening a record pauses the stream, so that the record stays in place. */
export function Tail({ topic, filters, onStop }: { topic: string; filters: Params; onStop: () => void }) {
  const [seen, setSeen] = useState<Batch & { hasGap?: boolean }>();
  const [error, setError] = useState<ApiError>();
  const [isPaused, setPaused] = useState(false);
  const isRunning = useStore(isTabVisible) && !isPaused;
  useEffect(() => {
    if (!isRunning) return;
    const markGap = () => setSeen((old) => old && { ...old, hasGap: true });
    markGap();
    return openStream(withQuery(path`/topics/${topic}/tail`, filters), {
      onEvent(name, data) {
        if (name !== "records") return;
        const batch = data as Batch;
        setError(undefined);
        setSeen((old) => ({
          ...old,
          records: [...batch.records]
            .reverse()
            .concat(old?.records ?? [])
            .slice(0, MAX_RECORDS),
          skipped: batch.skipped + (old?.skipped ?? 0),
          unavailable: batch.unavailable,
        }));
      },
      onFailure(error) {
        setError(error);
        markGap();
        return error.status === 0 || error.status === 429 || error.status >= 500;
      },
    });
  }, [isRunning]);

  const actions = (
    <>
      {seen && !error && (
        <Badge tone={isPaused ? "neutral" : "good"} dot>
          {isPaused ? "Paused" : "Listening"}
        </Badge>
      )}
      <Button icon={isPaused ? "play" : "pause"} onClick={() => setPaused(!isPaused)}>
        {isPaused ? "Resume" : "Pause"}
      </Button>
      <Button onClick={onStop}>Stop</Button>
    </>
  );
  const notes = [
    `The latest ${MAX_RECORDS} new records, newest first.`,
    seen?.skipped ? `Skipped ${plural(seen.skipped, "record")} that arrived too fast.` : "",
    seen?.hasGap ? "Records that arrived during a pause are missing." : "",
  ];
  return (
    <Card title="Live tail" description={notes.join(" ")} actions={actions}>
      {error ? <ErrorNotice error={error} /> : !seen && <Skeleton />}
      {seen && seen.unavailable.length > 0 && (
        <Notice tone="warning" title={`These partitions cannot be read: ${ranges(seen.unavailable)}`} />
      )}
      {seen && seen.records.length > 0 && (
        <RecordTable topic={topic} records={seen.records} onOpen={() => setPaused(true)} />
      )}
      {seen?.records.length === 0 && !error && <Empty title="Waiting for new records" />}
    </Card>
  );
}
