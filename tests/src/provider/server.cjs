// Runs the npm package oidc-provider on loopback, with the files of the current directory.
//
// Anybody can sign in with any password. The file accounts.json has the claims of each login.
// POST /rotate replaces the signing key. One line of the output names the issuer.

const { generateKeyPairSync, randomUUID } = require("node:crypto");
const { readFileSync } = require("node:fs");
const https = require("node:https");
const { Provider } = require("oidc-provider");

function configuration() {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const client = (id) => ({
    client_id: id,
    client_secret: "client-secret",
    // A native client may use any port on loopback.
    application_type: "native",
    redirect_uris: ["http://127.0.0.1/sign-in/callback"],
  });

  return {
    clients: [client("dfs"), client("mail")],
    jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid: randomUUID() }] },
    cookies: { keys: [randomUUID()] },
    claims: { openid: ["sub"], profile: ["preferred_username", "groups"] },
    conformIdTokenClaims: false,
    findAccount: (_context, login) => ({
      accountId: login,
      claims: () => ({ sub: login, ...JSON.parse(readFileSync("accounts.json"))[login] }),
    }),
  };
}

const server = https.createServer({ cert: readFileSync("tls.pem"), key: readFileSync("tls.key") });

server.listen(0, "127.0.0.1", () => {
  const issuer = `https://127.0.0.1:${server.address().port}/`;
  let handle = new Provider(issuer, configuration()).callback();

  server.on("request", (request, response) => {
    if (request.url !== "/rotate") return handle(request, response);
    handle = new Provider(issuer, configuration()).callback();
    response.end();
  });
  console.log(`issuer ${issuer}`);
});
