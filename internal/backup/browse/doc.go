// Package browse opens copies in remotes as read-only versions whose pages come from the store on
// demand. Gateways reach it through route.Router.Open, which authorizes them. An open copy has a
// lease in its store, and no record in the catalog.
package browse
