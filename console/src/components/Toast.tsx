import { Store, useStore } from "../lib/store";

const VISIBLE_MS = 5_000;
const toast = new Store("");
let timer: number | undefined;

/** Briefly shows the result of an action. */
export function notify(message: string) {
  toast.set(message);
  clearTimeout(timer);
  timer = window.setTimeout(() => toast.set(""), VISIBLE_MS);
}

export function ToastHost() {
  const message = useStore(toast);
  return <div role="status">{message && <p class="toast">{message}</p>}</div>;
}
