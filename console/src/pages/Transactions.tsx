import { request } from "../api/http";
import type { Schemas } from "../api/types";
import { Badge, type Tone } from "../components/Badge";
import { Button } from "../components/Button";
import { confirmAction } from "../components/Dialog";
import { Checkbox } from "../components/Fields";
import { Age, PartitionList } from "../components/Figure";
import { PageHeader } from "../components/Layout";
import { ListTable, useList } from "../components/List";
import { Empty } from "../components/States";
import type { Column } from "../components/Table";
import { dateTimeSeconds, duration, words } from "../lib/format";
import { useQuery } from "../lib/router";
import { path } from "../lib/url";

type Transaction = Schemas["Transaction"];

const TONES: Record<string, Tone> = { Ongoing: "accent", CompleteCommit: "good", CompleteAbort: "warning" };

const COLUMNS: Column<Transaction>[] = [
  { title: "Transactional ID", kind: "name", cell: (row) => row.transactional_id },
  {
    title: "State",
    cell: ({ state }) => (
      <Badge tone={TONES[state]} dot>
        {words(state)}
      </Badge>
    ),
  },
  { title: "Partitions", isSecondary: true, cell: (row) => <PartitionList byTopic={row.partitions} /> },
  {
    title: "Open for",
    kind: "number",
    cell: (row) =>
      row.open_since_ms == null ? <span class="muted">Not open</span> : <Age sinceMs={row.open_since_ms} />,
  },
  { title: "Timeout", kind: "number", isSecondary: true, cell: (row) => duration(row.timeout_ms / 1000) },
  {
    title: "Producer ID / epoch",
    kind: "number",
    isSecondary: true,
    cell: (row) => `${row.producer_id} / ${row.producer_epoch}`,
  },
  { title: "Last change", kind: "number", isSecondary: true, cell: (row) => dateTimeSeconds(row.updated_ms) },
  {
    title: "Actions",
    kind: "actions",
    cell: ({ can_abort, open_since_ms, transactional_id: id }) =>
      can_abort &&
      open_since_ms != null && (
        <Button kind="danger" label={`Abort ${id}`} onClick={() => confirmAbort(id)}>
          Abort
        </Button>
      ),
  },
];

export function TransactionsPage() {
  const open = useQuery()("open") === "true";
  const list = useList<Transaction>("/transactions", { params: { open } });
  return (
    <>
      <PageHeader
        title="Transactions"
        description="An open transaction holds back the read_committed consumers of its partitions. The oldest comes first."
      />
      <ListTable
        list={list}
        noun="transactions"
        actions={<Checkbox label="Only open" checked={open} onChange={(open) => list.update({ open })} />}
        columns={COLUMNS}
        rowKey={(row) => row.transactional_id}
        empty={
          <Empty icon="transactions" title={open ? "No open transactions" : "No transactions"}>
            A producer appears here when it starts with a <code>transactional.id</code>.
          </Empty>
        }
      />
    </>
  );
}

function confirmAbort(id: string) {
  confirmAction({
    action: "Abort transaction",
    consequence: (
      <>
        This fences the producer of <b>{id}</b>, and aborts the transaction that it has open at that moment. The
        producer fails with <code>PRODUCER_FENCED</code>, and must be restarted.
      </>
    ),
    perform: () => request("POST", path`/transactions/${id}/abort`).then(() => `Aborted the transaction of ${id}.`),
  });
}
