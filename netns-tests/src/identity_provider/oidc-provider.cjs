// Runs npm's oidc-provider in the present folder, with a new signing key. Arguments: the folder of the packages, the issuer.
//
// The accounts are files in `accounts`. While the file `forgery` exists, each ID token is forged as it says.
// The file `delay` delays one request for user info. POST /sign turns claims into a token, like the issuer of a CI service.

const fs = require("node:fs");
const https = require("node:https");
const { json } = require("node:stream/consumers");
const { setTimeout } = require("node:timers/promises");

const [packages, issuer] = process.argv.slice(2);
const load = (name) => import(require.resolve(name, { paths: [packages] }));
const read = (path) => (fs.existsSync(path) ? fs.readFileSync(path, "utf8") : undefined);

function findAccount(_context, name) {
  const account = JSON.parse(read(`accounts/${name}`) ?? "{}");
  const claims = { sub: name, email: account.address, email_verified: account.is_verified, groups: account.groups };
  return account.is_enabled ? { accountId: name, claims: () => claims } : undefined;
}

async function main() {
  const [{ default: Provider }, jose] = await Promise.all([load("oidc-provider"), load("jose")]);
  const [own, foreign] = await Promise.all([1, 2].map(() => jose.generateKeyPair("RS256", { extractable: true })));
  const key = await jose.exportJWK(own.privateKey);
  const kid = await jose.calculateJwkThumbprint(key);

  async function sign(claims, forgery) {
    const signed = (alg, key, changes) =>
      new jose.SignJWT({ ...claims, ...changes }).setProtectedHeader({ alg, kid }).sign(key);
    switch (forgery) {
      case "no signature":
        return new jose.UnsecuredJWT(claims).encode();
      case "public key as secret":
        return signed("HS256", Buffer.from(await jose.exportSPKI(own.publicKey)));
      case "other key":
        return signed("RS256", foreign.privateKey);
      default:
        return signed("RS256", own.privateKey, JSON.parse(forgery ?? "{}"));
    }
  }

  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: "hopmesh",
        application_type: "native",
        token_endpoint_auth_method: "none",
        redirect_uris: ["http://127.0.0.1:41821/login"],
        grant_types: ["authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code"],
      },
    ],
    claims: { email: ["email", "email_verified"], groups: ["groups"] },
    features: { deviceFlow: { enabled: true } },
    jwks: { keys: [{ ...key, kid }] },
    findAccount,
  });
  provider.use(async (context, next) => {
    if (context.path === "/sign") {
      context.body = await sign(await json(context.req), read("forgery"));
      return;
    }
    if (context.path === "/me" && read("delay")) {
      fs.rmSync("delay");
      await setTimeout(2000);
    }
    await next();
    if (context.body?.id_token && read("forgery")) {
      context.body.id_token = await sign(jose.decodeJwt(context.body.id_token), read("forgery"));
    }
  });

  const server = https.createServer({ key: read("server.key"), cert: read("server.crt") }, provider.callback());
  server.listen(443, () => console.log("ready"));
}

main();
