import type { ComponentChildren } from "preact";

export type Tone = "good" | "warning" | "critical" | "accent" | "neutral";

interface Props {
  tone?: Tone;
  /** Marks the badge as a state rather than a label. */
  dot?: boolean;
  title?: string;
  children: ComponentChildren;
}

export function Badge({ tone = "neutral", dot, title, children }: Props) {
  return (
    <span class={`badge tone-${tone} ${dot ? "dot" : ""}`} title={title}>
      {children}
    </span>
  );
}
