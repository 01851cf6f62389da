// Package webapi serves over HTTP what locksmithctl shows and changes. coordd has it at /locksmith/v1/ on its client port.
// The answers are the documents of 'locksmithctl -o json', with the same fields.
//
// handler.go has the table of routes, and what all of them share. request.go reads the fields of a request, and errors.go words
// what has gone wrong. routes.go and rollout.go have the routes that answer once, and watch.go those that stream.
// An excerpt is a plan or a report with only some of its machines, which the console asks for: see excerpt.go.
//
// docs/reference/http.md describes the routes, their documents and their errors for users.
package webapi
