// What the screens Reboots and Rollouts share: the plan of a group, and the questions about pauses and holds.

import {call} from "./api.js";
import {label} from "./bytes.js";
import {ask} from "./dialog.js";
import {button, el} from "./dom.js";
import {readDuration} from "./fields.js";
import {moment, when} from "./format.js";
import {isEmpty} from "./groups.js";
import {nameOf} from "./timeline.js";

/**
 * @typedef {{by: string, reason?: string, since: string}} Origin
 * @typedef {Origin & {id: string, until: string}} Hold
 * @typedef {{policy?: {max?: number}, standing?: {pause?: Origin}}} Terms
 * @typedef {Terms & {group: string, cluster?: Terms, closed?: string, damaged?: {id?: string}[], schedule?: {holds?: Hold[]}}} Plan
 * @typedef {Record<string, unknown>} Fields
 * @typedef {(fields: Fields, tools: {change: (steps: object) => Promise<unknown>}) => Promise<unknown>} Run see ask in dialog.js
 */

export const reasonField = {label: "Reason", required: true, maxlength: 300};

/**
 * Returns an excerpt of a plan that includes the machines with an id or name, if one is given.
 * @param {string} group
 * @param {string} [find]
 */
export const planOf = (group, find) => call("locksmith/v1/plan", find ? {group, find} : {group, limit: 0});

/** @param {Plan} plan */
export const limitOf = ({policy}) => policy?.max ?? 1;

/** @param {{binds?: {code: string}}} rollout */
export const awaitsCancel = ({binds}) => binds?.code === "rollout-expired";

/**
 * Says what keeps all machines of a plan from rebooting, if anything does.
 * @param {Plan} plan
 */
export function stopOf(plan) {
  const stops = [
    plan.cluster?.standing?.pause && "the whole cluster is paused",
    plan.standing?.pause && `the group ${label(plan.group)} is paused`,
    limitOf(plan) === 0 && "the group's limit is 0",
    plan.cluster?.policy?.max === 0 && "the cluster's limit is 0",
    plan.damaged?.some(({id}) => id) && "a record cannot be read",
    plan.closed,
  ].filter(Boolean);
  return stops.length > 0 ? `No machine gets a slot now: ${stops.join("; ")}.` : "";
}

/**
 * Joins the news after a change, and says when it was true. A notice with a warning stays while others change the group.
 * @param {(string | false | undefined)[]} sentences
 */
export const dated = (...sentences) => [`${moment()}:`, ...sentences].filter(Boolean).join(" ");

/**
 * Returns the run of a question that changes a group.
 * @param {string} group
 * @param {string} route
 * @param {Fields & {machine?: string}} request
 * @param {(plan: Plan, answers: Fields) => unknown} isDone
 * @param {(plan: Plan) => string} news gets the plan after the change
 * @returns {Run}
 */
export const changing = (group, route, request, isDone, news) => (fields, {change}) => change({
  send: () => call(`locksmith/v1/${route}`, {...request, ...fields}),
  check: async () => isDone(await planOf(group, request.machine), fields),
  news: async () => {
    const plan = await planOf(group, request.machine);
    const isAboutGroup = Boolean(request.group) && !request.machine;
    const mayBeMistyped = isAboutGroup && isEmpty(plan);
    return dated(news(plan), route !== "pause" && stopOf(plan), mayBeMistyped && `The group ${label(group)} has no machines.`);
  },
});

/**
 * Says who began a pause or a hold, when and why. The question that ends one shows it, and sends its time as since.
 * @param {string} what
 * @param {Origin} origin
 */
export const origin = (what, {by, reason, since}) =>
  el("p", {}, `${what} since ${moment(Date.parse(since))}, by `, el("bdi", {}, by), reason && [": ", el("bdi", {}, reason)]);

const joinedPauseCode = 6; // of the refusal to end several pauses without force

/**
 * Shows a question that ends a pause. If the member refuses because the pause has joined another, it asks again.
 * @param {Origin} shown
 * @param {{title: string, action: string, text: unknown, run: Run}} question
 */
export async function askToResume(shown, question) {
  let isJoined = false;
  /** @type {Run} */
  const run = (fields, tools) => question.run(fields, tools).catch((error) => {
    isJoined = error.code === joinedPauseCode;
    if (!isJoined) throw error;
  });
  await ask({...question, run, danger: false});
  if (!isJoined) return;

  /** @type {Run} */
  const force = (_, tools) => question.run({force: true}, tools);
  await ask({
    title: "End more than one pause?", action: "End all", danger: true, run: force,
    text: [origin("Paused", shown), "These pauses can only end together. Continue only if none of the reasons applies any more."],
  });
}

/**
 * Returns the button that puts a machine on hold, or ends its hold.
 * @param {string} group
 * @param {{id: string, hostname: string | undefined, hold?: Hold}} m
 */
export function holdButton(group, m) {
  /** @param {Plan} plan */
  const holdIn = (plan) => plan.schedule?.holds?.find(({id}) => id === m.id);
  /** @param {Plan} plan */
  function news(plan) {
    const hold = holdIn(plan);
    return hold ? `${nameOf(m)} is on hold until ${when(hold.until)}.` : `${nameOf(m)} is not on hold.`;
  }

  const shown = m.hold;
  if (shown) {
    return button("End hold…", () => ask({
      title: `End the hold of ${nameOf(m)}?`, action: "End the hold", danger: false, text: [origin("On hold", shown), "It may get a slot at once."],
      run: changing(group, "unhold", {group, machine: m.id, since: shown.since}, (plan) => !holdIn(plan), news),
    }), "quiet");
  }
  return button("Hold…", () => ask({
    title: `Hold ${nameOf(m)}?`, action: "Hold", danger: false, text: "It gets no slot during that time. Later stages wait for it.",
    fields: {for: {label: "For, such as 90m, 12h or 7d", value: "1d", required: true, read: readDuration}, reason: {...reasonField, maxlength: 200}},
    run: changing(group, "hold", {group, machine: m.id}, (plan, {reason}) => holdIn(plan)?.reason === reason, news),
  }), "quiet");
}
