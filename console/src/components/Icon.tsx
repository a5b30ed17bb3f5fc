/** Outlines on a grid of 20 by 20. */
const PATHS = {
  overview: "M2.5 10.5h3.2l2.3-6 4 11 2.3-5h3.2",
  topics: "M3 5h14M3 10h9M3 15h12M15.5 10h1.5",
  groups: "M3 10h4m0 0c3 0 3-5.5 6-5.5h4M7 10h10M7 10c3 0 3 5.5 6 5.5h4",
  transactions: "M4 7h12l-3-3M16 13H4l3 3",
  nodes: "M3 3.5h14v5H3zM3 11.5h14v5H3zM6 6h.1M6 14h.1",
  metadata: "M10 2.5a7.5 7.5 0 1 0 0 15 7.5 7.5 0 0 0 0-15M10 6v4l2.7 1.8",
  access: "M10 2.5l6 2.2v5c0 3.8-2.6 6.4-6 7.8-3.4-1.4-6-4-6-7.8v-5zM7.5 10l1.8 1.8 3.2-3.6",
  check: "M4.5 10.5l3.7 3.7 7.3-8",
  warning: "M10 3l8 13.5H2zM10 8.3v3.4M10 14.2v.1",
  info: "M10 2.5a7.5 7.5 0 1 0 0 15 7.5 7.5 0 0 0 0-15M10 9.5v4M10 6.5v.1",
  search: "M9 3.5a5.5 5.5 0 1 0 0 11 5.5 5.5 0 0 0 0-11M13 13l4 4",
  plus: "M10 4v12M4 10h12",
  close: "M5 5l10 10M15 5L5 15",
  menu: "M3 5h14M3 10h14M3 15h14",
  left: "M12 5l-5 5 5 5",
  right: "M8 5l5 5-5 5",
  up: "M10 16V4M5.5 8.5L10 4l4.5 4.5",
  down: "M10 4v12M5.5 11.5L10 16l4.5-4.5",
  copy: "M7.5 7.5H17V17H7.5zM4.5 12.5H3V3h9.5v1.5",
  terminal: "M4 5.5L8.5 10 4 14.5M11 15h5",
  play: "M6 4l10 6-10 6z",
  pause: "M7 4v12M13 4v12",
  reset: "M3.5 4v4h4M3.8 8a6.5 6.5 0 1 1 .2 4.5",
  moon: "M16.5 11.8A7 7 0 0 1 8.2 3.5a7 7 0 1 0 8.3 8.3",
  sun: "M10 7a3 3 0 1 0 0 6 3 3 0 0 0 0-6M10 2v2M10 16v2M2 10h2M16 10h2M4.3 4.3l1.4 1.4M14.3 14.3l1.4 1.4M4.3 15.7l1.4-1.4M14.3 5.7l1.4-1.4",
  logout: "M8 3.5H4v13h4M8.5 10H17M13.5 6.5L17 10l-3.5 3.5",
  lock: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3",
  empty: "M3 11l2.5-7h9l2.5 7v5H3zM3 11h4l1 2h4l1-2h4",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
