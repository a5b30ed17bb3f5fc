// Keeps the responses of GET endpoints current. All components of a tab share one stream, which is opened again when
// the set of watched paths changes. The broker allows eight paths per stream.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { isTabVisible, Store } from "../lib/store";
import { ApiError } from "./http";
import { openStream } from "./stream";
import type { Cluster } from "./types";

export interface Live<T> {
  data?: T;
  error?: ApiError;
  /** Whether `data` still belongs to the previous query of the same endpoint. */
  isPending?: boolean;
}

type Connection = { state: "connecting" | "live" } | { state: "lost"; error: ApiError };

export const connection = new Store<Connection>({ state: "connecting" });

const watched = new Map<string, { latest: Live<unknown>; listeners: Set<() => void> }>();
/** The paths whose response is from before the stream was interrupted. */
const outdated = new Set<string>();
let current: { query: string; close: () => void } | undefined;
let syncTimer: number | undefined;

isTabVisible.subscribe(() => {
  markOutdated();
  if (connection.value.state === "live") connection.set({ state: "connecting" });
  sync();
});

/** Returns the latest response of an endpoint. With a null path, it watches nothing. */
export function useLive<T>(path: string | null): Live<T> {
  const [, render] = useState({});
  const previous = useRef<{ endpoint?: string; data?: T }>({});
  useLayoutEffect(() => (path === null ? undefined : watch(path, () => render({}))), [path]);
  if (path === null) return {};
  const latest = (watched.get(path)?.latest ?? {}) as Live<T>;
  const endpoint = path.split("?")[0];
  if (latest.data || latest.error) previous.current = { endpoint, data: latest.data };
  else if (previous.current.endpoint === endpoint) return { data: previous.current.data, isPending: true };
  return latest;
}

export const useCluster = () => useLive<Cluster>("/cluster");

function watch(path: string, listener: () => void): () => void {
  const entry = watched.get(path) ?? { latest: {}, listeners: new Set() };
  watched.set(path, entry);
  entry.listeners.add(listener);
  syncSoon();
  return () => {
    entry.listeners.delete(listener);
    syncSoon();
  };
}

/** Waits until a render has finished, so that one page change opens one stream. */
function syncSoon() {
  clearTimeout(syncTimer);
  syncTimer = window.setTimeout(sync);
}

function sync() {
  for (const [path, { listeners }] of watched) if (listeners.size === 0) watched.delete(path);
  // The broker audits each denial, so a denied path is not requested again.
  const paths = [...watched].filter(([, { latest }]) => latest.error?.status !== 403).map(([path]) => ["watch", path]);
  const query = isTabVisible.value ? new URLSearchParams(paths).toString() : "";
  if (query === current?.query) return;
  current?.close();
  current = query ? { query, close: openStream(`/events?${query}`, { onEvent, onFailure }) } : undefined;
  if (watched.size === 0) connection.set({ state: "connecting" });
}

function onEvent(name: string, data: unknown) {
  if (name !== "update") return;
  const { path, status, body } = data as { path: string; status: number; body: { message: string } };
  outdated.delete(path);
  const state = [...outdated].some((path) => watched.get(path)?.latest.data) ? "connecting" : "live";
  if (connection.value.state !== state) connection.set({ state });
  const entry = watched.get(path);
  if (!entry) return;
  entry.latest = status === 200 ? { data: body } : { error: new ApiError(status, body.message) };
  entry.listeners.forEach((listener) => listener());
  if (status === 403) syncSoon();
}

function markOutdated() {
  outdated.clear();
  for (const path of watched.keys()) outdated.add(path);
}

function onFailure(error: ApiError): boolean {
  markOutdated();
  // The login page follows a 401.
  connection.set(error.status === 401 ? { state: "connecting" } : { state: "lost", error });
  return true;
}
