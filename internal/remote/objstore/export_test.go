package objstore

import "os"

// WatchSyncs makes a directory store call fn instead of syncing a file.
func WatchSyncs(s Store, fn func(*os.File) error) { s.(*directory).sync = fn }
