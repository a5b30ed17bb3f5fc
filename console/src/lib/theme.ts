import { Store } from "./store";

const STORAGE_KEY = "chronik-theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");

/** Whether the dark theme is in use. It follows the system until the user chooses the other theme. */
export const isDark = new Store(false);

export function toggleTheme() {
  const wantsDark = !isDark.value;
  const choice = wantsDark === prefersDark.matches ? "" : wantsDark ? "dark" : "light";
  withStorage((storage) => storage.setItem(STORAGE_KEY, choice));
  apply(choice);
}

function apply(choice: string) {
  document.documentElement.dataset.theme = choice;
  isDark.set(choice ? choice === "dark" : prefersDark.matches);
}

/** Uses the local storage, unless the browser blocks it. */
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}

apply(withStorage((storage) => storage.getItem(STORAGE_KEY)) ?? "");
prefersDark.addEventListener("change", () => apply(document.documentElement.dataset.theme ?? ""));
