version: v2
inputs:
  - directory: .
plugins:
  - local: [go, -C, ../../.., tool, -modfile=.ci/tools/go.mod, protoc-gen-go]
    out: .
    opt: paths=source_relative
  - local: [go, -C, ../../.., tool, -modfile=.ci/tools/go.mod, protoc-gen-go-grpc]
    out: .
    opt: paths=source_relative
