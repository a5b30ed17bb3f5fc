// Server-sent events. `EventSource` would hide the status and the message of an error.

import { API_BASE, ApiError, doubtSession, errorOf } from "./http";

/** The broker sends an event at least every 3 seconds, so this much silence means that it is lost or frozen. */
const SILENCE_TIMEOUT_MS = 8_000;
const RETRY_INTERVAL_MS = 1_500;

interface Handlers {
  onEvent(name: string, data: unknown): void;
  /** Receives each failure, and returns whether to reconnect. */
  onFailure(error: ApiError): boolean;
}

/** Keeps a stream open until the returned function is called. */
export function openStream(path: string, { onEvent, onFailure }: Handlers): () => void {
  let connection: AbortController;
  let timer: number | undefined;

  const schedule = (action: () => void, delayMs: number) => {
    clearTimeout(timer);
    timer = window.setTimeout(action, delayMs);
  };
  const close = () => {
    clearTimeout(timer);
    connection.abort();
  };
  const connect = () => {
    const { signal } = (connection = new AbortController());
    const fail = (error: ApiError) => {
      if (signal.aborted) return;
      close();
      if (error.status === 401 || error.status === 403) doubtSession();
      if (onFailure(error)) schedule(connect, RETRY_INTERVAL_MS);
    };
    const expectEvent = () => schedule(() => fail(new ApiError(0, "It has stopped responding.")), SILENCE_TIMEOUT_MS);
    expectEvent();
    readEvents(path, signal, (name, data) => {
      if (signal.aborted) return;
      expectEvent();
      if (name === "end") fail(endError(data as { error: string; message: string }));
      else onEvent(name, data);
    }).then(
      () => fail(new ApiError(0, "It has closed the connection.")),
      (error) => fail(error instanceof ApiError ? error : new ApiError(0, "The connection has failed.")),
    );
  };
  connect();
  return close;
}

/** Converts the data of an `end` event, which has no HTTP status. */
function endError({ error, message }: { error: string; message: string }): ApiError {
  if (error === "UNAUTHORIZED") return new ApiError(401, message);
  return new ApiError(error.endsWith("_AUTHORIZATION_FAILED") ? 403 : 503, message);
}

async function readEvents(path: string, signal: AbortSignal, onEvent: Handlers["onEvent"]) {
  const response = await fetch(API_BASE + path, { signal, cache: "no-store" });
  if (!response.ok || !response.body) throw await errorOf(response);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const events = (rest + chunk.value).split("\n\n");
    rest = events.pop() ?? "";
    for (const lines of events.map((event) => event.split("\n"))) {
      const field = (prefix: string) =>
        lines.flatMap((line) => (line.startsWith(prefix) ? line.slice(prefix.length).trimStart() : [])).join("\n");
      onEvent(field("event:"), JSON.parse(field("data:") || "null"));
    }
  }
}
