// The progress and the results of a store's tasks.
import { call } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { bytes, plural, shell } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { Table } from '../../lib/table.js'
import { toast } from '../../lib/toast.js'
import { bar, button, pill, when } from '../../lib/widgets.js'

/** @typedef {import('./types.js').Task} Task */

/**
 * @param {string[]} [notes]
 * @returns {HTMLElement | false}
 */
export function noteList(notes = []) {
  return notes.length > 0 && h('ul', { class: 'names notes' }, notes.map(note => h('li', {}, note)))
}

/**
 * @param {Task} task
 * @returns {[string, import('../../lib/widgets.js').Tone]}
 */
function condition({ state, error, remote }) {
  if (state === 'running') return error ? ['retrying', 'warn'] : ['running', 'accent']
  if (state === 'done') return remote?.loss ? ['with holes', 'warn'] : ['done', 'ok']
  return state === 'failed' ? ['failed', 'bad'] : ['canceled', 'soft']
}

/** @param {import('./types.js').Loss} loss */
function lossReport({ bytes: lost, files = [], ranges = [], index, moreFiles, moreRanges }) {
  return h('div', {},
    h('div', { class: 'warn' }, `Up to ${bytes(lost)} are lost, and read as zeros.`,
      index && ' The index has holes, so files or keys may be unreadable.',
      (moreFiles || moreRanges) && ' This list may be incomplete.'),
    noteList([
      ...files.map(path => `File with holes: ${path}`),
      ...ranges.map(({ offset = '0', length }) => `${plural(Number(length), 'byte')} at offset ${offset}`),
    ]))
}

/** @param {Task} task */
function describe({ what, kind, state, done, total, error, remote }) {
  const hint = remote?.failure?.hint
  return [
    kind === 'restore' && state === 'done' && remote?.medium ? h('a', { href: mediumLink(remote.medium) }, what) : what,
    state === 'running' && total && [bar([Number(done) / Number(total), 'accent']), h('div', { class: 'soft' }, `${bytes(done)} of ${bytes(total)}`)],
    h('div', { class: 'error' }, error, hint && ` (${hint})`),
    state === 'done' && remote?.loss && lossReport(remote.loss),
    noteList(remote?.notes),
  ]
}

/** @param {Task} task */
function cancel({ id, what, kind }) {
  return ask({
    title: `Stop "${what}"?`,
    note: kind === 'restore' ? 'The partly restored medium is removed.' : undefined,
    button: 'Stop task',
    danger: true,
    run: async () => {
      await call('TaskService/CancelTask', { id })
      toast(`Stopped "${what}".`, shell('atoll', 'task', 'cancel', id))
    },
  })
}

/**
 * @param {() => Promise<void>} refresh
 * @returns {Table<Task>}
 */
export function taskTable(refresh) {
  return new Table(/** @type {import('../../lib/table.js').TableOptions<Task>} */ ({
    key: task => task.id,
    sort: 'Started',
    descending: true,
    empty: '',
    columns: [
      { title: 'Task', class: 'name', cell: describe },
      {
        title: 'State', sortBy: task => condition(task)[0],
        cell: task => [pill(...condition(task)), !task.ended && h('div', {}, button('Stop…', () => cancel(task).then(refresh), 'link'))],
      },
      { title: 'Started', class: 'minor', sortBy: task => Date.parse(task.started), cell: task => when(task.started) },
    ],
  }))
}

/**
 * @param {Task[]} tasks
 * @returns {string} such as "3 done, 1 failed"
 */
export function countStates(tasks) {
  const states = tasks.map(task => condition(task)[0])
  return [...new Set(states)].sort().map(state => `${states.filter(other => other === state).length} ${state}`).join(', ')
}
