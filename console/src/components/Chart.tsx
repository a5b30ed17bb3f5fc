import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { clockTime } from "../lib/format";
import { setQuery, useQuery } from "../lib/router";
import { peaks, visibleColumns, type Values } from "../lib/series";
import { useStore } from "../lib/store";
import { isDark } from "../lib/theme";
import { Choices } from "./Fields";
import { Figure } from "./Figure";

const HEIGHT = 150;
/** A young history is stretched over the chart's width, but not to less than this period. */
const MIN_PERIOD_MS = 60_000;
const TIME_INCREMENTS_MS = [10, 15, 30, 60, 120, 300, 600, 900, 1200, 1800].map((seconds) => seconds * 1000);
const RANGES = [
  ["5", "5 min"],
  ["15", "15 min"],
  ["60", "1 h"],
] as const;

interface Props {
  title: string;
  timesMs: number[];
  /** The interval between samples. A longer one is drawn as a gap. */
  stepMs: number;
  /** `current` is shown instead of the newest sample, if a more recent value is available. */
  series: { label: string; values: Values; current?: number | null }[];
  format: (value: number) => string;
  /** The allowed distances between the labels of the vertical axis, if they are not decimal. */
  increments?: number[];
}

function useRangeMinutes(): string {
  const range = useQuery()("range");
  return RANGES.some(([minutes]) => minutes === range) ? range : "60";
}

/** Selects the period of all charts on the page. */
export function RangePicker() {
  return (
    <Choices label="Period" options={RANGES} value={useRangeMinutes()} onChange={(range) => setQuery({ range })} />
  );
}

/** A line chart whose legend shows the latest values, or those under the pointer. */
export function Chart(props: Props) {
  const { title, timesMs, stepMs, series, format } = props;
  const [element, plot] = [useRef<HTMLDivElement>(null), useRef<uPlot | null>(null)];
  const [hovered, setHovered] = useState<number | null>(null);
  const [dark, rangeMs] = [useStore(isDark), Number(useRangeMinutes()) * 60_000];
  const data = visibleColumns(
    timesMs,
    series.map(({ values }) => values),
    rangeMs,
    stepMs,
  );
  const [times, ...columns] = data;
  const { peak, scaled } = peaks(columns, times[0] === timesMs[0]);
  const top = useRef(0);
  top.current = scaled;

  useLayoutEffect(() => {
    const parent = element.current!;
    const chart = (plot.current = new uPlot(options(parent, props, top, setHovered), data, parent));
    const observer = new ResizeObserver(() => chart.setSize({ width: parent.clientWidth, height: HEIGHT }));
    observer.observe(parent);
    return () => (observer.disconnect(), chart.destroy());
  }, [dark]);
  useLayoutEffect(() => plot.current?.setData(data), [timesMs, rangeMs]);

  const hoveredMs = hovered === null ? undefined : times[hovered];
  // The newest sample has no value until every node has taken it.
  const shown = (values: Values = []) => (hovered === null ? (values.at(-1) ?? values.at(-2)) : values[hovered]);
  const hasLine = columns.some((values) => values.filter((value) => value !== null).length > 1);
  const placeholder = times.length > 2 ? "No values are known for this period" : "No samples in this period yet";
  return (
    <figure class="chart">
      <figcaption>
        <div class="chart-title">
          <h3>{title}</h3>
          <span class="muted small">
            {hoveredMs ? clockTime(hoveredMs) : peak > scaled && `Initial peak: ${format(peak)}`}
          </span>
        </div>
        <div class="legend">
          {series.map(({ label, current }, index) => (
            <span key={label} class={`series-${index + 1}`}>
              <b>
                <Figure
                  value={hovered === null && current !== undefined ? current : shown(columns[index])}
                  as={format}
                />
              </b>
              {label}
            </span>
          ))}
        </div>
      </figcaption>
      <div class="plot" role="img" aria-label={`${title} over time. The highest value is ${format(peak)}.`}>
        <div ref={element} class={hasLine ? "" : "invisible"} />
        {!hasLine && <span class="muted">{placeholder}</span>}
      </div>
    </figure>
  );
}

function options(
  parent: HTMLElement,
  { series, format, increments }: Props,
  top: { current: number },
  onHover: (index: number | null) => void,
): uPlot.Options {
  // A canvas cannot use the design tokens, so the browser resolves them for the current theme.
  const color = (token: string) => {
    parent.style.color = `var(--${token})`;
    return getComputedStyle(parent).color;
  };
  const axis = {
    stroke: color("text-muted"),
    font: `11px ${getComputedStyle(parent).fontFamily}`,
    ticks: { show: false },
  };
  const timeLabels = (_: uPlot, times: number[], _axis: number, _space: number, stepMs: number) =>
    times.map((timeMs) => clockTime(timeMs).slice(0, stepMs < 60_000 ? 8 : 5));
  const line = (index: number): uPlot.Series => {
    const stroke = color(`series-${index + 1}`);
    return {
      stroke,
      fill: stroke.replace("rgb(", "rgba(").replace(")", ", 0.09)"),
      width: 1.25,
      points: { show: false },
    };
  };
  return {
    width: parent.clientWidth,
    height: HEIGHT,
    ms: 1,
    padding: [8, 26, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "page" }, points: { size: 7 } },
    scales: {
      x: { range: (_, first, last) => [Math.min(first, last - MIN_PERIOD_MS), last] },
      y: { range: () => [0, (top.current || 1) * 1.15] },
    },
    axes: [
      { ...axis, grid: { show: false }, size: 24, space: 64, incrs: TIME_INCREMENTS_MS, values: timeLabels },
      {
        ...axis,
        ...(increments && { incrs: increments }),
        grid: { stroke: color("border"), width: 1 },
        size: 62,
        space: 30,
        values: (_, values) => values.map(format),
      },
    ],
    series: [{}, ...series.map((_, index) => line(index))],
    hooks: { setCursor: [(chart) => onHover(chart.cursor.idx ?? null)] },
  };
}
