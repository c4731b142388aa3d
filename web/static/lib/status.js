// The cluster's status, as any part of the console has last fetched it.
import { call } from './api.js'

/** @typedef {import('../pages/nodes/types.js').Status} Status */

/** The event on window which signals that a status has arrived. */
export const statusArrived = 'atoll-status'

/** @type {Status | undefined} */
let last

/** @returns {Status | undefined} */
export function lastStatus() {
  return last
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Status>}
 */
export async function fetchStatus(signal) {
  /** @type {Status} */
  const status = await call('ClusterService/GetStatus', {}, signal)
  last = status
  dispatchEvent(new Event(statusArrived))
  return status
}

/** Forgets the status, which may hold what only the last user may see. */
export function forgetStatus() {
  last = undefined
}
