//go:build !race

package source

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestOnePackageConnects keeps the timing and the credentials of all clients alike. Members call each other without a client.
func TestOnePackageConnects(t *testing.T) {
	got := packagesThatUse(t, "clientv3.New", "clientv3.NewFromURL", "clientv3.NewFromURLs", "grpc.NewClient", "grpc.Dial", "grpc.DialContext")
	if want := []string{"coordd/internal/transport/peer", "recipes/connection"}; !slices.Equal(got, want) {
		t.Errorf("%v make connections, want only %v", got, want)
	}
}

// TestOnePackageReadsErrors looks for what each list of errors by their codes needs. Package rpc writes errors.
func TestOnePackageReadsErrors(t *testing.T) {
	got := packagesThatUse(t, "rpctypes.EtcdError")
	if want := []string{"coordd/internal/api/rpc", "proto/storeerr"}; !slices.Equal(got, want) {
		t.Errorf("%v take the store's errors apart, want only %v", got, want)
	}
}

// packagesThatUse returns the shipped packages that mention one of some qualified names.
func packagesThatUse(t *testing.T, names ...string) (found []string) {
	for _, p := range listPackages(t) {
		pkg := strings.TrimPrefix(p.ImportPath, module)
		if isTestSupport(pkg) || within(pkg, "e2e") {
			continue
		}
		for _, file := range p.GoFiles {
			for node := range ast.Preorder(parse(t, filepath.Join(p.Dir, file))) {
				if s, ok := node.(*ast.SelectorExpr); ok && slices.Contains(names, types.ExprString(s)) {
					found = append(found, pkg)
				}
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}
