import { useEffect, useState } from "preact/hooks";
import { ApiError, request } from "./http";
import type { Live } from "./live";

/** Sends a request that cannot be watched, and sends it again when an argument, including `version`, changes. */
export function useRequest<T>(method: string, path: string | null, body?: unknown, version?: unknown): Live<T> {
  const key = JSON.stringify([method, path, body, version]);
  const [result, setResult] = useState<Live<T> & { key?: string }>({});
  useEffect(() => {
    if (path === null) return;
    let isCurrent = true;
    request<T>(method, path, body).then(
      (data) => isCurrent && setResult({ key, data }),
      (error) => isCurrent && setResult({ key, error: ApiError.from(error) }),
    );
    return () => void (isCurrent = false);
  }, [key]);
  return result.key === key ? result : { data: result.data, isPending: true };
}
