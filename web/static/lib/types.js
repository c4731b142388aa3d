// The types that pages share. The messages are those of internal/api/atoll.proto, as JSON.

/**
 * What a page gets. It draws into root, and its promise resolves once it has drawn.
 * @typedef {object} PageContext
 * @property {HTMLElement} root
 * @property {AbortSignal} signal aborted when the user leaves
 * @property {string} argument what follows "#page/", decoded
 * @property {string} rawArgument the same, still percent-encoded
 * @property {URLSearchParams} params what follows "?"
 * @property {(path: string) => void} setSection marks an item of the navigation, such as "db"
 */

/** @typedef {(context: PageContext) => Promise<void>} Page */
/** @typedef {'volume' | 'fs' | 'db'} Kind */
/** @typedef {{rate?: string, burst?: string, burstSeconds?: string}} Limit */

/**
 * @typedef {object} Medium
 * @property {boolean} [public]
 * @property {Record<string, string>} [properties]
 * @property {string} id
 * @property {string} name
 * @property {Kind} kind
 * @property {string} created
 * @property {string} [owner]
 * @property {string} [granted] "read" or "write" if the user has it by a grant
 * @property {string} [description]
 * @property {string} [sizeBytes]
 * @property {string} [mappedBytes]
 * @property {string} [rawBytes]
 * @property {string} [quotaBytes]
 * @property {string} [redundancy]
 * @property {number} [minReplicas]
 * @property {number} [effectiveMinReplicas]
 * @property {string} [schedule]
 * @property {string} [parent]
 * @property {string} [server]
 * @property {number} [versions]
 * @property {number} [connections]
 * @property {number} [shortSegments]
 * @property {boolean} [open]
 * @property {string[]} [urls]
 * @property {string} [sharedUrl]
 * @property {Record<string, Limit | undefined>} [limits]
 * @property {CopyState[]} [remoteCopies]
 * @property {boolean} [incomplete]
 * @property {string} [health]
 * @property {string} [diskClass]
 * @property {string} [coldClass]
 * @property {string} [lockedUntil]
 * @property {string} [scheduleLock]
 * @property {boolean} [scheduleSkipsUnchanged]
 * @property {import('./permissions.js').Permissions} [permissions] The console adds this field and the next.
 * @property {boolean} [parentReadable]
 * @property {boolean} [compress]
 * @property {{savedBytes?: string, plainBytes?: string}} [compression]
 */

/**
 * @typedef {object} CopyState
 * @property {string} medium
 * @property {string} remote
 * @property {string} [version]
 * @property {string} [time]
 * @property {string} [interval]
 * @property {string} [keep]
 * @property {string} [error]
 * @property {boolean} [overdue]
 * @property {boolean} [damaged]
 * @property {boolean} [failed]
 * @property {number} [damagedCopies]
 * @property {boolean} [trashed]
 */

/** @typedef {{name: string, media?: number, overdue?: number, oldest?: CopyState}} RemoteSummary */

/**
 * @typedef {object} Version
 * @property {string} number
 * @property {string} mediumId
 * @property {string} time
 * @property {string} [name]
 * @property {string} [memo]
 * @property {string} [parent]
 * @property {string} [usedBytes]
 * @property {boolean} [last]
 * @property {boolean} [release]
 * @property {boolean} [protected]
 * @property {string} [lockedUntil]
 * @property {boolean} [deleting]
 * @property {boolean} [internal]
 * @property {string[]} [children]
 * @property {Record<string, string>} [properties]
 */

export {}
