import { test } from "@playwright/test";

test("docs/images/console.png", async ({ page }) => {
  await page.goto(process.env.CONSOLE_NODE ?? "http://127.0.0.1:9644");
  await page.getByRole("radio", { name: "5 min", exact: true }).check();
  await page.locator(".late").first().waitFor();
  await page.locator("canvas").first().waitFor();
  await page.screenshot({ path: "../docs/images/console.png" });
});
