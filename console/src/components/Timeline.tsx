import type { ComponentChildren } from "preact";
import type { Schemas } from "../api/types";
import { dateTimeSeconds } from "../lib/format";
import { Badge, type Tone } from "./Badge";
import { GroupLink, NodeLink, TopicLink } from "./Figure";
import { ListCard, type List } from "./List";
import { Empty } from "./States";

export type TimelineEvent = Schemas["TimelineEvent"];

export const EVENT_KINDS: Record<Schemas["TimelineKind"], [label: string, tone: Tone]> = {
  controller: ["Controller", "accent"],
  node: ["Node", "accent"],
  leader: ["Leader", "warning"],
  isr: ["ISR", "warning"],
  reassignment: ["Reassignment", "warning"],
  topic: ["Topic", "good"],
  config: ["Setting", "good"],
  rebalance: ["Rebalance", "neutral"],
  security: ["Security", "critical"],
};

interface Props {
  list: List<TimelineEvent>;
  title: string;
  description?: string;
  actions?: ComponentChildren;
  /** Whether all events are about the page's own topic or group, so that they need no links. */
  hasOneSubject?: boolean;
}

/** Shows changes in the metadata log, newest first. */
export function Timeline({ hasOneSubject, ...card }: Props) {
  const empty = <Empty title="No recent changes">Each node keeps a fixed number of events of each kind.</Empty>;
  return (
    <ListCard {...card} noun="changes" empty={empty} isCompact={hasOneSubject}>
      {(events) => (
        <ol class="timeline">
          {events.map(({ kind, time_ms, offset, message, topic, group, node }, index) => (
            <li key={`${offset} ${index}`}>
              <span class="muted">{dateTimeSeconds(time_ms)}</span>
              <span>
                <Badge tone={EVENT_KINDS[kind][1]}>{EVENT_KINDS[kind][0]}</Badge>
              </span>
              <p>{message}</p>
              <span class="timeline-source">
                {!hasOneSubject && topic != null && <TopicLink name={topic} />}
                {!hasOneSubject && group != null && <GroupLink id={group} />}
                {node != null && <NodeLink id={node} />}
                <span class="mono muted" title="The offset in the metadata log">
                  #{offset}
                </span>
              </span>
            </li>
          ))}
        </ol>
      )}
    </ListCard>
  );
}
