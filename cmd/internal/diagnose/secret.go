package diagnose

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync"
)

// FirstStepOfMove is what to do about the result of [MissingSecret]. It names no flags, because the peer ports may have TLS.
const FirstStepOfMove = "check in docs/guides/protect-open-cluster.md whether its steps apply, and take step 1"

// MissingSecret is for a client that has got secure from path, which is a secret file or a folder of credentials. If no
// endpoint serves that client, and some answer without TLS, it says so. Otherwise it returns "".
func MissingSecret(ctx context.Context, endpoints []string, secure *tls.Config, path string) string {
	results := make([]error, min(maxProbes, len(endpoints)))
	var probing sync.WaitGroup
	for i := range results {
		probing.Go(func() { results[i] = Probe(ctx, endpoints[i], secure) })
	}
	probing.Wait()
	var plain []string
	for i, err := range results {
		if err == nil {
			return ""
		}
		if errors.As(err, new(tls.RecordHeaderError)) {
			plain = append(plain, Address(endpoints[i]))
		}
	}
	if len(plain) == 0 {
		return ""
	}
	return fmt.Sprintf("this command uses %s, but the store at %s has no secret: it does not use TLS", path, strings.Join(plain, ", "))
}
