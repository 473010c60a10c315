// Sends 500 requests at once to the application that waits for all of them: over 500 connections, as npm does, and then over one.
import assert from "node:assert";
import { once } from "node:events";
import http2 from "node:http2";

const [origin, path] = ["https://plain.home.internal", "/together/500"];
const times = (request) => Promise.all(Array.from({ length: 500 }, request));

await times(async () => assert.equal((await fetch(origin + path)).status, 200));

const session = http2.connect(origin);
await times(async () => assert.equal((await once(session.request({ ":path": path }), "response"))[0][":status"], 200));
process.exit();
