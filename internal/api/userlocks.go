package api

import "time"

// MaxUserLock is the longest lock that a user who is no administrator can set while the cluster has no setting max-lock.
// Nobody can free what a lock holds, so a longer one is an administrator's decision.
const MaxUserLock = 366 * 24 * time.Hour
