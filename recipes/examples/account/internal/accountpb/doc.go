// Package accountpb is the gRPC API of the example. make gen generates it from account.proto.
package accountpb
