version: v2
inputs:
  - directory: .
plugins: # The service uses only well-known messages, so it needs no code from protoc-gen-go.
  - local: [go, -C, ../../.., tool, -modfile=.ci/tools/go.mod, protoc-gen-go-grpc]
    out: .
    opt: paths=source_relative
