import { expect } from "@playwright/test";
import { audit, shows, test } from "./fixtures";

test.use({ flags: "--nodes=3" });

test("a reassignment shows its progress, and lost nodes show no stale figures", async ({ page, cluster }) => {
  await cluster.api("POST", "/topics", { name: "moved", partitions: 1, replication_factor: 1 });
  cluster.cli("perf produce moved --records=8000 --size=1000");
  await page.goto("/");
  await shows(page, "Partitions in sync");
  cluster.cli("partition reassign moved --replicas=1,2,3 --throttle=1000");
  const moves = page.getByRole("table", { name: "reassignments" });
  await expect(moves.getByRole("row", { name: /moved/ })).toContainText(/B of 16(\.\d)? MB/);
  cluster.cli("partition cancel moved");
  await expect(moves).toBeHidden();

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

test.describe("with all nodes in one rack", () => {
  test.use({ flags: "--nodes=3 --set=broker.rack=east" });

  test("the overview says that the loss of the rack is not survived", async ({ page }) => {
    await page.goto("/");
    await shows(page, "Without rack east, the metadata quorum would have no majority");
  });
});
