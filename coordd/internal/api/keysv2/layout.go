package keysv2

import (
	"path"
	"strings"

	"github.com/coordd/coordd/proto/reserved"
)

// Root is the prefix of all nodes in URLs and in the v3 key space. The key Root itself holds the record of the
// last write: see record.
const Root = reserved.V2Nodes

// maxDepth is the maximum depth of the tree. A write reads each directory above its node, and a
// transaction has a limited number of operations.
const maxDepth = 100

// A node's key is Root and its path, with the last slash doubled:
//
//	/v2/keys//services               the directory /services
//	/v2/keys/services//dns           /services/dns
//	/v2/keys/services/dns//primary   /services/dns/primary
//
// Paths have no empty names, so keys are unambiguous. The direct children of a directory are one
// key range, and all its descendants are another one.

// nodeKey returns the key of a node. The root has none.
func nodeKey(p string) string {
	dir, name := path.Split(p)
	return Root + dir + "/" + name
}

// nodePath returns the path of the node with this key.
func nodePath(key string) (p string, ok bool) {
	p = path.Clean("/" + strings.TrimPrefix(key, Root))
	return p, p != "/" && nodeKey(p) == key
}

// keyRange is a half-open range of keys.
type keyRange struct{ from, to string }

// below returns the range of all descendants of a directory.
func below(dir string) keyRange {
	dir = strings.TrimSuffix(dir, "/")
	return keyRange{Root + dir + "/", Root + dir + "0"} // '0' follows '/'
}

// directlyBelow returns the range of a directory's direct children.
func directlyBelow(dir string) keyRange {
	dir = strings.TrimSuffix(dir, "/")
	return keyRange{Root + dir + "//", Root + dir + "/0"}
}

// pathsTo returns the path and those of all directories above it, except the root, from top to
// bottom.
func pathsTo(p string) []string {
	if p == "/" {
		return nil
	}
	return append(pathsTo(path.Dir(p)), p)
}

// isUnder reports whether p is below dir.
func isUnder(p, dir string) bool {
	return dir == "/" && p != "/" || strings.HasPrefix(p, dir) && len(p) > len(dir) && p[len(dir)] == '/'
}

// hiddenFrom reports whether p is below dir and one of the names after dir begins with an
// underscore.
func hiddenFrom(dir, p string) bool {
	return isUnder(p, dir) && strings.Contains("/"+strings.TrimPrefix(p[len(dir):], "/"), "/_")
}
