// Opens pages of the web console in Chromium, for test_console_cost.py. The argument is the path of the browser.
//
// Each line of the standard input is a JSON object with `url` and `text`. The program closes the previous tab, loads
// the URL with an empty cache, and waits until a table shows the text. It then prints one JSON line with the
// milliseconds from the start of the navigation to the first contentful paint and to the frame that shows the text.
// The tab stays open until the next line arrives. An empty object only closes the tab.

const readline = require("node:readline");
const { chromium } = require("@playwright/test");

/** Runs in the page before its own scripts, so that the times do not include Playwright's polling. */
function observe(text) {
  const painted = new Promise((resolve) => {
    new PerformanceObserver((list) => {
      list.getEntriesByName("first-contentful-paint").forEach((entry) => resolve(entry.startTime));
    }).observe({ type: "paint", buffered: true });
  });
  const shown = new Promise((resolve) => {
    const observer = new MutationObserver(() => {
      if ([...document.querySelectorAll("tbody")].some((rows) => rows.textContent.includes(text))) {
        observer.disconnect();
        // A task that is queued by an animation frame runs after that frame has been rendered.
        requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
      }
    });
    observer.observe(document, { childList: true, characterData: true, subtree: true });
  });
  const timedOut = new Promise((_, reject) => setTimeout(reject, 60_000, new Error(`no table shows ${text}`)));
  window.loadTimes = Promise.race([Promise.all([painted, shown]), timedOut]);
}

async function main() {
  const browser = await chromium.launch({ executablePath: process.argv[2] });
  let context;
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { url, text } = JSON.parse(line);
    await context?.close();
    // Each context has its own cache and its own connections.
    context = await browser.newContext();
    if (!url) {
      console.log("[]");
      continue;
    }
    const page = await context.newPage();
    await page.addInitScript(observe, text);
    await page.goto(url, { waitUntil: "commit" });
    console.log(JSON.stringify(await page.evaluate(() => window.loadTimes)));
  }
  await browser.close();
}

main();
