// A list that the broker pages, sorts and searches. The URL holds its state.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { useLive, type Live } from "../api/live";
import type { Page } from "../api/types";
import { count } from "../lib/format";
import { setQuery, useQuery } from "../lib/router";
import { withQuery, type Params } from "../lib/url";
import { Button } from "./Button";
import { SearchBox } from "./Fields";
import { Card, type CardProps } from "./Layout";
import { Empty, Loaded } from "./States";
import { Table, type Sorting, type TableProps } from "./Table";

interface Options {
  /** Further parameters of the endpoint. */
  params?: Params;
  /** Starts the names of the list's URL parameters, if a page has several lists. */
  prefix?: string;
  defaultSort?: [sort: string, order: "asc" | "desc"];
  pageSize?: number;
}

export interface List<T> extends Live<Page<T>> {
  search: string;
  page: number;
  pageSize: number;
  sorting?: Sorting;
  /** Changes the list's URL parameters, and returns to the first page unless `page` is one of them. */
  update: (changes: Params) => void;
}

export function useList<T>(
  endpoint: string,
  { params, prefix = "", defaultSort, pageSize = 50 }: Options = {},
): List<T> {
  const query = useQuery();
  const search = query(`${prefix}search`);
  const page = Math.max(parseInt(query(`${prefix}page`)) || 1, 1);
  const update = (changes: Params) => {
    const entries = Object.entries({ page: null, ...changes });
    setQuery(Object.fromEntries(entries.map(([name, value]) => [prefix + name, value])));
  };
  const sorting = defaultSort && {
    sort: query(`${prefix}sort`) || defaultSort[0],
    order: query(`${prefix}order`) || defaultSort[1],
    onSort: (sort: string, order: string) => update({ sort, order }),
  };
  const position = { offset: (page - 1) * pageSize, limit: pageSize, sort: sorting?.sort, order: sorting?.order };
  const live = useLive<Page<T>>(withQuery(endpoint, { ...params, search, ...position }));
  // A list can shrink while a later page is open, and a shared link can be older than the list.
  const lastPage = live.data && !live.isPending ? Math.max(Math.ceil(live.data.total / pageSize), 1) : page;
  useEffect(() => {
    if (page > lastPage) update({ page: lastPage });
  }, [page, lastPage]);
  return { ...live, search, page, pageSize, sorting, update };
}

interface ListCardProps<T> extends CardProps {
  list: List<T>;
  /** The plural noun for the items, in lowercase. */
  noun: string;
  /** What to show if the list has no items and no search. */
  empty: ComponentChildren;
  /** Shows the search field only if the list has several pages. */
  isCompact?: boolean;
}

/** Shows a list as a table with a search field and a pager. */
export function ListTable<T>(props: ListCardProps<T> & Pick<TableProps<T>, "columns" | "rowKey">) {
  const { list, noun, columns, rowKey } = props;
  return (
    <ListCard {...props}>
      {(rows) => <Table label={noun} columns={columns} rows={rows} rowKey={rowKey} sorting={list.sorting} />}
    </ListCard>
  );
}

export function ListCard<T>(
  props: Omit<ListCardProps<T>, "children"> & { children: (items: T[]) => ComponentChildren },
) {
  const { list, noun, empty, isCompact, title, description, actions, children } = props;
  const hasSearch = !isCompact || list.search !== "" || (list.data?.total ?? 0) > list.pageSize || list.isPending;
  const controls = (
    <>
      {hasSearch && (
        <SearchBox label={`Search ${noun}`} value={list.search} onChange={(search) => list.update({ search })} />
      )}
      {actions}
    </>
  );
  const noMatch = <Empty icon="search" title={`No ${noun} match “${list.search}”`} />;
  return (
    <Card title={title} description={description} actions={controls}>
      <Loaded live={list}>
        {({ items, total }) => (
          <div aria-busy={list.isPending}>
            {total > 0 ? children(items) : list.search ? noMatch : empty}
            {items.length > 0 && total > items.length && <Pager list={list} total={total} />}
          </div>
        )}
      </Loaded>
    </Card>
  );
}

function Pager<T>({ list: { page, pageSize, update }, total }: { list: List<T>; total: number }) {
  const [first, lastPage] = [(page - 1) * pageSize + 1, Math.ceil(total / pageSize)];
  const goTo = (target: number) => (event: Event) => {
    update({ page: target });
    // The pager is below the rows, but the user reads the new page from its first row.
    const card = (event.currentTarget as Element).closest(".card");
    if (card && card.getBoundingClientRect().top < 0) card.scrollIntoView();
  };
  return (
    <div class="card-footer">
      <span role="status">
        {count(first)}–{count(Math.min(page * pageSize, total))} of {count(total)}
      </span>
      <div class="row">
        <Button icon="left" label="Previous page" disabled={page === 1} onClick={goTo(page - 1)} />
        <Button icon="right" label="Next page" disabled={page >= lastPage} onClick={goTo(page + 1)} />
      </div>
    </div>
  );
}
