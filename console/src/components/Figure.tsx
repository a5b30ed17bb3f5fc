// Single values.

import { useEffect, useState } from "preact/hooks";
import { count, dateTimeSeconds, duration, ranges } from "../lib/format";
import { path } from "../lib/url";
import type { Tone } from "./Badge";

/** A number that can be unknown, which must never look like zero. */
export function Figure({ value, as = count }: { value: number | null | undefined; as?: (value: number) => string }) {
  return value == null ? <Unknown /> : <>{as(value)}</>;
}

/** An offset, which has no separators so that it can be copied into a command. */
export function Offset({ value }: { value: string | null | undefined }) {
  return value == null ? <Unknown /> : <span class="mono">{value}</span>;
}

export function Unknown() {
  return (
    <span class="muted" role="img" aria-label="unknown" title="Unknown, or not permitted">
      —
    </span>
  );
}

/** The time since `sinceMs`, which keeps counting. */
export function Age({ sinceMs, suffix = "" }: { sinceMs: number; suffix?: string }) {
  const [nowMs, setNowMs] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNowMs(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return <span title={dateTimeSeconds(sinceMs)}>{duration(Math.round((nowMs - sinceMs) / 1000)) + suffix}</span>;
}

/** A bar that illustrates the figure next to it. */
export function Meter({ fraction, tone = "accent" }: { fraction: number; tone?: Tone }) {
  return (
    <span class={`meter tone-${tone}`} aria-hidden="true">
      <i style={{ width: `${Math.min(fraction || 0, 1) * 100}%` }} />
    </span>
  );
}

export const TopicLink = ({ name }: { name: string }) => <a href={path`/topics/${name}`}>{name}</a>;
export const GroupLink = ({ id }: { id: string }) => <a href={path`/groups/${id}`}>{id}</a>;
export const NodeLink = ({ id }: { id: number }) => <a href={path`/nodes/${id}`}>Node {id}</a>;

export function PartitionName({ topic, partition }: { topic: string; partition: number }) {
  return (
    <>
      <TopicLink name={topic} /> <span class="muted">{partition}</span>
    </>
  );
}

/** Partitions by topic, such as a member's assignment. */
export function PartitionList({ byTopic }: { byTopic: Record<string, number[]> }) {
  const topics = Object.entries(byTopic);
  if (topics.length === 0) return <span class="muted">None</span>;
  return (
    <>
      {topics.map(([topic, indexes]) => (
        <div key={topic}>
          <TopicLink name={topic} /> <span class="muted">{ranges(indexes)}</span>
        </div>
      ))}
    </>
  );
}
