// Prepares time series for a chart.

export type Values = (number | null)[];

/** The number of samples after a node's start that do not set the scale, because they include the initial load. */
const STARTUP_SAMPLES = 2;

/** Returns the columns of the last `rangeMs`, times first. A null marks each stretch that has no samples. */
export function visibleColumns(timesMs: number[], series: Values[], rangeMs: number, stepMs: number) {
  const startMs = (timesMs.at(-1) ?? 0) - rangeMs;
  const [times, columns] = [[] as number[], series.map((): Values => [])];
  const push = (timeMs: number, index?: number) => {
    times.push(timeMs);
    columns.forEach((column, i) => column.push(index === undefined ? null : (series[i]?.[index] ?? null)));
  };
  timesMs.forEach((timeMs, index) => {
    const previousMs = times.at(-1);
    if (previousMs !== undefined && timeMs - previousMs > 1.5 * stepMs) push(previousMs + stepMs);
    if (timeMs >= startMs) push(timeMs, index);
  });
  return [times, ...columns] as [number[], ...Values[]];
}

/** Returns the highest value, and the highest that the scale must include. They differ if the first samples dwarf the rest. */
export function peaks(columns: Values[], startsWithHistory: boolean): { peak: number; scaled: number } {
  const highest = (from: number) => Math.max(0, ...columns.flatMap((values) => values.slice(from).map((v) => v ?? 0)));
  const [peak, later] = [highest(0), highest(STARTUP_SAMPLES)];
  return { peak, scaled: startsWithHistory && later > 0 && peak > 4 * later ? later : peak };
}
