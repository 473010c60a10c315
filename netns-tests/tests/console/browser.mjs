// Operates the console in Chromium with the keyboard alone, and runs commands on the machines of mod.rs.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

// For each step. It only ends a test that has failed.
const DEADLINE_MS = 120_000;
// More than any page has controls.
const TABS_MAX = 400;
const SCREENS = { wide: { width: 1280, height: 800 }, narrow: { width: 360, height: 740 } };
const SCREENSHOTS = process.env.SCREENSHOTS;

export const lab = JSON.parse(process.argv[2]);
process.env.TMPDIR = lab.folder;
const require = createRequire(`${lab.npm}/`);
const executablePath = execFileSync("which", ["chromium-headless-shell"], { encoding: "utf8" }).trim();
const browser = await require("playwright-core").chromium.launch({ executablePath, args: ["--disable-gpu"] });
// Errors of scripts, violations of the content security policy, missing files, and requests to other hosts.
const faults = [];

// Runs a program on a machine, and returns its output.
export function run(machine, words, input = "") {
  const command = ["netns", "exec", lab.machines[machine].namespace, ...words];
  return execFileSync("ip", command, { input, encoding: "utf8", stdio: "pipe" });
}

export function hopmesh(machine, line, input) {
  return JSON.parse(run(machine, [...commandOf(machine), ...line.split(" ")], input) || "null");
}

// Sends a text to `await_message` in mod.rs.
export function tell(subject, text = "") {
  console.log(JSON.stringify({ [subject]: text }));
}

// Repeats a check until it no longer throws.
export async function eventually(check) {
  const deadline = Date.now() + DEADLINE_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await sleep(250);
    }
  }
}

export async function finish() {
  await browser.close();
  assert.deepEqual(faults, []);
  process.exit();
}

export class Tab {
  // Starts `hopmesh web` for a machine, and opens its URL in a new profile.
  static async open(machine) {
    const web = spawn("setpriv", ["--pdeathsig", "KILL", ...commandOf(machine), "web"], { stdio: [0, "pipe", 2] });
    const { url } = JSON.parse(await once(createInterface(web.stdout), "line"));
    const context = await browser.newContext({
      viewport: SCREENS.wide,
      deviceScaleFactor: SCREENSHOTS ? 1.5 : 1,
      permissions: ["clipboard-read", "clipboard-write"],
      reducedMotion: "reduce",
      locale: "en-GB",
      baseURL: url,
    });
    context.setDefaultTimeout(DEADLINE_MS);
    context.on("weberror", (event) => faults.push(event.error().stack));
    context.on("console", (message) => /Content Security|404/.test(message.text()) && faults.push(message.text()));
    context.on("request", (request) => new URL(request.url()).host !== new URL(url).host && faults.push(request.url()));
    const tab = new Tab(await context.newPage());
    await tab.page.goto(url);
    await tab.see("Machines online");
    return tab;
  }

  constructor(page) {
    this.page = page;
  }

  // Loads a URL, and waits for some texts.
  async load(path, ...texts) {
    await this.page.goto(path);
    await this.see(...texts);
  }

  async see(...texts) {
    await eventually(async () => {
      const shown = await this.page.locator("body").innerText();
      const has = (text) => (text instanceof RegExp ? text.test(shown) : shown.includes(text));
      texts.forEach((text) => assert(has(text), `no "${text}" in:\n${shown}\n${faults.join("\n")}`));
    });
  }

  // Waits until the page has none of these texts.
  async miss(...texts) {
    await eventually(async () => {
      const shown = await this.page.locator("body").innerText();
      texts.forEach((text) => assert(!shown.includes(text), `"${text}" in:\n${shown}`));
    });
  }

  row(text) {
    return this.page.locator("tbody tr", { hasText: text }).first();
  }

  async follow(name, within = this.page) {
    await this.activate(within.getByRole("link", { name, exact: true }).first());
  }

  async press(name, within = this.page) {
    await this.activate(within.getByRole("button", { name, exact: true, disabled: false }).first());
  }

  async activate(control) {
    await this.tabTo(control);
    await this.page.keyboard.press("Enter");
  }

  // Replaces the values of fields, by their labels. `true` ticks a box.
  async fill(values, within = this.page) {
    const { keyboard } = this.page;
    for (const [label, value] of Object.entries(values)) {
      const field = within.getByLabel(label, { exact: true }).filter({ visible: true });
      await this.tabTo(field);
      if (value === true) {
        await keyboard.press("Space");
      } else if (await field.evaluate((element) => element.matches("select"))) {
        const index = (await field.locator("option").allTextContents()).indexOf(value);
        assert(index >= 0, `${label} has no option ${value}`);
        for (const key of ["Home", ...Array(index).fill("ArrowDown")]) await keyboard.press(key);
      } else {
        await keyboard.press("Control+A");
        await keyboard.insertText(value);
      }
    }
  }

  // Fills the open dialog and submits it.
  async submit(verb, values = {}) {
    const dialog = this.page.getByRole("dialog");
    await this.fill(values, dialog);
    await this.press(verb, dialog);
  }

  // Like `submit`, and waits for success.
  async confirm(verb, values) {
    await this.submit(verb, values);
    await eventually(async () => assert.deepEqual(await this.page.locator("dialog[open]").allInnerTexts(), []));
  }

  // Like `submit`, and waits for an error with this text. The dialog stays open.
  async fail(verb, values, text) {
    await this.submit(verb, values);
    const alert = this.page.getByRole("dialog").getByRole("alert");
    await eventually(async () => assert.match((await alert.allInnerTexts()).join(), text));
  }

  async cancel() {
    await this.press("Cancel", this.page.getByRole("dialog"));
  }

  async copy(what) {
    await this.page.evaluate(() => navigator.clipboard.writeText(""));
    await this.press(`Copy ${what}`);
    return eventually(async () => (await this.page.evaluate(() => navigator.clipboard.readText())) || assert.fail());
  }

  async tabTo(control) {
    const nextKey = (target) => {
      if (target === document.activeElement) return null;
      return target.compareDocumentPosition(document.activeElement) & Node.DOCUMENT_POSITION_FOLLOWING
        ? "Shift+Tab"
        : "Tab";
    };
    for (let presses = 0; presses < TABS_MAX; presses++) {
      const key = await control.evaluate(nextKey);
      if (!key) return;
      await this.page.keyboard.press(key);
    }
    assert.fail(`the keyboard does not reach ${control}`);
  }

  // Checks the page with axe-core, and that nothing sticks out of the screen. For pictures, it uses each theme with each size.
  async inspect(name) {
    const { page } = this;
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(require("axe-core").source);
    const looks = SCREENSHOTS
      ? ["narrow-dark", "narrow-light", "wide-dark", "wide-light"]
      : ["narrow-dark", "wide-light"];
    for (const look of looks) {
      const [screen, colorScheme] = look.split("-");
      await page.setViewportSize(SCREENS[screen]);
      await page.emulateMedia({ colorScheme });
      await eventually(async () => assert.deepEqual(await page.evaluate(misplaced), [], `${name}, ${look}`));
      if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}-${look}.png`, fullPage: true });
      // An update in the middle of the analysis can cause a false report.
      await eventually(async () => assert.deepEqual(await page.evaluate(analyse), [], `${name}, ${look}`));
    }
  }
}

function commandOf(machine) {
  const { stateDir, config } = lab.machines[machine];
  return [lab.hopmesh, "--state-dir", stateDir, "--config", config, "--json"];
}

// Runs in the page.
async function analyse() {
  const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
  return violations.map(({ id, nodes: [first] }) => `${id} at ${first.html}: ${first.failureSummary}`);
}

// Runs in the page. Returns the elements beyond the edge of the screen, and the boxes of the map that cover another.
async function misplaced() {
  // The map and the charts follow a new width in the frame after it.
  for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
  const overlap = (...pair) => {
    const [one, other] = pair.map((element) => element.getBoundingClientRect());
    return one.left < other.right && other.left < one.right && one.top < other.bottom && other.top < one.bottom;
  };
  const boxes = [...document.querySelectorAll(".map a")];
  const covering = boxes.filter((box) => boxes.some((other) => other !== box && overlap(box, other)));
  const outside = [...document.body.querySelectorAll("*")].filter(
    (it) => it.getBoundingClientRect().right > innerWidth + 1,
  );
  return [...covering, ...outside].map((element) => element.cloneNode().outerHTML);
}
