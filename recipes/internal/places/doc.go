// Package places reads and changes the entries of other clients, without a session. A place is an entry as such an outsider
// sees it: see recipes.Place.
//
// No key names the holder of a lock, so reading takes two steps: [Build] decodes the keys of a name, and [ConfirmHolders] looks
// for older keys in etcd's layout. An [Editor] asks a holder to release, or removes a place.
package places
