package coordd

import (
	"net/http"
	"slices"

	"github.com/coordd/coordd/coordd/internal/api/httpapi"
)

// guardAgainstPages keeps foreign web pages from using a handler through a user's browser.
func (c *Config) guardAgainstPages(handler http.Handler) http.Handler {
	origins, _ := httpapi.ParseOrigins(c.CORS) // serveClients warns of the others
	return httpapi.GuardOrigin(handler, httpapi.WebAccess{
		Origins: origins, Whitelist: c.HostWhitelist, Advertised: slices.Concat(c.AdvertiseClientURLs, c.InitialAdvertisePeerURLs),
	})
}
