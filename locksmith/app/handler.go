package app

import (
	"context"
	"net/http"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/operator/webapi"
)

// HandlerConfig has the fields of coordd.Reboots, which describes them.
type HandlerConfig struct {
	Client    *clientv3.Client
	User      func(context.Context) (string, error)
	Changed   func(prefix string) (changed <-chan struct{}, stop func(), err error)
	Protected bool
}

// NewHandler returns the HTTP API for plans, holds and rollouts.
func NewHandler(c HandlerConfig) http.Handler { return webapi.New(webapi.Config(c)) }
