// Tests the built site in headless Chromium, from its folder and without a network: `cargo xtask site --check`.
"use strict";

const fs = require("node:fs");
const path = require("node:path");
const { pathToFileURL } = require("node:url");
const { chromium } = require("playwright-core");

/** @typedef {import("playwright-core").Page} Tab */

const folder = process.argv[2];
const root = `${pathToFileURL(folder)}/`;
/** @type {Set<string>} */
const problems = new Set();
/** How many results a reader sees without scrolling. */
const FIRST_RESULTS = 6;

function findBrowser() {
  const folders = (process.env.PATH ?? "").split(path.delimiter);
  const names = ["chromium", "chromium-browser", "google-chrome"];
  const files = names.flatMap((name) => folders.map((it) => path.join(it, name)));
  const file = process.env.RIVVEN_CHROMIUM ?? files.find((it) => fs.existsSync(it));
  if (!file) throw new Error("install Chromium, or set RIVVEN_CHROMIUM to its path");
  return file;
}

/** Runs in the browser. */
function describePage() {
  const all = (/** @type {string} */ selector) => [...document.querySelectorAll(selector)];
  return {
    ids: all("[id]").map((it) => it.id),
    links: [...document.links].map((it) => it.href),
    diagrams: all(".diagram > svg").length,
    isTooWide: all(".table-wrapper").some((it) => it.scrollWidth > it.clientWidth + 1),
  };
}

/** @param {Tab} tab */
async function checkPages(tab) {
  /** @type {Map<string, ReturnType<typeof describePage>>} */
  const pages = new Map();
  const files = fs.readdirSync(folder, { recursive: true, encoding: "utf8" });
  for (const name of files.filter((it) => it.endsWith(".html"))) {
    await tab.goto(root + name);
    await tab
      .waitForFunction(() => !document.querySelector("code.language-mermaid"))
      .catch(() => problems.add(`${name}: a diagram is not drawn`));
    pages.set(root + name, await tab.evaluate(describePage));
  }
  const targets = new Set();
  let diagrams = 0;
  for (const [url, page] of pages) {
    diagrams += page.diagrams;
    if (page.isTooWide) problems.add(`${url}: a table is wider than a laptop's window`);
    for (const link of page.links.filter((it) => it.startsWith("file:"))) {
      const [file, anchor] = link.split("#");
      const ids = pages.get(file)?.ids;
      if (!ids || (anchor && !ids.includes(decodeURIComponent(anchor)))) problems.add(`${url}: broken link to ${link}`);
      targets.add(link);
    }
  }
  console.log(`checked ${pages.size} pages, ${targets.size} targets of links and ${diagrams} diagrams`);
}

/**
 * @param {string} file
 * @param {RegExp} pattern
 */
function matches(file, pattern) {
  const found = [...fs.readFileSync(file, "utf8").matchAll(pattern)];
  if (found.length === 0) throw new Error(`${file} has nothing like ${pattern}`);
  return found.map((it) => it.slice(1));
}

/** Every reason, field and alert, each with the address of its entry. */
function searches() {
  const reasons = matches("docs/reference/reasons.md", /^\| `(\w+)`/gm);
  const alerts = matches("deploy/monitoring/rules.yaml", /alert: "?(\w+).*?on-call\.md#([\w-]+)/gs);
  const wanted = new Map([
    ["deleteExpired", "docs/reference/fields.html#RivvenCluster.spec.storage.deleteExpired"],
    ["storage.size", "docs/reference/fields.html#RivvenCluster.spec.storage.size"],
  ]);
  for (const [name] of reasons) wanted.set(name, `docs/reference/reasons.html#${name}`);
  for (const [name, anchor] of alerts) wanted.set(name, `docs/on-call.html#${anchor}`);
  let kind = "";
  for (const [heading, name] of matches("docs/reference/fields.md", /^## (\w+)|^\| `([^`]+)`/gm)) {
    kind = heading ?? kind;
    if (name) wanted.set(`${name} ${kind}`, `docs/reference/fields.html#${kind}.${name.replaceAll("[]", "")}`);
  }
  return wanted;
}

/**
 * Runs in the browser, because typing hundreds of names would take minutes.
 * @param {string} words
 */
function search(words) {
  const input = /** @type {HTMLInputElement} */ (document.querySelector("#mdbook-searchbar"));
  input.value = words;
  input.dispatchEvent(new KeyboardEvent("keyup"));
  const results = document.querySelector("#mdbook-searchresults")?.querySelectorAll("a") ?? [];
  return [...results].map((it) => it.href.replace(/\?[^#]*/, ""));
}

/** @param {Tab} tab */
async function checkSearch(tab) {
  await tab.goto(`${root}docs/index.html`);
  await tab.click("#mdbook-search-toggle");
  await tab.keyboard.type("StorageShrinkRefused");
  await tab.waitForSelector("#mdbook-searchresults a");
  const wanted = searches();
  for (const [words, entry] of wanted) {
    const results = (await tab.evaluate(search, words)).slice(0, FIRST_RESULTS);
    if (!results.includes(root + entry)) problems.add(`a search for "${words}" does not show ${entry}`);
  }
  await tab.evaluate(search, "StorageShrinkRefused");
  await tab.click("#mdbook-searchresults a");
  await tab.waitForSelector("td #StorageShrinkRefused:target");
  console.log(`checked ${wanted.size} searches`);
}

async function main() {
  const args = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND"];
  const browser = await chromium.launch({ executablePath: findBrowser(), args });
  try {
    const tab = await browser.newPage({ offline: true, viewport: { width: 1366, height: 768 } });
    tab.setDefaultTimeout(120_000);
    tab.on("pageerror", (error) => problems.add(`${tab.url()}: ${error.message}`));
    tab.on("requestfailed", (request) => {
      // Leaving a page aborts its requests.
      if (request.failure()?.errorText !== "net::ERR_ABORTED") problems.add(`${request.url()} cannot be loaded`);
    });
    await checkSearch(tab);
    await checkPages(tab);
  } finally {
    await browser.close();
    for (const problem of problems) console.error(problem.replaceAll(root, ""));
  }
  process.exitCode = problems.size > 0 ? 1 : 0;
}

main();
