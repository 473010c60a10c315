// An admin adds a user, changes her groups, suspends, resumes and removes her.

import assert from "node:assert/strict";
import { eventually, finish, hopmesh, Tab } from "./browser.mjs";

const ana = () => hopmesh("desk", "user list").users.find((it) => it.name === "ana");

const tab = await Tab.open("desk");
await tab.follow("Users");
await tab.press("Add a user");
await tab.see("no access policy");
await tab.confirm("Allow everything");
await tab.press("Add a user");
await tab.confirm("Add", { Name: "ana", Groups: "ops, sales" });
await tab.see("Invite for ana", "1 open invite");
assert.match(await tab.copy("the invite"), /^hopmesh/);

hopmesh("desk", "user assign ana laptop");
await tab.see("laptop");
await tab.inspect("users");

await tab.press("Edit");
await tab.confirm("Save", { Groups: "ops", Limit: "3" });
assert.deepEqual([ana().groups, ana().limit], [["ops"], 3]);

await tab.press("Suspend");
await tab.confirm("Suspend");
await tab.follow("Machines");
await tab.see("ana", "Suspended");
await tab.inspect("machines-suspended");

await tab.follow("Users");
await tab.press("Resume");
await tab.confirm("Resume");
assert.equal(ana().is_suspended, false);

await tab.press("Remove");
await tab.see("This revokes laptop");
await tab.confirm("Remove");
await eventually(() => assert.equal(ana(), undefined));
await finish();
