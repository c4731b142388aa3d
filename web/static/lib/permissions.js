// What the user may do. The server decides, by the code that authorizes the calls, and pages offer nothing else.
import { call } from './api.js'

/** The calls that the console makes about a medium. */
export const mediumCalls = /** @type {const} */ ([
  'ChangeOwner', 'CloneVersion', 'CreateVersion', 'DeleteVersion', 'Flatten', 'GetBucketRules', 'ListClients', 'MoveToTrash',
  'ReleaseVersion', 'Rename', 'ResizeVolume', 'RestoreVersion', 'SetBucketRules', 'SetGrant', 'SetLimits', 'SetProperties', 'SetQuota',
  'SetSchedule', 'SetSettings', 'UpdateVersion',
])

/** @typedef {typeof mediumCalls[number] | 'AddDisk' | 'AddRemote' | 'CreateToken' | 'Inject'} Call */

/**
 * @typedef {object} Permissions
 * @property {string} [id]
 * @property {Call[]} [calls]
 * @property {string} [readOnly] why the user cannot change the contents
 * @property {boolean} [holdsLocks]
 * @property {boolean} [objectLock]
 */

const namesPerRequest = 100

/**
 * Reports whether to offer an action.
 * @param {{permissions?: Permissions}} subject a medium, a place in one, or the cluster
 * @param {Call | 'write'} action the call that the action makes, or "write" for a change of contents
 * @returns {boolean} false while the permissions are unknown
 */
export function may({ permissions }, action) {
  return !!permissions && (action === 'write' ? !permissions.readOnly : !!permissions.calls?.includes(action))
}

/**
 * @param {string[]} names
 * @param {readonly Call[]} calls those to ask about
 * @param {AbortSignal} [signal]
 * @returns {Promise<Map<string, Permissions>>} by name, for the media that exist and that the user may read
 */
export async function fetchPermissions(names, calls, signal) {
  const found = new Map()
  for (let i = 0; i < names.length; i += namesPerRequest) {
    const { media = [] } = await call('InsightService/GetPermissions', { calls, names: names.slice(i, i + namesPerRequest) }, signal)
    for (const permissions of media) found.set(permissions.name, permissions)
  }
  return found
}

/**
 * @param {Call[]} calls those to ask about, which concern no medium
 * @param {AbortSignal} signal
 * @returns {Promise<{permissions: Permissions, directory?: string}>} directory is the only one in which the user may create media
 */
export async function fetchClusterPermissions(calls, signal) {
  const answer = await call('InsightService/GetPermissions', { calls }, signal)
  return { permissions: { calls: answer.calls }, directory: answer.directory }
}
