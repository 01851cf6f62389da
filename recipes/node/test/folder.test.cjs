// Folders of credentials. FOLDERS names recipes/credentials/testdata/folders.json.

const assert = require("node:assert/strict");
const { mkdtempSync, rmSync, writeFileSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { join } = require("node:path");
const { test } = require("node:test");
const { Client } = require("coordd");
const { Settings } = require(join(require.resolve("coordd"), "../settings.js"));

const grammar = require(process.env.FOLDERS);

function newFolder(t) {
  const credentials = mkdtempSync(join(tmpdir(), "folder"));
  t.after(() => rmSync(credentials, { recursive: true }));
  const write = (name, text, encoding) =>
    writeFileSync(join(credentials, name), text.replaceAll("$CA", grammar.ca), encoding);
  for (const [name, text] of Object.entries(grammar.folder)) write(name, text);
  return { credentials, write };
}

function values(settings) {
  const show = (url) => `${url.protocol}//${url.hostname}:${url.port || 443}${url.pathname.replace(/\/$/, "")}`;
  return { user: [settings.user()], password: settings.passwords(), endpoints: settings.urls().map(show) };
}

for (const { file, text, encoding, want, error } of grammar.cases) {
  test(`${file} with ${JSON.stringify(text)}`, (t) => {
    const { credentials, write } = newFolder(t);
    write(file, text, encoding);
    if (error) assert.throws(() => new Client({ credentials }), { message: `${join(credentials, file)}: ${error}` });
    else assert.deepEqual(values(new Settings({ credentials }))[file], want);
  });
}

test("given endpoints need TLS too", (t) => {
  const { credentials } = newFolder(t);
  assert.throws(() => new Client({ credentials, endpoints: "http://a:1" }), /must begin with https/);
});

test("a certificate counts only with its key", (t) => {
  const { credentials, write } = newFolder(t);
  write("tls.crt", "$CA");
  assert.equal(new Settings({ credentials }).tls().cert, undefined);
  write("tls.key", "no key");
  assert.throws(() => new Client({ credentials }), /tls.crt: it must have a certificate for the key in tls.key/);
});

test("the last usable content serves", (t) => {
  const { credentials, write } = newFolder(t);
  const settings = new Settings({ credentials, tls: { ca: "" } });
  write("password", "new");
  assert.deepEqual(settings.passwords(), ["new"]);
  rmSync(join(credentials, "password"));
  write("user", "");
  write("endpoints", "http://a:1");
  write("ca.pem", "\n");
  assert.deepEqual(values(settings), { user: ["shop"], password: ["new"], endpoints: ["https://a:1"] });
  const { ca, servername } = settings.tls();
  assert.ok(ca.includes(grammar.ca));
  assert.equal(servername, "coordd");
});

test("a later user never logs in without TLS", (t) => {
  const { credentials, write } = newFolder(t);
  write("user", "");
  const secure = new Settings({ credentials });
  write("endpoints", "http://a:1");
  const plain = new Settings({ credentials });
  write("user", "shop");
  assert.deepEqual([secure.user(), secure.urls()[0].protocol], ["shop", "https:"]);
  assert.equal(plain.user(), "");
});

test("options replace files", (t) => {
  const { credentials } = newFolder(t);
  for (const name of ["user", "password", "endpoints"]) rmSync(join(credentials, name));
  assert.doesNotThrow(() => new Client({ credentials, endpoints: "a:1", user: "shop", password: "hunter2" }));
});
