import { test as base, expect, type Page } from "@playwright/test";
import axe from "axe-core";
import { startCluster, type Cluster } from "./cluster";

export const HTML = `<img src=x onerror="alert('1')">`;
export const GROUP = `${HTML}/100%`;

/** Each test gets a cluster with a topic and a group, and fails if the page reports an error. */
export const test = base.extend<{ flags: string; cluster: Cluster }>({
  flags: ["--nodes=1", { option: true }],
  cluster: async ({ flags }, use) => {
    const cluster = await startCluster(flags.split(" "));
    await cluster.api("POST", "/topics", {
      name: "events",
      partitions: 3,
      replication_factor: flags.includes("--nodes=3") ? 3 : 1,
    });
    const records = [
      { key: "old", value: { encoding: "base64", data: "AP9oaQ==" }, timestamp_ms: Date.now() - 3_600_000 },
      { key: "big", value: '{"id":9007199254740993}' },
      { key: HTML, value: `${HTML} $(false)`, headers: [{ name: "<b>", value: HTML }] },
    ];
    await cluster.api("POST", "/topics/events/records", {
      records: records.map((record) => ({ ...record, partition: 0 })),
    });
    await cluster.api("POST", `/groups/${encodeURIComponent(GROUP)}/reset`, { topic: "events", to: "earliest" });
    await use(cluster);
    await cluster.stop();
  },
  baseURL: ({ cluster }, use) => use(cluster.url),
  page: async ({ page }, use) => {
    const errors: string[] = [];
    page.on("pageerror", (error) => errors.push(error.message));
    // Chromium also logs violations of the content security policy, and the failed requests that some tests provoke.
    page.on(
      "console",
      (log) => log.type() === "error" && !/Failed to load resource/.test(log.text()) && errors.push(log.text()),
    );
    await use(page);
    expect(errors).toEqual([]);
  },
});

export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
export const shows = (page: Page, text: string | RegExp) =>
  expect(page.getByText(text).filter({ visible: true }).first()).toBeVisible();

/** Checks the page in both themes with axe-core, and checks that it fits a phone. */
export async function audit(page: Page) {
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  for (const [colorScheme, width, options] of [
    ["light", 360, {}],
    ["dark", 1360, { runOnly: ["color-contrast"] }],
  ] as const) {
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    await page.setViewportSize({ width, height: 850 });
    await expect(page.locator("div[aria-busy=true], .skeleton")).toHaveCount(0);
    const { violations } = await page.evaluate<axe.AxeResults>(
      `axe.run(${JSON.stringify({ ...options, preload: false, resultTypes: ["violations"] })})`,
    );
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    expect
      .soft(
        serious.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`),
        page.url(),
      )
      .toEqual([]);
    expect.soft(await page.evaluate("document.documentElement.scrollWidth"), page.url()).toBeLessThanOrEqual(width);
  }
}

/** Opens a dialog, fills its fields by label, audits it, submits it, and waits until it has closed. */
export async function submitDialog(page: Page, opener: string, fields: Record<string, string> = {}) {
  await button(page, opener).click();
  const dialog = page.getByRole("dialog");
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  await audit(page);
  await dialog.locator("[type=submit]").click();
  await expect(dialog).toBeHidden();
}

export async function logIn(page: Page, user: string, password: string) {
  await page.getByLabel("User", { exact: true }).fill(user);
  await page.getByLabel("Password", { exact: true }).fill(password);
  await page.keyboard.press("Enter");
}
