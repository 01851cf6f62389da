module github.com/coordd/coordd/coordd/internal/storage/disk/forgetfs

go 1.26.0

replace github.com/coordd/coordd => ../../../../..

require (
	github.com/coordd/coordd v0.0.0
	github.com/hanwen/go-fuse/v2 v2.12.1
)

require (
	golang.org/x/sync v0.24.0 // indirect
	golang.org/x/sys v0.49.0 // indirect
)
