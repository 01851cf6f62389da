package cli

import (
	"os"
	"path/filepath"
	"strings"
)

// IsEtcdctl reports whether the program was started under the name etcdctl, as in our image. Scripts for etcd then expect
// del to obey without further flags. Nothing else depends on the name.
func IsEtcdctl() bool { return strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") == "etcdctl" }
