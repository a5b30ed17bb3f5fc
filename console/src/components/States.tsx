// What a page shows instead of data, or next to it.

import type { ComponentChildren } from "preact";
import type { ApiError } from "../api/http";
import type { Live } from "../api/live";
import { capitalize } from "../lib/format";
import type { Tone } from "./Badge";
import { Icon, type IconName } from "./Icon";

interface Message {
  title: string;
  icon?: IconName;
  children?: ComponentChildren;
}

export function Empty({ title, icon = "empty", children }: Message) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      {children && <div class="muted">{children}</div>}
    </div>
  );
}

export function Notice({ tone, title, icon, children, isAlert }: Message & { tone: Tone; isAlert?: boolean }) {
  const defaultIcon = tone === "good" ? "check" : tone === "warning" || tone === "critical" ? "warning" : "info";
  return (
    <div class={`notice tone-${tone}`} role={isAlert ? "alert" : undefined}>
      <Icon name={icon ?? defaultIcon} />
      <div>
        <strong>{title}</strong>
        {children && <div>{children}</div>}
      </div>
    </div>
  );
}

export function ErrorNotice({ error }: { error: Error }) {
  return <Notice tone="critical" title={capitalize(error.message)} isAlert />;
}

export function NotPermitted({ needs }: { needs: string }) {
  return (
    <Empty icon="lock" title="Not permitted">
      This needs {needs}. An administrator can add an ACL for you.
    </Empty>
  );
}

export function Skeleton() {
  return (
    <div class="skeleton" role="progressbar" aria-label="Loading">
      <i />
      <i />
      <i />
    </div>
  );
}

export function Failure({ error }: { error: ApiError }) {
  const title = { 403: "Not permitted", 404: "Not found" }[error.status] ?? "The request failed";
  return (
    <Empty icon={error.status === 403 ? "lock" : "warning"} title={title}>
      {capitalize(error.message)}
    </Empty>
  );
}

/** Shows the data when it has arrived, and otherwise a placeholder or the error. */
export function Loaded<T>({ live, children }: { live: Live<T>; children: (data: T) => ComponentChildren }) {
  if (live.error) return <Failure error={live.error} />;
  return live.data ? <>{children(live.data)}</> : <Skeleton />;
}
