// Package coordv1 is the gRPC API of the coordination service: fenced locks,
// semaphores, elections and barriers for programs that are not written in Go.
package coordv1

// ServerHeader is in the response header of coordd's LeaseKeepAlive streams. It tells a program that also works with
// etcd that the server has the services of this package.
const ServerHeader = "coordd"
