import { useState } from "preact/hooks";
import type { KafkaRecord, Payload } from "../../api/types";
import { Badge } from "../../components/Badge";
import { Icon } from "../../components/Icon";
import { excerpt } from "./payload";
import { RecordDetails, timestampOf } from "./RecordDetails";

interface Props {
  topic: string;
  records: KafkaRecord[];
  /** Is called when the user opens a record. */
  onOpen?: () => void;
}

/** Lists records on one line each. A line expands to the whole record. */
export function RecordTable({ records, ...rest }: Props) {
  return (
    <div class="records">
      <div class="record-line record-heading" aria-hidden="true">
        <span />
        <span>Timestamp</span>
        <span>Partition</span>
        <span>Offset</span>
        <span>Key</span>
        <span>Value</span>
      </div>
      <ol aria-label="Records">
        {records.map((record) => (
          <Row key={`${record.partition} ${record.offset}`} record={record} {...rest} />
        ))}
      </ol>
    </div>
  );
}

function Row({ topic, record, onOpen }: Omit<Props, "records"> & { record: KafkaRecord }) {
  const [isOpen, setOpen] = useState(false);
  const toggle = () => {
    if (!isOpen) onOpen?.();
    setOpen(!isOpen);
  };
  return (
    <li>
      <button type="button" class="record-line" aria-expanded={isOpen} onClick={toggle}>
        <Icon name="right" />
        <span class="muted">{timestampOf(record)}</span>
        <span>
          <span class="record-label">Partition </span>
          {record.partition}
        </span>
        <span>
          <span class="record-label">Offset </span>
          {record.offset}
        </span>
        <span class="mono record-key">{record.key ? <Excerpt payload={record.key} /> : <i class="muted">null</i>}</span>
        <span class="mono">
          {record.value ? <Excerpt payload={record.value} /> : <Badge tone="warning">Tombstone</Badge>}
        </span>
      </button>
      {isOpen && <RecordDetails topic={topic} record={record} />}
    </li>
  );
}

function Excerpt({ payload }: { payload: Payload }) {
  if (payload.bytes === 0) return <i class="muted">empty</i>;
  return (
    <>
      {payload.encoding === "base64" && <Badge>Binary</Badge>} {excerpt(payload)}
    </>
  );
}
