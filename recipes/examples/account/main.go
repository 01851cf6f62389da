// Command account is a service that refuses former holders of the lock "account". It keeps one balance in PostgreSQL, MySQL
// or MariaDB, serves it over HTTP and gRPC, and may run in any number of replicas. It never connects to coordd.
//
// account.go has the fencing, and http.go and grpc.go put authentication in front of it. The service has no TLS, so run
// it behind a proxy that does. docs/guides/fence-a-service.md shows how to create its tables and try it.
//
// For MySQL or MariaDB, add -driver mysql, and set ACCOUNT_DATABASE to USER:PASSWORD@tcp(HOST)/bank?wait_timeout=5.
// A pool can keep that timeout if it serves only fenced transactions, and checks each connection before it reuses it.
package main

import (
	"crypto/subtle"
	"errors"
	"flag"
	"log"
	"net"
	"os"
)

func main() {
	driver := flag.String("driver", "pgx", "the database driver: pgx for PostgreSQL, or mysql for MySQL and MariaDB")
	httpAddress := flag.String("http", "127.0.0.1:8001", "the address for HTTP")
	grpcAddress := flag.String("grpc", "127.0.0.1:9001", "the address for gRPC")
	flag.Parse()

	log.Fatal(serve(*driver, *httpAddress, *grpcAddress))
}

// serve returns when one of the two servers fails.
func serve(driver, httpAddress, grpcAddress string) error {
	secret := apiSecret(os.Getenv("ACCOUNT_SECRET"))
	if secret == "" {
		return errors.New("set ACCOUNT_SECRET to the secret that callers must send")
	}

	account, err := openAccount(driver, os.Getenv("ACCOUNT_DATABASE"))
	if err != nil {
		return err
	}

	httpListener, err := net.Listen("tcp", httpAddress)
	if err != nil {
		return err
	}
	grpcListener, err := net.Listen("tcp", grpcAddress)
	if err != nil {
		return err
	}
	log.Printf("serving HTTP on %s and gRPC on %s", httpListener.Addr(), grpcListener.Addr())

	failed := make(chan error, 2)
	go func() { failed <- newHTTPServer(account, secret).Serve(httpListener) }()
	go func() { failed <- newGRPCServer(account, secret).Serve(grpcListener) }()
	return <-failed
}

// apiSecret authenticates callers. A fencing token cannot do that, because anybody can make one up, and a made-up token
// that raised the mark would lock all real holders out.
type apiSecret string

// accepts reports whether the values of an authorization header are exactly "Bearer SECRET".
func (s apiSecret) accepts(authorization []string) bool {
	return len(authorization) == 1 && subtle.ConstantTimeCompare([]byte(authorization[0]), []byte("Bearer "+s)) == 1
}
