// Formats figures for people. Unknown figures never reach these functions; see the `Figure` component.

const LOCALE = "en-US";
const whole = new Intl.NumberFormat(LOCALE, { maximumFractionDigits: 0 });
const threeDigits = new Intl.NumberFormat(LOCALE, { maximumSignificantDigits: 3 });
const short = new Intl.NumberFormat(LOCALE, { notation: "compact", maximumSignificantDigits: 3 });

export const count = (value: number | bigint) => whole.format(value);
export const compact = (value: number) => short.format(Math.round(value * 100) / 100);
export const rate = (value: number) => `${compact(value)}/s`;
export const byteRate = (value: number) => `${bytes(value)}/s`;
export const plural = (value: number, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export function bytes(value: number): string {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  let exponent = 0;
  while (value >= 999.5 * 1000 ** exponent && exponent < units.length - 1) exponent++;
  return `${exponent ? threeDigits.format(value / 1000 ** exponent) : Math.round(value)} ${units[exponent]}`;
}

export function milliseconds(value: number): string {
  return value < 999.5 ? `${threeDigits.format(value)} ms` : `${threeDigits.format(value / 1000)} s`;
}

/** Formats seconds with at most two units, such as "3 min 20 s". */
export function duration(seconds: number): string {
  if (seconds < 9.95) return `${Math.round(Math.max(seconds, 0) * 10) / 10} s`;
  const total = Math.round(seconds);
  const parts = [
    [Math.floor(total / 86400), "d"],
    [Math.floor(total / 3600) % 24, "h"],
    [Math.floor(total / 60) % 60, "min"],
    [total % 60, "s"],
  ] as const;
  const first = parts.findIndex(([amount]) => amount > 0);
  const shown = parts.slice(first, first + 2).filter(([amount]) => amount > 0);
  return shown.map(([amount, unit]) => `${count(amount)} ${unit}`).join(" ");
}

/** Formats a time in the browser's time zone, as "2026-01-31 14:05:09.123". */
export function dateTime(timeMs: number): string {
  const local = new Date(timeMs - new Date(timeMs).getTimezoneOffset() * 60_000);
  // A producer can set any 64-bit timestamp, and most of those are not valid dates.
  return Number.isNaN(local.getTime()) ? String(timeMs) : local.toISOString().replace("T", " ").slice(0, -1);
}

export const dateTimeSeconds = (timeMs: number) => dateTime(timeMs).replace(/\.\d+$/, "");
export const clockTime = (timeMs: number) => dateTime(timeMs).slice(11, 19);
/** Returns the value for an input of the type `datetime-local`. */
export const inputTime = (timeMs: number) => dateTimeSeconds(timeMs).replace(" ", "T");

/** Turns `DESCRIBE_CONFIGS` or `PreparingRebalance` into "Describe configs" or "Preparing rebalance". */
export function words(name: string): string {
  const text = name.replace(/([a-z])([A-Z])/g, "$1 $2").replaceAll("_", " ");
  return capitalize(text.toLowerCase()).replace(/\bid\b/, "ID");
}

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** Formats partition indexes, such as "0–3, 7". */
export function ranges(indexes: number[]): string {
  const runs: [number, number][] = [];
  for (const index of [...indexes].sort((a, b) => a - b)) {
    const last = runs.at(-1);
    if (last?.[1] === index - 1) last[1] = index;
    else runs.push([index, index]);
  }
  return runs.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}
