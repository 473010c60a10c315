// An open network, as its founder and a public member see it.

import assert from "node:assert/strict";
import { finish, hopmesh, Tab } from "./browser.mjs";

const buttons = (tab, name) => tab.page.getByRole("button", { name }).allInnerTexts();
const { name } = hopmesh("visitor", "status").node;

const admin = await Tab.open("desk");
await admin.load("/access/history", "Restore");
assert.deepEqual(await buttons(admin, "Undo"), [], "without its first policy, strangers would reach everything");
await admin.load(`/machines/${name}`, "Revoke");
assert.deepEqual(await buttons(admin, /Rename|Assign|Edit tags|Promote/), []);

const member = await Tab.open("visitor");
await member.load("/routes", "No machine advertises", "No other machine is an exit");
assert.deepEqual(await buttons(member, /Advertise|Offer/), []);
await finish();
