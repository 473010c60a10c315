// Every page, in a network that uses every feature: for an admin, a member and a second tab.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { eventually, finish, hopmesh, Tab } from "./browser.mjs";

// On a busy machine, a route through one more relay can be the fastest.
const VIA_GATEWAY = /Via ([\w-]+, )*gateway(?![\w,-])/;
// The texts that each page must show.
const PAGES = {
  "/": [VIA_GATEWAY, "Guest of gateway", "Waiting for approval: 192.168.9.0/24", "received"],
  "/machines": ["7 machines", "ana-phone", "staff", "Seen "],
  "/machines/laptop": [VIA_GATEWAY, "Why", "Round trip"],
  "/machines/nas": ["Direct", "media.home.internal", "Round trip"],
  "/machines/desk": ["This machine", "wiki"],
  "/machines/ana-phone.gateway": ["Guest of gateway"],
  "/users": ["No users yet"],
  "/add": ["0 of 20"],
  "/add/phone": ["Show QR code"],
  "/services": ["https://wiki.home.internal", "postgres.home.internal:5432"],
  "/dns": ["films.home.internal", "corp.example"],
  "/routes": ["Needs approval", /Reachable|does not let this machine reach the internet through gateway/],
  "/access": ["tag:staff"],
  "/access/table": ["exit:gateway"],
  "/access/history": ["by desk"],
  "/access/machines": ["Up to date"],
  "/settings": ["Public address", "Port mapping"],
  "/log": ["Admitted laptop"],
  "/add-ons/shares": ["demo"],
  "/add-ons/topics": ["garden/temperature"],
  "/add-ons/wires": ["database", "client"],
  "/add-ons/workloads": ["0/2"],
};
const ADMIN_ACTIONS =
  /^(Revoke|Edit tags|Assign|Promote|(Create|Cancel) invite|Add a|Remove|Approve|Review|Undo|Restore)/;

await useFeatures();
const admin = await Tab.open("desk");
for (const [path, texts] of Object.entries(PAGES)) {
  await admin.load(path, ...texts);
  await admin.inspect(path.slice(1).replace("/", "-") || "overview");
}
await keepSecretsAndShowMarkupAsText();
await switchThemeAndUseMenu();
await viewInSecondTab();
await hideActionsFromMember();
await finish();

async function useFeatures() {
  const policy = readFileSync(new URL("../../../programs/cli/src/web/assets/examples/company.toml", import.meta.url));
  const resources = `\n[[allow]]\nfrom = ["tag:it"]\nto = ["topic:#", "wire:*", "offer:*"]\n`;
  hopmesh("nas", "publish media --port 8096");
  hopmesh("nas", "publish postgres --port 5432");
  hopmesh("workshop", "route advertise 192.168.9.0/24");
  hopmesh("gateway", "exit offer");
  hopmesh("desk", "publish wiki --port 8080 --https");
  hopmesh("desk", "invite --uses 20 --ephemeral --tag ci --expires 7d");
  // An alias reserves its target for the owner that the admin knows at that moment.
  await eventually(() => assert(hopmesh("desk", "services").services.some(({ name }) => name === "media")));
  hopmesh("desk", "dns add films CNAME media");
  hopmesh("desk", "dns forward corp.example workshop");
  hopmesh("desk", "share demo --port 8080");
  hopmesh("desk", "topic publish --retain garden/temperature 21.5");
  hopmesh("desk", "work run web --replicas 2 -- /bin/sleep 1000");
  hopmesh("desk", "policy set -", policy + resources);
}

async function keepSecretsAndShowMarkupAsText() {
  const reply = admin.page.waitForResponse((response) => response.request().postData()?.includes("shares"));
  await admin.follow("Shares");
  assert(!(await (await reply).text()).includes(hopmesh("desk", "share list").shares[0].link));
  const markup = `<img/src=x/onerror=alert(1)>${"W".repeat(200)}`;
  hopmesh("desk", `topic publish --retain ${markup}\u202e1 1`);
  await admin.follow("Topics");
  await admin.see(`${markup} 1`);
  await admin.inspect("hostile");
}

async function switchThemeAndUseMenu() {
  const background = () => admin.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  const wide = admin.page.viewportSize();
  await admin.page.setViewportSize({ ...wide, width: 360 });
  await admin.press("Menu");
  await admin.press("Use the dark theme");
  await admin.follow("DNS");
  await admin.load(admin.page.url(), "Name servers");
  assert.notEqual(await background(), light);
  await admin.page.evaluate(() => localStorage.clear());
  await admin.page.setViewportSize(wide);
}

async function viewInSecondTab() {
  const second = new Tab(await admin.page.context().newPage());
  await second.load("/machines/laptop", "This tab is not authorized");
  assert.doesNotMatch(await second.page.locator("body").innerText(), /laptop|desk/);
  await second.load("/add/phone", "This tab is not authorized");
  await second.miss("Add a phone");
  assert.deepEqual(await admin.page.context().cookies(), []);
  await second.page.close();
}

async function hideActionsFromMember() {
  const member = await Tab.open("nas");
  for (const path of [
    "/machines/ana-phone.gateway",
    "/users",
    "/add",
    "/dns",
    "/routes",
    "/access",
    "/access/history",
    "/log",
  ]) {
    await member.load(path, "Member ·", ...PAGES[path]);
    assert.deepEqual(await member.page.getByRole("button", { name: ADMIN_ACTIONS }).allInnerTexts(), [], path);
  }
}
