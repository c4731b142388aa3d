// Shows what is wrong with the cluster or a medium.
import { h } from './dom.js'

/** @typedef {{code: string, severity: string, text: string, fix?: string}} Problem */

/** @type {Record<string, import('./widgets.js').Tone>} by a health or a severity */
export const healthTones = { healthy: 'ok', degraded: 'warn', critical: 'bad', note: 'soft' }

/**
 * @param {Problem[]} problems
 * @returns {HTMLElement | false}
 */
export function problemList(problems = []) {
  return problems.length > 0 && h('ul', { class: 'problems' }, problems.map(({ severity, text, fix }) =>
    h('li', {}, h('i', { class: `dot ${healthTones[severity]}`, role: 'img', 'aria-label': severity }),
      h('div', {}, text, fix && h('div', { class: 'soft' }, fix)))))
}
