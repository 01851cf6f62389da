// Package webapi serves over HTTP what locksmithctl shows and changes. coordd has it at /locksmith/v1/ on its client port.
// The answers are the documents of 'locksmithctl -o json', with the same fields.
//
// docs/reference/http.md describes the routes, their documents and their errors for users.
package webapi
