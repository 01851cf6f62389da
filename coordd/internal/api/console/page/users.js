// The screen Users: who may sign in, and what each role permits.

import {call, forgetLogin, user} from "./api.js";
import {after, label, name, typedLabel} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, cell, el, render, table} from "./dom.js";
import {readKey, readLabel} from "./fields.js";
import {findings, problemsOn} from "./problems.js";
import {explain} from "./refusals.js";
import {begin, empty, followChanges, load} from "./state.js";

export const title = "Users";
export const letter = "u";

const kinds = {READ: "read", WRITE: "write", READWRITE: "read and write"};
let all; // the piece with {enabled, revision, users, roles}

export function show(main) {
  const signal = begin(draw);
  all = load((known) => read(known, signal), {needs: () => el("p", {}, "It needs the role root. Only that role may see and manage users.")});

  function draw() {
    render(main,
      el("div", {class: "title"}, el("h1", {}, title),
        all.value && el("div", {class: "actions"}, button("New user…", addUser), button("New role…", addRole))),
      el("p", {class: "lead"}, "A user has roles, and a role permits reading or writing some keys."),
      findings(problemsOn("users")),
      all.view(({enabled, users, roles}) => [
        el("p", {class: "summary"},
          enabled ? ["Every call needs a user. ", button("Disable authentication…", turnOff, "quiet danger")]
            : ["Authentication is disabled: everybody who reaches a member may do everything. ", button("Enable authentication…", turnOn, "quiet")]),
        users.length === 0 ? empty("There are no users. Create the user root first, here or with this command. Then give it the role root.", "coordctl user add root")
          : table("cards", ["User", "Roles", ""], users.map((one) => userRow(one, roles))),
        roles.length > 0 && [el("h2", {}, "Roles"), table("cards", ["Role", "Permits", ""], roles.map((role) => roleRow(role, users)))]]));
  }

  followChanges();
  draw();
}

async function read(known, signal) {
  const get = (what, request) => auth(what, request, signal);
  const {enabled = false, authRevision: revision} = await get("status");
  if (known && known.revision === revision && known.enabled === enabled) return known;
  const [{users = []}, {roles = []}] = await Promise.all([get("user/list"), get("role/list")]);
  return {
    enabled, revision,
    users: await Promise.all(users.map(async (name) => ({name, roles: (await get("user/get", {name})).roles ?? []}))),
    roles: await Promise.all(roles.map(async (role) => ({role, permissions: (await get("role/get", {role})).perm ?? []}))),
  };
}

// removable is a text with a button that takes it away.
const removable = (text, title, onclick) => el("span", {class: "tag removable"}, el("bdi", {}, text),
  el("button", {type: "button", class: "quiet", "aria-label": title, title, onclick}, "×"));

function userRow({name, roles}, allRoles) {
  const more = [...new Set([...allRoles.map(({role}) => role), "root"])].filter((role) => !roles.includes(role));
  return el("tr", {"data-key": name}, el("th", {scope: "row"}, el("bdi", {}, label(name)), name === user() && el("span", {class: "tag"}, "you")),
    cell("Roles", roles.length === 0 ? "none" : roles.map((role) => removable(label(role), `Take ${label(role)} from ${label(name)}`, () => revokeRole(name, role)))),
    el("td", {class: "actions"}, more.length > 0 && button("Give a role…", () => grantRole(name, more), "quiet"),
      button("New password…", () => setPassword(name), "quiet"), button("Delete…", () => deleteUser(name, roles), "quiet danger")));
}

function roleRow({role, permissions}, users) {
  const permission = (one) => removable(describe(one), `Take away from ${label(role)}: ${describe(one)}`, () => revoke(role, one));
  return el("tr", {"data-key": role}, el("th", {scope: "row"}, el("bdi", {}, label(role))),
    cell("Permits", role === "root" ? "everything" : permissions.length === 0 ? "nothing" : permissions.map(permission)),
    el("td", {class: "actions"}, role !== "root" && button("Permit…", () => permit(role), "quiet"),
      button("Delete…", () => deleteRole(role, holdersOf(role, users)), "quiet danger")));
}

function describe({permType = "READ", key = "", range_end: end = ""}) {
  const [from, to] = [atob(key), atob(end)];
  const keys = !to ? name(from) : to === "\0" && from <= "\0" ? "all keys" : to === after(from) ? `${name(from)}…`
    : `from ${name(from)} ${to === "\0" ? "on" : `until before ${name(to)}`}`;
  return `${kinds[permType]} ${keys}`;
}

const auth = (what, request, signal) => call(`v3/auth/${what}`, request, signal).catch(explain);
const hasUser = async (name) => (await auth("user/list")).users?.includes(name);
const hasRole = async (role) => (await auth("role/list")).roles?.includes(role);
const isGiven = async (name, role) => (await auth("user/get", {name})).roles?.includes(role);
const areOn = async () => (await auth("status")).enabled;
const not = (check) => async (request) => !await check(request);

async function isPermitted(role, wanted) {
  const {perm = []} = await auth("role/get", {role});
  return perm.some((one) => describe(one) === describe(wanted));
}

const hasPassword = ({name, password}) => call("coord.v1/users/getlogin", {user: name, password})
  .catch((error) => /authentication failed|not found/.test(error.message) ? false : Promise.reject(error));

// send makes a change. The store accepts and ignores a password for a user that was created without one.
async function send(what, request) {
  const answer = await auth(what, request);
  if (what === "user/changepw" && request.name !== user() && !await hasPassword(request)) {
    throw new Error("This user was created without a password, and cannot get one.");
  }
  return answer;
}

// change asks a question, and then makes the request that request returns for the answers. check gets that request.
const change = (what, request, check, news, question) => ask({...question, run: async (fields, tools) => {
  const wanted = await request(fields);
  await tools.change({send: () => send(what, wanted), check: () => check(wanted), news});
  all.reload();
}});

const passwords = {
  password: {label: "Password", type: "password", autocomplete: "new-password", required: true},
  again: {label: "The password again", type: "password", autocomplete: "new-password", required: true},
};

function checked({password, again}) {
  if (password !== again) throw new Error("The two passwords differ.");
  return password;
}

const addUser = () => change("user/add", (fields) => ({name: fields.name, password: checked(fields)}), hasPassword, "The user is created.", {
  title: "New user", action: "Create", text: "It may do nothing until it gets a role.", fields: {name: {label: "Name", required: true, read: readLabel}, ...passwords},
});

const setPassword = (name) => change("user/changepw", (fields) => ({name, password: checked(fields)}), hasPassword, "The password is changed.", {
  title: `Change the password of ${label(name)}?`, action: "Change the password", danger: true, fields: passwords,
  text: "Its sessions end. Programs that use the old password fail until they get the new one.",
});

const yourself = (name) => name === user() && "This is your own user: you may lose access to this screen.";

const holdersOf = (role, users) => users.filter(({roles}) => roles.includes(role)).map(({name}) => name);

// refuseChanged fails if a list of names is not the one that the page has shown. The API of users has no conditions, so this
// misses a change in the moment between the read and the request.
function refuseChanged(shown, now, what) {
  if (JSON.stringify(shown) !== JSON.stringify(now)) throw new Error(`${what} have changed, so nothing was deleted. Close this question, and look again.`);
}

async function userToDelete(name, roles) {
  refuseChanged(roles, (await auth("user/get", {name})).roles ?? [], "The roles of this user");
  return {name};
}

async function roleToDelete(role, holders) {
  refuseChanged(holders, holdersOf(role, (await read()).users), "The users of this role");
  return {role};
}

const deleteUser = (name, roles) => change("user/delete", () => userToDelete(name, roles), not(() => hasUser(name)), "The user is deleted.", {
  title: `Delete the user ${label(name)}?`, action: "Delete", danger: true,
  text: ["Programs that use it fail at once, and lose their locks. Its keys stay.", yourself(name)],
});

const grantRole = (name, roles) => change("user/grant", ({role}) => ({user: name, role: typedLabel(role)}), ({role}) => isGiven(name, role), "The role is given.", {
  title: `Give ${label(name)} a role?`, action: "Give the role", fields: {role: {label: "Role", options: roles.map(label)}},
  text: "The role root may do everything: read and delete all keys, and manage users and members.",
});

const revokeRole = (name, role) => change("user/revoke", () => ({name, role}), not(() => isGiven(name, role)), "The role is taken away.", {
  title: `Take the role ${label(role)} from ${label(name)}?`, action: "Take it away", danger: true,
  text: ["Programs of this user fail at once where they need this role.", yourself(name)],
});

const addRole = () => change("role/add", ({name}) => ({name}), ({name}) => hasRole(name), "The role is created.", {
  title: "New role", action: "Create", text: "It permits nothing at first.", fields: {name: {label: "Name", required: true, read: readLabel}},
});

const deleteRole = (role, holders) => change("role/delete", () => roleToDelete(role, holders), not(() => hasRole(role)), "The role is deleted.", {
  title: `Delete the role ${label(role)}?`, action: "Delete", danger: true,
  text: holders.length === 0 ? "No user has it." : `These users lose what it permits at once: ${holders.map((name) => label(name)).join(", ")}.`,
});

const scopes = ["the keys that begin with this name", "the key with this name", "all keys"];

function permission({kind, scope, key: from = ""}) {
  const [isOne, isAll] = [scope === scopes[1], scope === scopes[2]];
  if (isAll === Boolean(from)) throw new Error("Give a name, or choose all keys and give none.");
  return {permType: Object.keys(kinds).find((type) => kinds[type] === kind), key: btoa(from || "\0"), range_end: isOne ? "" : btoa(after(from))};
}

const permit = (role) => change("role/grant", (fields) => ({name: role, perm: permission(fields)}), ({perm}) => isPermitted(role, perm), "It is permitted.", {
  title: `What may ${label(role)} do?`, action: "Permit", text: "This replaces a permission of the role for exactly the same keys.",
  fields: {kind: {label: "It may", options: Object.values(kinds)}, scope: {label: "Which keys", options: scopes}, key: {label: "Name, such as /app/", read: readKey}},
});

const revoke = (role, one) => change("role/revoke", () => ({role, key: one.key, range_end: one.range_end}),
  not(() => isPermitted(role, one)), "The permission is taken away.", {
  title: `Take this permission from ${label(role)}?`, action: "Take it away", danger: true,
  text: `Programs with this role fail at once where they ${describe(one)}`,
});

const turnOn = () => change("enable", () => {
  if (!all.value.users.some(({name, roles}) => name === "root" && roles.includes("root"))) throw new Error("Create the user root first, and give it the role root.");
  return {};
}, areOn, "Authentication is enabled.", {
  title: "Enable authentication?", action: "Enable", danger: true,
  text: "Every program without a user fails at once, and loses its locks. Make sure that you know the password of root.",
});

const turnOff = () => ask({
  title: "Disable authentication?", action: "Disable", danger: true,
  text: "Everybody who reaches a member can then read, change and delete everything. A cluster with a secret instead refuses all but its holders. Users and roles stay stored.",
  run: async (_, tools) => {
    await tools.change({send: () => auth("disable"), check: not(areOn), news: "Authentication is disabled."});
    forgetLogin();
    all.reload();
  },
});
