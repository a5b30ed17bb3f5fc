import { execSync } from "node:child_process";
import { dirname } from "node:path";
import { expect } from "@playwright/test";
import { BINARY, openTransaction } from "./cluster";
import { audit, button, GROUP, HTML, shows, submitDialog, test } from "./fixtures";

test("a topic is created, changed, produced to, listed and deleted", async ({ page }) => {
  await page.goto("/topics");
  await submitDialog(page, "Create topic", { Name: "new", Partitions: "2", Settings: "segment.ms=7200000" });
  await submitDialog(page, "Add partitions");
  await shows(page, "now has 3 partitions");
  await page.goto("/topics/new/settings?search=segment.ms");
  await shows(page, "2 h");
  await submitDialog(page, "Edit segment.ms", { Value: "10800000" });
  await shows(page, "3 h");
  await submitDialog(page, "Produce record", { Key: "k", Value: '{"id":9007199254740993}' });
  await shows(page, '"id": 9007199254740993');

  await page.goto("/topics");
  const names = page.locator("td.cell-name");
  const heading = page.getByRole("columnheader", { name: "Records", exact: true });
  await heading.getByRole("button").click();
  await expect(heading).toHaveAttribute("aria-sort", "descending");
  await heading.getByRole("button").click();
  await expect(names).toHaveText(["new", "events"]);
  await page.reload();
  await expect(names).toHaveText(["new", "events"]);

  await page.getByRole("link", { name: "new", exact: true }).click();
  await submitDialog(page, "Delete", { "Type new to confirm": "new" });
  await expect(names).toHaveText(["events"]);
});

test("the keyboard finds a record, whose copied commands survive a shell", async ({ page, cluster }) => {
  await page.goto("/topics/events/records");
  await shows(page, "3 records");
  // The time is ten minutes ago by default, and the first record is an hour old.
  await page.getByLabel("Start from").selectOption("A time");
  await button(page, "Search").click();
  await expect(page.locator("button .record-key")).toHaveText(["big", HTML]);
  await button(page, "Clear filters").click();
  await shows(page, "3 records");
  await page.keyboard.press("/");
  await page.keyboard.type("onerror\n");
  await shows(page, "1 matching record");
  await expect(page).toHaveURL(/key=onerror/);
  await page.locator("button.record-line").press("Enter");
  await expect(page.locator("pre").first()).toHaveText(`${HTML} $(false)`);
  await button(page, "Copy as a command").press("Enter");
  await audit(page);
  const commands = await page.locator("dialog pre").allTextContents();
  const env = { PATH: `${dirname(BINARY)}:${process.env.PATH}` };
  for (const command of commands) execSync(command, { env, stdio: "pipe" });
  const { records } = await cluster.api("GET", "/topics/events/records?key=onerror");
  const copy = {
    key: { data: HTML },
    value: { data: `${HTML} $(false)` },
    headers: [{ name: "<b>", value: { data: HTML } }],
  };
  expect(records).toMatchObject([copy, copy, copy]);
  await page.keyboard.press("Escape");
  await expect(button(page, "Copy as a command")).toBeFocused();

  await page.goto("/topics/events/records?offset=1&json_path=$.id");
  await shows(page, "1 matching record");
  await button(page, "Live tail").click();
  await shows(page, "Waiting for new records");
  await cluster.api("POST", "/topics/events/records", { records: [{ value: "other" }, { value: '{"id":"new"}' }] });
  await expect(page.locator("button.record-line")).toHaveText([/"new"/]);
});

test("a group is reset and deleted, and a transaction is aborted", async ({ page, cluster }) => {
  await page.goto("/");
  await page.getByRole("link", { name: GROUP }).press("Enter");
  await submitDialog(page, "Reset offsets");
  await shows(page, "2 unread records");
  await submitDialog(page, "Delete");
  await shows(page, "No consumer groups");
  await openTransaction(cluster, "billing", "events");
  await page.getByRole("link", { name: "Transactions" }).press("Enter");
  await expect(page.getByRole("main")).toBeFocused();
  await submitDialog(page, "Abort billing");
  await shows(page, "Not open");
});
