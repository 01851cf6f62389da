// Package keys names the keys of all recipes, and encodes their values. It is the code of docs/reference/recipe-keys.md, in
// the same order, and does no I/O.
//
// Programs of any age and in any language write these keys directly, so a name or an encoding never changes.
//
// The keys of a name are below its path, <prefix>/<escaped name>. Most constants here follow such a path:
//
//	/coordd/locks/jobs%2Fweekly + WritersDir + attempt
package keys
