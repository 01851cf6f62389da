// What the page knows of the members when the cluster does not answer, and what an operator can do then.

import {peek, probe} from "./api.js";
import {label} from "./bytes.js";
import {el} from "./dom.js";
import {many} from "./format.js";

const storageKey = "coordd-members"; // of the tab, so that they are still known after a reload

// known has the members as {name, client_urls, asked}, and the status's digest of them.
let known = JSON.parse(sessionStorage.getItem(storageKey) ?? "null") ?? {members: []};

// survey returns the member's status, and keeps the list of members current.
export async function survey() {
  const status = await probe();
  if (status.members) remember(status);
  else if (status.membership && status.membership !== known.membership) await findMembers(status.membership);
  return status;
}

// findMembers asks for the list. That needs a user, and prolongs its session.
export async function findMembers(membership) {
  const {header, members} = await peek("v3/cluster/member/list") ?? {};
  if (members) remember({membership, members: members.map(({ID, name, clientURLs}) => ({name, client_urls: clientURLs, asked: ID === header.member_id}))});
}

function remember({membership, members}) {
  known = {membership, members};
  sessionStorage.setItem(storageKey, JSON.stringify(known));
}

// otherMembers links to this screen on the other members.
export function otherMembers() {
  const others = known.members.filter(({asked}) => !asked)
    .map(({name, client_urls: urls = []}) => ({name, url: urls.find((url) => /^https?:/.test(url))})).filter(({url}) => url);
  if (others.length === 0) return null;
  const secure = location.protocol === "http:" && others.find(({url}) => url.startsWith("https:")); // this browser may lack its CA
  return el("p", {}, "Ask another member: ", others.map(({name, url}) => [el("a", {href: `${url}/console/${location.hash}`, title: url}, el("bdi", {}, label(name))), " "]),
    secure && ["or run ", el("code", {}, `coordctl console --endpoints ${secure.url}`)]);
}

// recovery says how a cluster gets a majority again.
export const recovery = () => el("p", {}, "Start the missing members, or repair the network between them: then nothing is lost. ",
  el("code", {}, "coordctl member plan"), " says who has the newest data, and compares them with the backup. If they never return, see “Recover when the majority is lost” in the manual.");

// diagnosis says what a member without a majority knows of the others.
export function diagnosis({members}) {
  if (!members) return null;
  const voters = members.filter(({learner}) => !learner);
  const silent = voters.filter(({answered}) => !answered).map(({name}) => label(name ?? "") || "one that has not started");
  const [answering, needed] = [voters.length - silent.length, Math.floor(voters.length / 2) + 1];
  return [
    el("p", {}, `It reaches ${answering} of ${many(voters.length, "voter")}, and a majority is ${needed}. `,
      silent.length > 0 && el("bdi", {}, `No answer from ${silent.join(", ")}. `),
      answering >= needed && "They elect a leader, or this member is catching up. If that lasts, read its log."),
    answering < needed && recovery()];
}
