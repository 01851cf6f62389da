package coordd

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/cluster/replica"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
)

// catchUpBytes limits the log that is kept for lagging followers. etcd limits only the number
// of entries, but one entry here may hold a thousand requests.
const catchUpBytes = 64 << 20

func (c *Config) forStorage(peerTLS peer.ClientTLS, log *slog.Logger) storage.Config {
	movedTo, _ := c.movedTo() // Validate has parsed it
	var retentionSeconds uint32
	if c.DefaultRetention {
		retentionSeconds = maintenance.DefaultRetentionSeconds
	}
	return storage.Config{
		Dir: c.layout(), FS: disk.OS(), InMemory: c.inMemory(), StoreOptions: c.budget().store,
		Name: c.Name, PeerURLs: c.InitialAdvertisePeerURLs, ListenPeerURLs: c.ListenPeerURLs,
		InitialCluster: c.initialCluster(), InitialClusterToken: c.InitialClusterToken, ListsMembers: c.InitialCluster != "",
		Existing: c.InitialClusterState == "existing", Force: c.ForceNewCluster, Join: c.Join, Observe: c.Observe,
		MovedTo: movedTo, RetentionSeconds: retentionSeconds, TLS: peerTLS, HasSecret: c.hasSecret(), Logger: log,
		Network: peer.Network{TLS: peerTLS, MembersTimeout: storage.AskTimeout, ReplaceTimeout: 2 * c.requestTimeout()},
	}
}

func (c *Config) forReplica(data *storage.Storage, p *ports, fail func(error)) replica.Config {
	compaction, _ := maintenance.NewCompactionPolicy(c.AutoCompactionMode, c.AutoCompactionRetention) // Validate has parsed them
	return replica.Config{
		Storage: data,
		Raft: raftnode.Config{
			Tick: c.HeartbeatInterval, ElectionTicks: int(c.ElectionTimeout / c.HeartbeatInterval), PreVote: c.PreVote,
			RequestTimeout: c.requestTimeout(), CatchUpBytes: catchUpBytes, CatchUpEntries: c.SnapshotCatchupEntries,
			Memory: c.budget().raft, CompactLimit: c.CompactionBatchLimit, StateMachine: stateMachine(data),
		},
		ElectionTimeout: c.ElectionTimeout,
		Quota:           &maintenance.Quota{Bytes: c.quotaBytes()},
		Voters:          &maintenance.Voters{Slots: c.RebootSlots, Joins: c.joins()},
		Comparer:        &maintenance.Comparer{Current: c.CorruptCheckTime, Compacted: c.CompactHashCheckTime, Chain: c.ChainCheckTime},
		Compaction:      compaction, TokenTTL: c.AuthTokenTTL,
		ClientURLs: c.advertised(p.clientURLs), Zone: c.Zone, Version: cmp.Or(c.Version, "unknown"), VoteOnlyIfListed: c.VoteOnlyIfListed,
		VerifiesPeers: c.hasSecret() || c.PeerTLS.verifies(),
		SecretState:   func(users *auth.Table) *coordv1.SecretState { return p.secretState(c, users) }, Fail: fail,
	}
}

// advertised returns AdvertiseClientURLs. If such a URL has port 0 and is also a listen URL, it
// gets the port that the system chose.
func (c *Config) advertised(served []string) []string {
	urls := slices.Clone(c.AdvertiseClientURLs)
	for i, u := range urls {
		if at := slices.Index(c.ListenClientURLs, u); at >= 0 {
			urls[i] = served[at]
		}
	}
	return urls
}

// requestTimeout is etcd's: 5 s for the queue, plus two election timeouts.
func (c *Config) requestTimeout() time.Duration { return 5*time.Second + 2*c.ElectionTimeout }

func (c *Config) quotaBytes() int64 {
	return cmp.Or(c.QuotaBackendBytes, maintenance.DefaultQuotaBytes)
}

// inMemory reports whether this is an observer without a data directory.
func (c *Config) inMemory() bool { return c.observes() && c.DataDir == "" }

// dataDir returns DataDir or its default.
func (c *Config) dataDir() string { return cmp.Or(c.DataDir, c.Name+".coordd") }

func (c *Config) layout() datadir.Layout { return datadir.Layout{Data: c.dataDir(), WAL: c.WALDir} }

// initialCluster returns InitialCluster or its default, this member alone.
func (c *Config) initialCluster() string {
	local := c.Name + "=" // before each URL
	return cmp.Or(c.InitialCluster, local+strings.Join(c.InitialAdvertisePeerURLs, ","+local))
}
