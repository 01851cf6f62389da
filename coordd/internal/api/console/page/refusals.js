// Why the cluster refuses a change of users or members. etcd's API fixes the texts of these errors, and they give no advice.

/** @param {string} what */
const gone = (what) => `This ${what} no longer exists. Close this question to see the current ones.`;
const explanations = new Map([
  ["invalid auth management", "While authentication is enabled, the cluster needs the user root with the role root. Disable authentication first."],
  ["root user does not exist", "Create the user root first, and give it the role root."],
  ["root user does not have root role", "Give the user root the role root first."],
  ["user name already exists", "A user has this name already. Choose another one."],
  ["role name already exists", "A role has this name already. Choose another one."],
  ["user name not found", gone("user")],
  ["role name not found", gone("role")],
  ["role is not granted to the user", "The user has lost this role already."],
  ["permission is not granted to the role", "The role has lost this permission already."],
  ["member not found", gone("member")],
  ["Peer URLs already exists", "Another member has this peer URL. Choose another one, or remove that member first."],
  ["too many learner members in cluster", "The cluster cannot have another learner. Promote or remove one first."],
  ["can only promote a learner member", "This member has a vote already."],
  ["re-configuration failed due to not enough started members", "Too few voters have ever started. Start or remove the others first."],
  ["bad leader transferee", "This member cannot lead: it has no vote, or has been removed. Choose another one."],
]);

/**
 * Throws an error again, with a text for people if it is one of those.
 * @param {Error} error
 */
export function explain(error) {
  error.message = explanations.get(error.message) ?? error.message;
  throw error;
}
