// The messages of RemoteService that the pages of remotes share.

/**
 * @typedef {object} Remote
 * @property {string} name
 * @property {'s3' | 'directory' | 'atoll'} kind
 * @property {string} address
 * @property {string} [keyFile]
 * @property {string} [rate]
 * @property {boolean} [unencrypted]
 * @property {boolean} [readOnly]
 * @property {{verified?: string, error?: string}} [scrub]
 */

/**
 * A copy whose description cannot be read has only its ID.
 * @typedef {object} Copy
 * @property {string} id
 * @property {string} [name]
 * @property {string} [currentName]
 * @property {import('../../lib/types.js').Kind} [kind]
 * @property {string} [version]
 * @property {string} [versionName]
 * @property {string} [time]
 * @property {string} [usedBytes]
 * @property {string} [sentBytes]
 * @property {string} [source]
 * @property {boolean} [damaged]
 * @property {boolean} [mediumDeleted]
 */

/**
 * @typedef {object} Loss
 * @property {string} [bytes]
 * @property {Array<{offset?: string, length: string}>} [ranges]
 * @property {string[]} [files]
 * @property {boolean} [moreRanges]
 * @property {boolean} [moreFiles]
 * @property {boolean} [index]
 */

/**
 * @typedef {object} Task
 * @property {string} id
 * @property {string} what
 * @property {string} kind
 * @property {string} state
 * @property {string} started
 * @property {string} [ended]
 * @property {string} [done]
 * @property {string} [total]
 * @property {string} [error]
 * @property {{remote: string, medium?: string, notes?: string[], failure?: {hint?: string}, loss?: Loss}} [remote]
 */

export {}
