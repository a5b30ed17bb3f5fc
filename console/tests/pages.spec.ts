import { expect, type APIRequestContext, type Page } from "@playwright/test";
import { audit, button, GROUP, logIn, shows, test } from "./fixtures";

/** Each page, and text that shows that its data has arrived. */
const PAGES: Record<string, string | RegExp> = {
  // The health also depends on the disk of the machine that runs the tests.
  "/": /The cluster is healthy|% of its disk free/,
  "/topics": "In sync",
  "/topics/events": /^Leader$/,
  "/topics/events/records": "3 records",
  "/topics/events/records/0/0": "00 ff 68 69",
  "/topics/events/settings?search=retention": "retention.ms",
  "/topics/events/changes": "Topic events was created",
  "/groups": GROUP,
  [`/groups/${encodeURIComponent(GROUP)}`]: "No consumer is running: 3 unread records",
  [`/groups/${encodeURIComponent(GROUP)}/settings?search=session`]: "consumer.session.timeout.ms",
  "/transactions": "No transactions",
  "/nodes": /^Ready$/,
  "/nodes/1?search=log.dir": "log.dirs",
  "/metadata": "Up to date",
  "/access/users": /No SCRAM users|Super user/,
  "/access/acls": /does not enforce ACLs|Create ACL/,
  "/access/permissions": "kafka-cluster",
  "/topics/missing": /^Not found$/,
  "/missing": "Page not found",
};

for (const flags of ["--nodes=1", "--nodes=3", "--nodes=1 --secure", "--nodes=3 --secure"]) {
  test.describe(flags, () => {
    test.use({ flags });
    test("every page shows its data", async ({ page, cluster }) => {
      if (cluster.password)
        await page
          .goto("/")
          .then(() => logIn(page, "admin", cluster.password))
          .then(() => shows(page, "Live from"));
      for (const [path, text] of Object.entries(PAGES)) {
        await page.goto(path);
        await shows(page, text);
        await expect(page.locator(".skeleton, main img, [role=alert]")).toHaveCount(0);
        // The markup is the same for all clusters, and an audit is slow.
        if (flags === "--nodes=3 --secure") await audit(page);
      }
    });
  });
}

test("long lists are paged, the theme is remembered, and files have a strict policy", async ({ page, request }) => {
  await test.step("pager", () => checkPager(page));
  await test.step("theme", () => checkTheme(page));
  await test.step("files", () => checkFiles(request));
});

async function checkPager(page: Page) {
  await page.goto("/nodes/1");
  await shows(page, /^1–50 of/);
  const first = page.locator("td.cell-text .mono").first();
  const firstName = await first.innerText();
  await button(page, "Next page").click();
  await shows(page, /^51–100 of/);
  await expect(first).not.toHaveText(firstName);
  await expect(first).toBeInViewport();
  await button(page, "Previous page").click();
  await expect(first).toHaveText(firstName);
  // A page beyond the end leads to the last page.
  await page.goto("/nodes/1?page=99");
  await shows(page, /^\d+–(\d+) of \1$/);
  await expect(button(page, "Next page")).toBeDisabled();
}

async function checkTheme(page: Page) {
  const root = page.locator("html");
  await button(page, "Use the dark theme").click();
  await page.reload();
  await expect(root).toHaveCSS("color-scheme", "dark");
  // Choosing the system's theme makes the console follow the system again.
  await button(page, "Use the light theme").click();
  await expect(root).toHaveCSS("color-scheme", "light dark");
}

/** Checks the content security policy, and that only assets are cached. */
async function checkFiles(request: APIRequestContext) {
  const page = await request.get("/any/page", { headers: { Accept: "text/html" } });
  expect(page.headers()).toMatchObject({ "cache-control": "no-cache", "x-content-type-options": "nosniff" });
  expect(page.headers()["content-security-policy"]).toMatch(/^default-src 'none'.*frame-ancestors 'none'/);
  const script = /\/assets\/[^"]+\.js/.exec(await page.text())![0];
  expect((await request.get(script)).headers()).toMatchObject({
    "content-encoding": "gzip",
    "cache-control": expect.stringContaining("immutable"),
  });
  expect(
    (await request.get(script, { headers: { "Accept-Encoding": "gzip;q=0" } })).headers()["content-encoding"],
  ).toBeUndefined();
  for (const path of ["/api", "/api/v2", "/assets/old.js"])
    expect((await request.get(path, { headers: { Accept: "text/html" } })).status()).toBe(404);
  expect((await request.get("/any/page")).status()).toBe(404);
}
