export type Params = Record<string, string | number | boolean | null | undefined>;

/** Builds a path from a template, and escapes each name in it: path`/topics/${name}`. */
export function path(parts: TemplateStringsArray, ...names: (string | number)[]): string {
  return String.raw({ raw: parts }, ...names.map((name) => encodeURIComponent(name)));
}

/** Appends a query. Parameters that are empty, false or missing are left out. */
export function withQuery(base: string, params: Params): string {
  const present = Object.entries(params).filter(([, value]) => value != null && value !== "" && value !== false);
  const query = new URLSearchParams(present.map(([name, value]) => [name, String(value)])).toString();
  return query ? `${base}?${query}` : base;
}
