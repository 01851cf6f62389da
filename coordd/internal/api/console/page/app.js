// The frame around the screens: navigation, shortcuts and login.

import {authenticate, forgetLogin, onSignIn, signOut, user} from "./api.js";
import {label, typedLabel} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, el, render} from "./dom.js";
import {followAddress, mayLeave} from "./draft.js";
import {followHealth} from "./health.js";
import {badge, overallBadge, problemsOn} from "./problems.js";
import {current, go, link} from "./route.js";
import {checkMember, forget, onJudged} from "./state.js";
import {explainTerms} from "./terms.js";
import * as cluster from "./cluster.js";
import * as jobs from "./jobs.js";
import * as keys from "./keys.js";
import * as live from "./live.js";
import * as locks from "./locks.js";
import * as overview from "./overview.js";
import * as reboots from "./reboots.js";
import * as rollouts from "./rollouts.js";
import * as space from "./space.js";
import * as users from "./users.js";

const screens = {overview, cluster, keys, space, locks, jobs, reboots, rollouts, live, users};
const main = document.getElementById("main");
let shown = ""; // name of the screen

function show() {
  const route = current();
  if (!Object.hasOwn(screens, route.screen)) {
    location.replace(link("overview"));
    return;
  }
  const screen = screens[route.screen];
  if (shown !== route.screen) {
    forget();
    main.replaceChildren();
    if (shown) main.focus();
    shown = route.screen;
    document.title = `${screen.title} · ${location.host}`;
  }
  frame();
  screen.show(main, route);
}

// navigation shows the state of the cluster beside Overview, and beside each other screen the number of its problems.
function navigation() {
  const isCurrent = !main.hasAttribute("data-old");
  render(document.querySelector("nav"), Object.entries(screens).map(([name, {title}]) =>
    el("a", {href: link(name), "aria-current": name === shown && "page"}, title,
      name === "overview" ? overallBadge(isCurrent) : isCurrent && badge(problemsOn(name)))));
}

function frame() {
  navigation();
  render(document.getElementById("account"), user() && [el("span", {}, label(user())), button("Sign out", async () => await mayLeave() && leave(), "quiet")],
    button("Shortcuts", listShortcuts, "quiet wide"));
}

// showAnew loads everything again, for another user.
function showAnew() {
  shown = "";
  followHealth();
  show();
}

// signOutProblem is a part of the question for a user, which follows a sign-out and covers all other news.
const signOutProblem = el("div", {role: "alert"});

function leave() {
  signOut().catch(({message}) => render(signOutProblem, el("p", {class: "summary bad"},
    `This tab has forgotten your login, but members may accept its token until that expires (${message.replace(/\.$/, "")}). `,
    "If somebody may have copied it, change your password.")));
  showAnew();
}

onSignIn(async () => {
  const before = user();
  forgetLogin();
  frame();
  const run = ({name, password}) => authenticate(typedLabel(name), password).catch((error) => {
    if (/not enabled/.test(error.message)) return; // the cluster needs no users any more
    if (error.code !== 4 && error.code !== 14) throw error;
    checkMember();
    throw new Error(`Signing in needs a majority of the members, so try again when they answer (${error.message.replace(/\.$/, "")}).`);
  });
  setTimeout(checkMember);
  await ask({
    title: "Sign in", action: "Sign in", open: false, run,
    text: [before ? "Your session has ended. Sign in again to continue where you were." : "This cluster has users. You see and change what your user may.",
      signOutProblem, el("div", {id: "outage", role: "status"})],
    fields: {
      name: {label: "User", value: before && label(before), required: true, autocomplete: "username"},
      password: {label: "Password", type: "password", autocomplete: "current-password", autofocus: Boolean(before)},
    },
  });
  render(signOutProblem);
  if (before && before !== user()) return showAnew();
  followHealth();
  frame();
});

// useShortcuts handles the keys from now on. Each screen has a letter that leads to it.
function useShortcuts() {
  let last; // the key before
  document.addEventListener("keydown", (event) => {
    const {key, target} = event;
    const isTyping = target.matches("textarea, select, input:not([type=range])");
    if (event.metaKey || event.ctrlKey !== event.altKey || document.querySelector("dialog")) return; // both together are AltGr
    if (isTyping) {
      if (key === "Escape") target.blur();
      return;
    }
    const screen = last === "g" && Object.keys(screens).find((name) => screens[name].letter === key);
    last = key;
    if (screen) go(link(screen));
    else if (key === "?") listShortcuts();
    else if (key === "/") search();
    else if (key === "Escape" && !document.querySelector("textarea")) document.querySelector(".close")?.click();
    else return;
    event.preventDefault();
  });
}

function search() {
  const field = () => document.querySelector("[type=search]");
  if (field()) {
    field().select();
    field().focus();
    return;
  }
  addEventListener("hashchange", () => field()?.focus(), {once: true});
  go(link("keys"));
}

function listShortcuts() {
  const all = [...Object.values(screens).map(({letter, title}) => [`g ${letter}`, `Go to ${title}`]),
    ["/", "Search"], ["Esc", "Leave a field, or close a key or a machine"], ["?", "Show this list"]];
  ask({title: "Keyboard shortcuts", text: el("table", {}, el("tbody", {}, all.map(([keys, meaning]) =>
    el("tr", {}, el("td", {}, el("kbd", {}, keys)), el("td", {}, meaning)))))});
}

onJudged(navigation);
followHealth();
explainTerms();
useShortcuts();
followAddress(show);
show();
checkMember();
