// Shows how current a medium's copy at a remote is.
import { h } from './dom.js'
import { pill, when } from './widgets.js'

/** @typedef {import('./types.js').CopyState} CopyState */

/**
 * @param {CopyState} copy
 * @returns {[string, import('./widgets.js').Tone]}
 */
export function copyCondition(copy) {
  if (copy.trashed) return ['trashed', 'soft']
  if (copy.damaged) return ['damaged', 'bad']
  if (copy.overdue) return ['overdue', 'bad']
  if (copy.failed) return ['failed', 'warn']
  return copy.time ? ['ok', 'ok'] : ['no copy', 'soft']
}

/**
 * @param {CopyState} copy
 * @returns {HTMLElement} such as "vault: version 3, 5 min ago"
 */
export function copyLine(copy) {
  return h('div', {}, `${copy.remote}: `, copy.time ? [`version ${copy.version}, `, when(copy.time)] : 'none yet',
    (copy.damaged || copy.overdue || copy.failed) && [' ', pill(...copyCondition(copy))])
}
