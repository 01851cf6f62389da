// Checks of what callers pass. JavaScript has no compiler, and an option that is ignored can cost the exclusion.

/** The kinds that each option may have, such as "String" or "String Array". */
export type Kinds = Readonly<Record<string, string>>;

const kindOf = (value: unknown) =>
  typeof value === "function" ? "Function" : Object.prototype.toString.call(value).slice("[object ".length, -1);

/** Throws unless each option is known, and is undefined or of its kind. */
export function checkOptions(options: unknown, kinds: Kinds): void {
  const known = Object.keys(kinds).join(", ");
  if (kindOf(options) !== "Object") throw new TypeError(`the options must be an object with some of ${known}`);
  for (const [name, value] of Object.entries(options as object)) {
    const allowed = Object.hasOwn(kinds, name) ? kinds[name]?.split(" ") : undefined;
    if (!allowed) throw new TypeError(`unknown option ${name}; the options are ${known}`);
    if (value !== undefined && !allowed.includes(kindOf(value))) {
      throw new TypeError(`the option ${name} must be of type ${allowed.join(" or ")}, not ${kindOf(value)}`);
    }
  }
}

/** Returns the result of a caller's function. It throws if the function has returned its work instead of doing it. */
export function checkResult<T>(result: T): T {
  if (kindOf(result).endsWith("Generator")) throw new TypeError("the work has not run: it is a generator");
  return result;
}
