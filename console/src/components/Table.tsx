import type { ComponentChildren } from "preact";
import { Icon } from "./Icon";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `name` is the row's main column, `number` is aligned right, and `actions` has no visible title. */
  kind?: "name" | "number" | "center" | "text" | "actions";
  /** Hides the column on a phone. */
  isSecondary?: boolean;
  /** The API's `sort` parameter for this column. */
  sort?: string;
}

export interface Sorting {
  sort: string;
  order: string;
  onSort: (sort: string, order: string) => void;
}

export interface TableProps<T> {
  label: string;
  /** A column that is `false` is left out. */
  columns: (Column<T> | false)[];
  rows: T[];
  rowKey: (row: T) => string | number;
  sorting?: Sorting;
}

export function Table<T>({ label, columns, rows, rowKey, sorting }: TableProps<T>) {
  const shown = columns.filter((column) => column !== false);
  return (
    <div class="table-scroll" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label}>
        <thead>
          <tr>
            {shown.map((column) => (
              <Heading key={column.title} column={column} sorting={column.sort ? sorting : undefined} />
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={rowKey(row)}>
              {shown.map((column) => (
                <td key={column.title} class={classOf(column)}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function Heading<T>({ column, sorting }: { column: Column<T>; sorting?: Sorting }) {
  const order = sorting && sorting.sort === column.sort ? sorting.order : undefined;
  const firstOrder = column.kind === "number" ? "desc" : "asc";
  const nextOrder = order ? (order === "asc" ? "desc" : "asc") : firstOrder;
  const ariaSort = order ? (order === "asc" ? "ascending" : "descending") : undefined;
  return (
    <th scope="col" class={classOf(column)} aria-sort={ariaSort}>
      {sorting ? (
        <button type="button" onClick={() => sorting.onSort(column.sort ?? "", nextOrder)}>
          {column.title}
          <Icon name={(order ?? firstOrder) === "asc" ? "up" : "down"} />
        </button>
      ) : (
        <span class={column.kind === "actions" ? "visually-hidden" : ""}>{column.title}</span>
      )}
    </th>
  );
}

const classOf = <T,>({ kind, isSecondary }: Column<T>) => `cell-${kind ?? "plain"} ${isSecondary ? "secondary" : ""}`;
