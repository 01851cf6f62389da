// The frame around the screens: navigation, shortcuts and login.

import {isOtherUser, lastUser, onSignIn, user} from "./api.js";
import {label} from "./bytes.js";
import {ask, closeQuestions} from "./dialog.js";
import {button, el, render} from "./dom.js";
import {followAddress, mayLeave} from "./draft.js";
import {followHealth} from "./health.js";
import {askForUser, leave} from "./login.js";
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
  render(document.getElementById("account"), user() && [el("span", {}, label(user())), button("Sign out", changeUser, "quiet")],
    button("Shortcuts", listShortcuts, "quiet wide"));
}

// showAnew loads everything again, for another user.
function showAnew() {
  closeQuestions();
  shown = "";
  followHealth();
  show();
}

async function changeUser() {
  if (!await mayLeave()) return;
  leave();
  showAnew();
}

onSignIn(async () => {
  const before = lastUser();
  await askForUser(before);
  if (before && isOtherUser(before)) return showAnew();
  followHealth();
  frame();
});

// skipToContent moves the focus without following the link, because the address names the screen.
function skipToContent(event) {
  event.preventDefault();
  main.focus();
}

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

document.querySelector(".skip").addEventListener("click", skipToContent);
onJudged(frame);
followHealth();
explainTerms();
useShortcuts();
followAddress(show);
show();
checkMember();
