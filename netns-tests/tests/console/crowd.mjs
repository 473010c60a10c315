// A network with 1,000 machines. The browser gets only those that it shows.

import assert from "node:assert/strict";
import { eventually, finish, hopmesh, Tab } from "./browser.mjs";

// Far less than the list of all machines, which has about 500 kB.
const VIEW_BYTES_MAX = 60_000;

const tab = await Tab.open("desk");
const { page } = tab;
const sizes = [];
page.on("response", (response) => {
  if (response.url().includes("/view/machine")) sizes.push(Number(response.headers()["content-length"]));
});

await tab.load("/", "of 1,000", "others");
assert((await page.locator(".map a").count()) < 20);
await tab.inspect("overview-thousand");

await tab.follow("Machines");
await tab.see("1–50 of 1,000");
assert.equal(await page.locator("tbody tr").count(), 50);
await page.getByRole("button", { name: "Next" }).click();
await tab.see("51–100 of 1,000");

await tab.fill({ "Search by name, address, tag or system": "web-fra-9" });
await tab.press("Name");
const names = ["web-fra-990", "web-fra-970", "web-fra-950", "web-fra-930", "web-fra-910", "web-fra-90"];
await eventually(async () => assert.deepEqual(await page.locator("tbody a").allInnerTexts(), names));

// The summary does not contain this machine.
await tab.follow("web-fra-990");
await tab.see("web-fra-990.home.internal");
await tab.load("/log", "Admitted");
await tab.fill({ Machine: "web-fra-990" });
await page.keyboard.press("Enter");
await eventually(async () => assert.match(await page.locator("tbody").innerText(), /^\s*Admitted web-fra-990/));

// A selection outlasts the search that has found a machine.
const revoked = ["web-fra-970", "web-fra-950"];
await tab.follow("Machines");
for (const name of revoked) {
  await tab.fill({ "Search by name, address, tag or system": name });
  await eventually(async () => assert.deepEqual(await page.locator("tbody a").allInnerTexts(), [name]));
  await tab.fill({ [`Select ${name}`]: true });
}
await tab.see("2 machines selected");
await tab.press("Revoke");
await tab.see(revoked.join(", "));
await tab.confirm("Revoke");
const members = hopmesh("desk", "machines").machines.map(({ name }) => name);
assert.equal(members.length, 998);
assert(revoked.every((name) => !members.includes(name)));

assert(sizes.length > 0 && sizes.every((size) => size < VIEW_BYTES_MAX), `${sizes}`);
await finish();
