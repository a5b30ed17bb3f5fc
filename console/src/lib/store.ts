import { useLayoutEffect, useState } from "preact/hooks";

/** A value that is shared by the whole page. Components read it with `useStore`. */
export class Store<T> {
  private listeners = new Set<() => void>();

  constructor(public value: T) {}

  set(value: T) {
    if (value === this.value) return;
    this.value = value;
    this.listeners.forEach((listener) => listener());
  }

  /** Calls `listener` after each change, until the returned function is called. */
  subscribe(listener: () => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }
}

/** Returns the store's value, and renders the component again when it changes. */
export function useStore<T>(store: Store<T>): T {
  const [, setSeen] = useState(store.value);
  useLayoutEffect(() => {
    setSeen(store.value);
    return store.subscribe(() => setSeen(store.value));
  }, [store]);
  return store.value;
}

/** Whether the tab is visible. Streams are closed while it is not, because a browser allows few connections. */
export const isTabVisible = new Store(!document.hidden);
document.addEventListener("visibilitychange", () => isTabVisible.set(!document.hidden));
