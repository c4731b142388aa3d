// Shows what is wrong with the cluster or a medium.
import { h } from './dom.js'
import { isAdmin } from './session.js'

/** @typedef {{code: string, severity: string, text: string, object?: string, fix?: string, consequences?: Problem[]}} Problem */

/** @type {Record<string, import('./widgets.js').Tone>} by a health or a severity */
export const healthTones = { healthy: 'ok', degraded: 'warn', critical: 'bad', note: 'soft' }

/**
 * Lists problems, each with its consequences and its fix.
 * @param {Problem[]} problems
 * @param {(problem: Problem) => HTMLElement | false} [control] returns a button that ends the problem
 * @returns {HTMLElement | false}
 */
export function problemList(problems = [], control) {
  // The fixes are commands that only administrators can run.
  const remedy = (/** @type {Problem} */ problem) => isAdmin() && [problem.fix && h('div', { class: 'soft' }, problem.fix), control?.(problem)]
  return problems.length > 0 && h('ul', { class: 'problems' }, problems.map(problem =>
    h('li', {}, h('i', { class: `dot ${healthTones[problem.severity]}`, role: 'img', 'aria-label': problem.severity }),
      h('div', {},
        problem.severity === 'note' ? problem.text : h('b', {}, problem.text),
        problem.consequences && h('ul', { class: 'consequences' }, problem.consequences.map(effect => h('li', {}, effect.text, remedy(effect)))),
        remedy(problem)))))
}
