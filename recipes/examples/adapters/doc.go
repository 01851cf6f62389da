// Package adapters shows recipes with other libraries. Each file stands alone: copy the one that you need.
//
//   - metrics.go counts acquisitions for Prometheus.
//   - gocron.go lets one of several hosts run each job of a gocron scheduler.
//   - leaderlock.go keeps the leader election of client-go and of controller-runtime in the store, in place of a Lease of
//     Kubernetes.
//
// The last two get their session from a recipes.SessionProvider, so they continue after an outage of the store.
package adapters
