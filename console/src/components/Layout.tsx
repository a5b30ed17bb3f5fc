// The building blocks of a page.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { currentUrl } from "../lib/router";
import { useStore } from "../lib/store";

interface HeaderProps {
  title: string;
  parent?: [label: string, href: string];
  badges?: ComponentChildren;
  description?: ComponentChildren;
  /** The page's actions. */
  children?: ComponentChildren;
}

export function useTitle(title: string) {
  useEffect(() => void (document.title = `${title} · Chronik`), [title]);
}

export function PageHeader({ title, parent, badges, description, children }: HeaderProps) {
  useTitle(title);
  return (
    <div class="page-header">
      <div>
        <div class="row">
          {parent && (
            <a class="parent" href={parent[1]}>
              {parent[0]}
            </a>
          )}
          <h1>{title}</h1>
          {badges}
        </div>
        {description && <p class="muted">{description}</p>}
      </div>
      <div class="row">{children}</div>
    </div>
  );
}

export interface CardProps {
  title?: string;
  description?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function Card({ title, description, actions, children }: CardProps) {
  return (
    <section class="card">
      {(title || actions) && (
        <div class="card-header">
          {title && (
            <div>
              <h2>{title}</h2>
              {description && <p class="muted">{description}</p>}
            </div>
          )}
          <div class="row">{actions}</div>
        </div>
      )}
      {children}
    </section>
  );
}

/** A row of headline figures. */
export function Stats({ items }: { items: [label: string, value: ComponentChildren, note?: ComponentChildren][] }) {
  return (
    <dl class="card stats">
      {items.map(([label, value, note]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd class="stat-value">{value}</dd>
          {note && <dd class="muted small">{note}</dd>}
        </div>
      ))}
    </dl>
  );
}

/** Labeled values. */
export function Facts({ items }: { items: [label: string, value: ComponentChildren][] }) {
  return (
    <dl class="facts">
      {items.map(([label, value], index) => (
        <div key={index}>
          <dt>{label}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** Links to the parts of a page. A tab that is `false` is left out. */
export function Tabs({ tabs }: { tabs: ([label: string, href: string] | false)[] }) {
  const { pathname } = useStore(currentUrl);
  const shown = tabs.filter((tab) => tab !== false);
  const segments = (href: string) => href.split("/").map(decodeURIComponent);
  const isOpen = (href: string) => segments(href).every((segment, index) => segment === segments(pathname)[index]);
  const open = shown.findLast(([, href]) => isOpen(href));
  return (
    <nav class="tabs" aria-label="Sections">
      {shown.map((tab) => (
        <a key={tab[1]} href={tab[1]} aria-current={tab === open ? "page" : undefined}>
          {tab[0]}
        </a>
      ))}
    </nav>
  );
}
