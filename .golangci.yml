# The rules of make lint, for all modules and their tests. A rule is left out only where it finds no faults in this code.
version: "2"

run:
  relative-path-mode: cfg
  build-tags: [long, mutants, release]
  allow-parallel-runners: true

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable: [gofmt]

linters:
  default: none
  enable: [depguard, errcheck, errorlint, gosec, govet, nolintlint, revive, staticcheck, unused]

  settings:
    depguard: # The layers. An import is refused if it begins with an entry of deny, and with no longer one of allow.
      rules:
        proto: # Messages depend on nothing of ours.
          list-mode: lax
          files: ["!$test", "${config-path}/proto/**"]
          deny:
            - pkg: github.com/coordd/coordd/
          allow:
            - github.com/coordd/coordd/proto/
        kvcore: # The state machine has no network and no log.
          list-mode: lax
          files: ["!$test", "${config-path}/kvcore/**"]
          deny:
            - pkg: github.com/coordd/coordd/
            - pkg: log
            - pkg: net
          allow:
            - github.com/coordd/coordd/e2e/must # only for kvtest: see the rule shipped
            - github.com/coordd/coordd/kvcore
            - github.com/coordd/coordd/proto/
        recipes: # The lock library works on etcd too, and does not need the kits that check tokens.
          list-mode: lax
          files: ["!$test", "${config-path}/recipes/*.go", "${config-path}/recipes/{admin,connection,services}/**", "${config-path}/recipes/internal/**"]
          deny:
            - pkg: github.com/coordd/coordd/
          allow:
            - github.com/coordd/coordd/proto/coordv1
            - github.com/coordd/coordd/proto/reserved
            - github.com/coordd/coordd/proto/storeerr
            - github.com/coordd/coordd/recipes$
            - github.com/coordd/coordd/recipes/connection
            - github.com/coordd/coordd/recipes/credentials
            - github.com/coordd/coordd/recipes/fence$
            - github.com/coordd/coordd/recipes/human
            - github.com/coordd/coordd/recipes/input
            - github.com/coordd/coordd/recipes/internal/
            - github.com/coordd/coordd/recipes/retry
            - github.com/coordd/coordd/recipes/schedule
        fence: # A resource checks tokens without the lock library.
          list-mode: lax
          files: ["!$test", "${config-path}/recipes/fence/**"]
          deny:
            - pkg: github.com/coordd/coordd/
          allow:
            - github.com/coordd/coordd/recipes/fence
            - github.com/coordd/coordd/recipes/internal/validity
        locksmith: # locksmith is a client.
          list-mode: lax
          files: ["!$test", "${config-path}/locksmith/**", "${config-path}/cmd/locksmith*/**"]
          deny:
            - pkg: github.com/coordd/coordd/coordd
            - pkg: github.com/coordd/coordd/kvcore
            - pkg: github.com/coordd/coordd/proto/coordpb
          allow:
            - github.com/coordd/coordd/coordd/secret
        agent: # The agent and its parts know nothing of the programs that run them.
          list-mode: lax
          files: ["!$test", "${config-path}/locksmith/internal/**"]
          deny:
            - pkg: github.com/coordd/coordd/locksmith/action
            - pkg: github.com/coordd/coordd/locksmith/daemon
            - pkg: github.com/coordd/coordd/locksmith/elected
        coordctl: # coordctl does not contain the server.
          list-mode: lax
          files: ["!$test", "${config-path}/cmd/coordctl/**", "${config-path}/cmd/internal/**"]
          deny:
            - pkg: github.com/coordd/coordd/coordd$
        cli: # What all commands of coordctl share knows no command.
          list-mode: lax
          files: ["!$test", "${config-path}/cmd/coordctl/internal/{cli,exit,fileowner,freshness,output}/**"]
          deny:
            - pkg: github.com/coordd/coordd/cmd/coordctl/internal/
          allow:
            - github.com/coordd/coordd/cmd/coordctl/internal/cli
            - github.com/coordd/coordd/cmd/coordctl/internal/credentials/credfile
            - github.com/coordd/coordd/cmd/coordctl/internal/exit
            - github.com/coordd/coordd/cmd/coordctl/internal/fileowner
            - github.com/coordd/coordd/cmd/coordctl/internal/output
        server: # Only its API runs recipes. cmd/coordd adds locksmith.
          list-mode: lax
          files: ["!$test", "${config-path}/coordd/**", "!${config-path}/coordd/internal/api/**"]
          deny:
            - pkg: github.com/coordd/coordd/locksmith
            - pkg: github.com/coordd/coordd/recipes
          allow:
            - github.com/coordd/coordd/recipes/human
            - github.com/coordd/coordd/recipes/input
            - github.com/coordd/coordd/recipes/retry
        api: # Requests reach the disk and other members through the cluster.
          list-mode: lax
          files: ["!$test", "${config-path}/coordd/internal/api/**"]
          deny:
            - pkg: github.com/coordd/coordd/coordd/internal/storage
            - pkg: github.com/coordd/coordd/coordd/internal/transport/peer
            - pkg: github.com/coordd/coordd/locksmith
          allow:
            - github.com/coordd/coordd/coordd/internal/storage/backup
        cluster: # Only replica joins the parts of a member.
          list-mode: lax
          files: ["!$test", "${config-path}/coordd/internal/cluster/**", "!${config-path}/coordd/internal/cluster/replica/**"]
          deny:
            - pkg: github.com/coordd/coordd/coordd/internal/api
            - pkg: github.com/coordd/coordd/coordd/internal/storage
          allow:
            - github.com/coordd/coordd/coordd/internal/storage/disk # maintenance judges the free space
            - github.com/coordd/coordd/coordd/internal/storage/wal
        storage: # Only package storage itself fetches data from other members.
          list-mode: lax
          files: ["!$test", "${config-path}/coordd/internal/storage/*/**"]
          deny:
            - pkg: github.com/coordd/coordd/coordd/internal/api
            - pkg: github.com/coordd/coordd/coordd/internal/cluster
            - pkg: github.com/coordd/coordd/coordd/internal/transport
          allow:
            - github.com/coordd/coordd/coordd/internal/cluster/identity # datadir stores its sightings
            - github.com/coordd/coordd/coordd/internal/cluster/member
            - github.com/coordd/coordd/coordd/internal/cluster/raftnode
        transport: # It carries messages and snapshots, and knows no service.
          list-mode: lax
          files: ["!$test", "${config-path}/coordd/internal/transport/**"]
          deny:
            - pkg: github.com/coordd/coordd/coordd/internal/api
            - pkg: github.com/coordd/coordd/coordd/internal/cluster
            - pkg: github.com/coordd/coordd/coordd/internal/storage
          allow:
            - github.com/coordd/coordd/coordd/internal/cluster/member
            - github.com/coordd/coordd/coordd/internal/cluster/raftnode
            - github.com/coordd/coordd/coordd/internal/storage/snap
            - github.com/coordd/coordd/coordd/internal/storage/wal
        generic: # These know nothing of keys and members.
          list-mode: lax
          files: ["!$test", "${config-path}/coordd/internal/storage/{disk,wal}/**", "${config-path}/coordd/internal/transport/{clientconn,grpcserver,tlsconfig}/**"]
          deny:
            - pkg: github.com/coordd/coordd/
          allow:
            - github.com/coordd/coordd/coordd/certs
            - github.com/coordd/coordd/coordd/secret
            - github.com/coordd/coordd/coordd/internal/storage/disk
            - github.com/coordd/coordd/coordd/internal/transport/clientconn
            - github.com/coordd/coordd/recipes/human
            - github.com/coordd/coordd/recipes/input
        shipped: # Programs contain no tools of tests.
          list-mode: lax
          files: ["!$test", "${config-path}/**", "!${config-path}/e2e/**", "!${config-path}/**test/**", "!${config-path}/coordd/internal/sim/**"]
          deny:
            - pkg: github.com/coordd/coordd/e2e
            - pkg: github.com/anishathalye/porcupine
            - pkg: testing

    errcheck: # Elsewhere, an error is dropped with "_ =" and a comment that says why.
      exclude-functions:
        # Text for a terminal or a buffer, and responses to a client that has left.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (net/http.ResponseWriter).Write
        # These never fail, or Flush returns their first error.
        - (*github.com/cespare/xxhash/v2.Digest).Write
        - (*bufio.Writer).Write
        - (*bufio.Writer).WriteString
        # Closing a connection loses nothing, and a deadline fails only if the next read or write does.
        - (net.Conn).Close
        - (net.Conn).SetDeadline
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - (net.Listener).Close
        - (*net/http.Server).Close
        - (*google.golang.org/grpc.ClientConn).Close
        - (*go.etcd.io/etcd/client/v3.Client).Close

    errorlint:
      errorf: false # %v hides a cause from errors.Is on purpose, or prints an error that may be nil

    gosec:
      excludes:
        - G103 # unsafe: system calls need it
        - G104 # errcheck does that
        - G115 # integer conversions: revisions, indexes and sizes change their sign at each API
        - G404 # math/rand: for jitter and simulation
        - G602 # guesses about slice bounds
        # Operators name the programs, files and addresses.
        - G204
        - G304
        - G701
        - G702
        - G703
        - G704
        - G705
        - G706
      config: # Others may read what is not secret, and never write.
        G301: "0755"
        G302: "0755"
        G306: "0755"

    nolintlint:
      require-explanation: true
      require-specific: true

    revive: # The default rules, but for empty-block (loops that wait), and unused-parameter (names document a signature).
      rules:
        - name: blank-imports
        - name: context-as-argument
          arguments: [{allowTypesBefore: "*testing.T,testing.TB"}]
        - name: context-keys-type
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
          arguments: [disableChecksOnMethods] # most implement an interface, which has the comment
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
        - name: var-naming

    staticcheck: # Its own defaults: revive checks names and comments, and QF are suggestions for editors.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]

  exclusions:
    rules:
      # Deferred cleanup. Code that writes a file checks Commit, Sync or Close before it reports success.
      - linters: [errcheck]
        source: ^\s*defer .*(\.Abort|\.Close|os\.RemoveAll)\(
      # Tests stop what may have ended already.
      - linters: [errcheck]
        path: _test\.go$|^e2e/|test/
        text: (\.(Close|CloseSend|CloseWrite|Kill|Serve|Signal)|os\.RemoveAll)`
      # Tests send HTTP/2 frames that may end the connection, and check what they read afterwards.
      - linters: [errcheck]
        path: _test\.go$|^e2e/
        text: \.Write(Continuation|Data|DataPadded|Field|Headers|Ping|RawFrame|RSTStream|Settings|SettingsAck|WindowUpdate)`
      # The harness compares the response and the error of each call with etcd's.
      - linters: [errcheck]
        path: ^e2e/conformance/
      # Tests have fixed passwords, and servers and clients of their own.
      - linters: [gosec]
        path: _test\.go$
        text: ^G(101|107|112|122|402)
