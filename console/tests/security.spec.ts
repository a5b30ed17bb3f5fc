import { expect } from "@playwright/test";
import { audit, button, logIn, shows, submitDialog, test } from "./fixtures";

test.use({ flags: "--nodes=1 --secure" });

test("a read-only user sees what its ACLs allow until its password changes", async ({ page, cluster }) => {
  await page.goto("/access");
  await logIn(page, "admin", "wrong");
  await expect(page.getByRole("alert")).toBeVisible();
  await audit(page);
  await logIn(page, "admin", cluster.password);
  await submitDialog(page, "Create user", { Name: "reader", "New password": "first", "Repeat the password": "first" });
  await submitDialog(page, "Change password of reader", { "New password": "second", "Repeat the password": "second" });
  await page.goto("/access/acls?search=reader");
  await submitDialog(page, "Create ACL", { Principal: "reader", "Resource name": "events" });
  await button(page, "Log out").click();

  await logIn(page, "reader", "second");
  await shows(page, "Not permitted");
  const pages = {
    "/": "No problems are visible",
    "/groups": "No consumer groups",
    "/nodes/1": "Not permitted",
    "/metadata": "Topic events was created",
    "/access": "What may User:reader do?",
    "/topics": "events",
    "/topics/events/records?key=big": "1 matching record",
  };
  for (const [path, text] of Object.entries(pages)) {
    await page.goto(path);
    await shows(page, text);
    await expect(page.getByRole("button", { name: /Create|Delete|Produce|Add|Edit/ })).toHaveCount(0);
  }
  await cluster.api("PUT", "/users/reader", { password: "third" });
  await shows(page, "Your session has ended");
  await logIn(page, "admin", cluster.password);
  await shows(page, "1 matching record");

  await page.goto("/access/acls?search=reader");
  await submitDialog(page, "Delete");
  await shows(page, "No ACLs match");
  await page.goto("/access/users");
  await submitDialog(page, "Delete reader");
  await expect(page.locator("td.cell-name", { hasText: "reader" })).toHaveCount(0);
});
