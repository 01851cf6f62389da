package connection

import (
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// protectedKey marks the context of a client that has a folder or the secret.
type protectedKey struct{}

// LacksSecret reports whether a URL, which a member has listed to the client, is that of a machine without the cluster's
// secret. That happens while an open cluster moves to a secret. The client cannot call such a machine, because it
// requires TLS. Call it with the zero [Identity], so that no password or token travels in clear.
//
// LacksSecret is false unless [Configure] has given the client a folder or the secret, and its Context.
func LacksSecret(client *clientv3.Client, listedURL string) bool {
	isProtected := client.Ctx() != nil && client.Ctx().Value(protectedKey{}) != nil
	return isProtected && (strings.HasPrefix(listedURL, "http://") || strings.HasPrefix(listedURL, "unix://"))
}
