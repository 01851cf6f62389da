package cli

import "github.com/spf13/pflag"

// BindDestination adds the flags --dest-* for the access to a second cluster, and returns the session that they fill.
// Call Request.PrepareDestination before the session creates a client.
func BindDestination(f *pflag.FlagSet) *Session {
	destination := new(Session)
	f.StringVar(&destination.Folder, "dest-credentials", "", "`directory` with credentials for the destination; its endpoints apply if no destination is given")
	f.StringVar(&destination.secure.Cert, "dest-cert", "", "TLS client certificate file for the destination")
	f.StringVar(&destination.secure.Key, "dest-key", "", "key file of that certificate")
	f.StringVar(&destination.secure.Cacert, "dest-cacert", "", "CA certificate file that verifies the destination")
	f.BoolVar(&destination.secure.InsecureTransport, "dest-insecure-transport", true, "allow a connection without TLS to the destination")
	f.StringVar(&destination.user, "dest-user", "", "user of the destination, as NAME:PASSWORD or NAME; without a password, the command asks for it")
	f.StringVar(&destination.password, "dest-password", "", "password of --dest-user")
	return destination
}

// PrepareDestination gives a session from BindDestination its endpoints, and the timeouts and size limits of r.
func (r Request) PrepareDestination(destination *Session, endpoints []string) {
	destination.Addresses = endpoints
	destination.spec = r.spec
	destination.readOnce(r.Cmd, "Destination Password: ")
}
