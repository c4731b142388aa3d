// The messages about the cluster, as JSON. internal/api/atoll.proto explains their fields.

/** @typedef {{moves?: number, lost?: number, stuck?: number, bytes?: string, rate?: string, left?: string}} Repair */

/**
 * @typedef {object} Server
 * @property {string} id
 * @property {string} host
 * @property {string} version
 * @property {string} started
 * @property {string[]} [roles]
 * @property {string} [api]
 * @property {string} [redis]
 * @property {number} [media]
 * @property {boolean} [answering]
 * @property {boolean} [reachable]
 */

/**
 * @typedef {object} Status
 * @property {string} health
 * @property {string} version
 * @property {import('../../lib/problems.js').Problem[]} [problems]
 * @property {import('../../lib/problems.js').Problem[]} [causes]
 * @property {string} [durability]
 * @property {string} [availability]
 * @property {Server[]} [processes]
 * @property {number} [serversTotal]
 * @property {string} [rawUsedBytes]
 * @property {string} [rawOtherBytes]
 * @property {Array<{name: string, nodesUp?: number, nodesTotal?: number, usableFreeBytes?: string}>} [classes]
 * @property {Repair} [repair]
 * @property {number} [nodesUp]
 * @property {number} [nodesTotal]
 * @property {number} [volumes]
 * @property {number} [fileSystems]
 * @property {number} [databases]
 * @property {number} [lockedMedia]
 * @property {string} [lockedBytes]
 * @property {boolean} [demo]
 * @property {boolean} [stale]
 * @property {import('../../lib/types.js').RemoteSummary[]} [remotes]
 */

/**
 * @typedef {object} StorageNode
 * @property {number} id
 * @property {string} state
 * @property {string} condition
 * @property {string} host
 * @property {boolean} [up]
 * @property {string} [rack]
 * @property {string} [directory]
 * @property {string} [diskClass]
 * @property {string} [totalBytes]
 * @property {string} [freeBytes]
 * @property {number} [segments]
 * @property {string} [errors]
 * @property {string} [appendP99]
 * @property {string} [downSince]
 * @property {number} [copysets]
 * @property {number} [leaving]
 * @property {string} [copyBytes]
 * @property {string} [copiedBytes]
 * @property {string} [copyRate]
 * @property {string} [copyError]
 * @property {Array<{from?: number, reason: string, copysets: number}>} [incoming]
 */

export {}
