// Opens the manual that mdBook has built in headless Chromium: every page, every link, the search, and a phone's width.
//
// Arguments: the directory of the site, and that for screenshots. CLIENT_MODULES is where puppeteer-core is installed.

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

const puppeteer = createRequire(`${process.env.CLIENT_MODULES}/`)("puppeteer-core");
const [site, screenshots] = process.argv.slice(2);
const root = `${pathToFileURL(resolve(site))}/`;
const DESKTOP = { width: 1360, height: 900 };
const PHONE = { width: 375, height: 700 };

function check(name, faults) {
  console.log(faults.length === 0 ? `ok ${name}` : `FAIL ${name}: ${faults.join(", ")}`);
  if (faults.length > 0) process.exitCode = 1;
}

function isThere(address) {
  const path = fileURLToPath(address);
  const id = decodeURIComponent(new URL(address).hash.slice(1));
  return address.startsWith(root) && existsSync(path) && (!id || readFileSync(path, "utf8").includes(`id="${id}"`));
}

const browser = await puppeteer.launch({
  executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
  args: ["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"],
});
const page = await browser.newPage();
const complaints = [];
page.on("pageerror", (error) => complaints.push(error.message));
page.on("requestfailed", (request) => complaints.push(request.url()));
page.on("request", (request) => /^https?:/.test(request.url()) && complaints.push(request.url()));

await page.setViewport(DESKTOP);
await page.goto(`${root}index.html`);
const pages = await page.$$eval("nav .chapter a[href]:not([href^='#'])", (links) => links.map((link) => link.href));
check("the navigation has all parts", ["start", "use", "operate", "reference", "internals"].filter((part) => !pages.some((address) => address.startsWith(root + part))));

await page.keyboard.press("s");
await page.waitForSelector("input[type=search]", { visible: true });
await page.type("input[type=search]", "MISCONF");
const found = page.waitForSelector("[id$=searchresults] a[href*='troubleshooting']");
check("a search for an error finds its remedy", await found.then(() => [], (error) => [error.message]));
await page.screenshot({ path: `${screenshots}/manual-search.png` });
await page.goto(`${root}start/concepts.html`);
await page.screenshot({ path: `${screenshots}/manual-concepts.png` });

await page.setViewport(PHONE);
const [dead, wide] = [[], []];
for (const address of pages) {
  await page.goto(address);
  const links = await page.$$eval("main a[href]", (links) => links.map((link) => link.href));
  dead.push(...links.filter((link) => link.startsWith("file:") && !isThere(link)).map((link) => `${link} in ${address}`));
  if (await page.evaluate(() => document.documentElement.scrollWidth > window.innerWidth)) wide.push(address);
}
check(`all links of ${pages.length} pages lead somewhere`, dead);
check("a phone shows the width of each page", wide);
check("no script fails, and nothing is missing or loaded from elsewhere", complaints);
await browser.close();
