package pacing

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/coordtest"
)

func TestConnectionOutlastsAShortStall(t *testing.T) {
	for name, c := range map[string]struct {
		isPaced bool
		stall   time.Duration
		keeps   bool
	}{
		"agent, short stall": {true, 14 * time.Second, true},
		"agent, dead member": {true, 26 * time.Second, false},
		"holder of a lock":   {false, 5 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := coordtest.Start(t)
				line := server.NewLine().Config()
				config, err := connection.Configure(line.Endpoints, connection.Identity{})
				testenv.Must(t, err)
				config.DialOptions = append(config.DialOptions, line.DialOptions...)
				if c.isPaced {
					Configure(&config)
				}
				client, err := connection.New(config)
				testenv.Must(t, err)
				defer client.Close()
				client.Watch(t.Context(), "key") // gRPC pings only while a stream is open

				time.Sleep(config.DialKeepAliveTime - time.Second/2) // the worst moment: just before a ping
				server.Pause()
				defer server.Resume()
				time.Sleep(c.stall)
				if state := client.ActiveConnection().GetState(); (state == connectivity.Ready) != c.keeps {
					t.Errorf("after a stall of %v, the connection is %v", c.stall, state)
				}
			})
		})
	}
}
