import { expect } from "@playwright/test";
import { audit, shows, test } from "./fixtures";

test.use({ flags: "--nodes=3" });

test("lost and frozen nodes are shown instead of stale figures", async ({ page, cluster }) => {
  await page.goto("/");
  await shows(page, "Partitions in sync");
  cluster.signal(1, "SIGSTOP");
  await shows(page, "It has stopped responding");
  await expect(page.getByText("Partitions in sync")).toBeHidden();
  cluster.signal(1, "SIGCONT");
  await shows(page, "Partitions in sync");

  cluster.signal(3, "SIGKILL");
  await shows(page, "Node 3 is unreachable");
  await expect(page.getByRole("row", { name: /Node 3/ }).getByLabel("unknown")).toBeVisible();
  await audit(page);
  await page.goto("/topics/events");
  await shows(page, /^Offline$/);
  cluster.signal(2, "SIGKILL");
  await shows(page, "This page may be outdated");
  cluster.signal(1, "SIGKILL");
  await shows(page, "Node 1 is unreachable");
  await expect(page.getByRole("table")).toHaveCount(0);
});
