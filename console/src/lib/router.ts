// The URL holds all state that is worth sharing: the page, its tab, its filters and its position in a list.

import { Store, useStore } from "./store";
import { withQuery, type Params } from "./url";

export const currentUrl = new Store(new URL(location.href));

export function navigate(href: string, { replace = false } = {}) {
  const isNewPage = new URL(href, location.href).pathname !== location.pathname;
  history[replace ? "replaceState" : "pushState"](null, "", href);
  currentUrl.set(new URL(location.href));
  if (isNewPage) scrollTo(0, 0);
}

/** Changes some query parameters of the current page. */
export function setQuery(changes: Params, { replace = true } = {}) {
  const params = { ...Object.fromEntries(currentUrl.value.searchParams), ...changes };
  navigate(withQuery(location.pathname, params), { replace });
}

/** Returns a function that reads a query parameter. A missing parameter is the empty string. */
export function useQuery(): (name: string) => string {
  const { searchParams } = useStore(currentUrl);
  return (name) => searchParams.get(name) ?? "";
}

/** Returns the decoded segments of the current path, or null if the path has an invalid escape. */
export function useSegments(): string[] | null {
  const { pathname } = useStore(currentUrl);
  try {
    return pathname.split("/").filter(Boolean).map(decodeURIComponent);
  } catch {
    return null;
  }
}

/** Makes ordinary links and the back button change the page without loading it. */
export function interceptLinks() {
  addEventListener("popstate", () => currentUrl.set(new URL(location.href)));
  document.addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const opensElsewhere = event.metaKey || event.ctrlKey || event.shiftKey || event.altKey || link?.target;
    if (link?.origin !== location.origin || link.hash || opensElsewhere) return;
    event.preventDefault();
    navigate(link.href, { replace: link.href === location.href });
  });
}
