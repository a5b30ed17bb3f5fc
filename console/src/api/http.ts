// Single requests. Data that a page shows comes from live.ts instead.

import { Store } from "../lib/store";

export const API_BASE = "/api/v1";
/** This exceeds the broker's own limit of 15 seconds, whose error is more specific. */
const REQUEST_TIMEOUT_MS = 20_000;

export const csrfToken = new Store<string | null>(null);
/** The number of responses that suggest that the session has ended. session.ts checks the session after each. */
export const sessionDoubts = new Store(0);

/** A failed request. The status is 0 if there was no response. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }

  static from(error: unknown): ApiError {
    return error instanceof ApiError ? error : new ApiError(0, error instanceof Error ? error.message : String(error));
  }
}

export function doubtSession() {
  sessionDoubts.set(sessionDoubts.value + 1);
}

/** Sends a request, and returns its JSON response. Throws an `ApiError` if it fails. */
export async function request<T = void>(method: string, path: string, body?: unknown): Promise<T> {
  const headers = new Headers();
  if (body !== undefined) headers.set("Content-Type", "application/json");
  if (method !== "GET" && csrfToken.value) headers.set("X-CSRF-Token", csrfToken.value);
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  const response = await fetch(API_BASE + path, { method, headers, signal, body: JSON.stringify(body) }).catch(() => {
    throw new ApiError(0, `The node did not respond.${method === "GET" ? "" : " The request may still take effect."}`);
  });
  if (!response.ok) {
    // A 403 can mean that a login in another tab has replaced the CSRF token.
    if ([401, 403].includes(response.status) && path !== "/session") doubtSession();
    throw await errorOf(response);
  }
  const text = await response.text();
  return (text ? JSON.parse(text) : undefined) as T;
}

export async function errorOf(response: Response): Promise<ApiError> {
  const text = await response.text();
  const isJson = response.headers.get("Content-Type") === "application/json";
  return new ApiError(response.status, (isJson ? JSON.parse(text).message : text) || `HTTP status ${response.status}`);
}
