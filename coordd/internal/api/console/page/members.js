// Adding, replacing and removing members. A new member begins as a learner, so it cannot cost the cluster its majority.

import {call, first} from "./api.js";
import {label} from "./bytes.js";
import {ask} from "./dialog.js";
import {el} from "./dom.js";
import {readPeerURL} from "./fields.js";
import {many} from "./format.js";
import {explain} from "./refusals.js";
import {requireUnchanged} from "./seen.js";
import {quoted} from "./state.js";

const newMember = {
  name: {label: "Name of the new member", required: true, pattern: "[^=,\\s]+", title: "A name has no spaces, commas or equals signs."},
  url: {label: "Peer URL, at which the other members reach it", required: true, placeholder: "https://10.0.0.4:2380", read: readPeerURL},
};
const joining = "A machine that starts with --join needs none of this: the cluster gives it a vote when one is free.";

const list = async () => (await call("v3/cluster/member/list", {linearizable: true})).members;

// validate refuses a new member that would only fail later. members are those that stay, as list returns them.
function validate({name, url}, members) {
  if (members.some((m) => m.name === name)) throw new Error("Another member has this name.");

  const owner = members.find(({peerURLs}) => peerURLs?.includes(url));
  if (owner) throw new Error(`${owner.name ? label(owner.name) : "Another member"} has this peer URL. Choose another one.`);

  const schemeOf = (text) => text.split(":")[0];
  const schemes = members.flatMap(({peerURLs = []}) => peerURLs.map(schemeOf));
  if (schemeOf(url) === "http" && schemes.includes("https") && !schemes.includes("http")) throw new Error("The other members use TLS, so begin the peer URL with https://.");
}

// reconfigure asks again for a while: the cluster refuses changes for about five seconds after a member has come or gone,
// and a promotion until the learner has caught up. check gets the members.
async function reconfigure(what, request, check, {change, progress}, news) {
  for (let tries = 15; ; tries--) {
    try {
      return await change({send: () => call(`v3/cluster/member/${what}`, request).catch(explain), check: () => list().then(check), news});
    } catch (error) {
      if (!/unhealthy cluster|in sync/.test(error.message)) throw error;
      if (tries === 0) throw new Error("The cluster refuses this while a member is silent or behind. Check that all run and have no lag, and try again.");
    }
    progress("Waiting for the members…");
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

const remove = ({id}, tools, news) => reconfigure("remove", {ID: id}, (members) => !members.some(({ID}) => ID === id), tools, news);

async function add({name, url}, tools) {
  const {member, members} = await reconfigure("add", {peerURLs: [url], isLearner: true}, (members) => {
    const member = members.find(({peerURLs}) => peerURLs.includes(url));
    return member && {member, members};
  }, tools);
  const all = members.flatMap((m) => m.peerURLs.map((peer) => `${m.ID === member.ID ? name : m.name}=${peer}`));
  const flags = {name, "initial-cluster-state": "existing", "initial-cluster": all.join(), "initial-advertise-peer-urls": url};
  ask({title: `Start ${name} now`, text: [
    "Give it an empty data directory, and these flags in addition to its own addresses and certificates:",
    el("pre", {class: "value", tabindex: 0, "aria-label": "Flags"}, Object.entries(flags).map(([flag, value]) => `--${flag} ${quoted(value)}`).join(" \\\n")),
    "When its lag is close to 0, press Promote to give it a vote."]});
}

export const addMember = ({policy}) => ask({
  title: "Add a member?", action: "Add", fields: newMember,
  text: ["It gets a copy of all data. It has no vote until you promote it, so nothing breaks if it does not start.", policy && joining],
  run: async (fields, tools) => {
    validate(fields, await list());
    return add(fields, tools);
  },
});

const spareOf = (voters) => voters.filter(({answered}) => answered).length - Math.floor(voters.length / 2) - 1;
const votersWithout = (m, {members}) => members.filter((one) => !one.learner && one !== m);

// outlook says what a cluster with these voters survives.
function outlook(voters) {
  const spare = spareOf(voters);
  return el("p", {class: spare > 0 ? "summary" : "summary bad"}, `The cluster then has ${many(voters.length, "voter")}. `,
    spare > 0 ? `${many(spare, "member")} may fail.` : spare === 0 ? "If one more fails, nothing can be written." : "Too few of them answer, so nothing can be written.");
}

export const promote = (m, {members}) => ask({
  title: `Give ${m.name} a vote?`, action: "Promote",
  text: ["It counts towards the majority from then on. The cluster refuses until it has caught up.", outlook(members.filter((one) => !one.learner || one === m))],
  run: (_, tools) => reconfigure("promote", {ID: m.id}, (now) => now.some(({ID, isLearner}) => ID === m.id && !isLearner), tools, `${m.name} votes.`),
});

const risks = (m, cluster) => [
  `${m.name} is removed permanently. To use its machine again, delete its data directory and add it as a new member.`,
  m.id === cluster.asked && "It serves this page, so continue on the page of another member.",
  !m.learner && outlook(votersWithout(m, cluster)),
];

// The name of a member that runs must be typed: it is easy to press the button of the wrong row.
const confirmation = ({name, answered}) => answered && {sure: {label: `It still runs. Type ${name} to confirm`, required: true}};

// confirm checks that a member may be removed, and that what the question says of it still holds. It returns the voters that stay.
async function confirm({sure}, m, cluster) {
  const {members} = await first("coord.v1/members/observe");
  const voters = members.filter(({is_learner: learner}) => !learner);
  const shown = cluster.members.filter(({learner}) => !learner);
  const answering = (some) => some.map(({id, answered}) => `${id} ${Boolean(answered)}`).sort();
  requireUnchanged(m, members.find(({id}) => id === m.id), ({answered}) => Boolean(answered), `${m.name} ${m.answered ? "no longer answers" : "answers again"}`);
  requireUnchanged(shown, voters, answering, "A voter has come, gone, failed or returned meanwhile");

  const staying = voters.filter(({id}) => id !== m.id);
  if (spareOf(staying) < 0) throw new Error("Start or remove the silent members first.");
  if (m.answered && sure.trim() !== m.name) throw new Error(`Type ${m.name} if you mean this member.`);
  return staying;
}

// checkReplacement refuses a replacement that would end after the removal. voters are those that stay.
async function checkReplacement(fields, m, voters) {
  const others = (await list()).filter(({ID}) => ID !== m.id);
  validate(fields, others);

  // The page does not know whether --max-learners allows more than one.
  if (others.some(({isLearner}) => isLearner)) throw new Error("The new member begins as a learner, and the cluster has one already. Promote or remove that one first.");

  // The cluster adds a member only if it would keep its majority with one more voter that is silent.
  if (voters.length > 1 && spareOf([...voters, {answered: false}]) < 0) throw new Error("Start or remove the silent members first.");
}

export const removeMember = (m, cluster) => ask({
  title: `Remove ${m.name}?`, action: "Remove", danger: true, text: risks(m, cluster), fields: {...confirmation(m)},
  run: async (fields, tools) => {
    await confirm(fields, m, cluster);
    return remove(m, tools, `${m.name} is removed.`);
  },
});

// replaceMember removes first: otherwise the cluster would count two members that do not run.
export function replaceMember(m, cluster) {
  let isRemoved = false;
  return ask({
    title: `Replace ${m.name}?`, action: "Replace", danger: true, fields: {...newMember, ...confirmation(m)},
    text: [...risks(m, cluster), "The new member votes once you have started and promoted it.", cluster.policy && joining],
    run: async (fields, tools) => {
      if (isRemoved) {
        validate(fields, await list());
      } else {
        await checkReplacement(fields, m, await confirm(fields, m, cluster));
        await remove(m, tools);
        isRemoved = true;
      }

      await add(fields, tools).catch((error) => {
        throw new Error(`${m.name} is removed, but the new member is not added yet: ${error.message}`);
      });
    },
  });
}
