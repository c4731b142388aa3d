// What changed below a directory since a version.
import { add, h } from '../../lib/dom.js'
import { bytes } from '../../lib/format.js'
import { may } from '../../lib/permissions.js'
import { Table } from '../../lib/table.js'
import { button, card, pill } from '../../lib/widgets.js'
import { restoreEntries } from './actions.js'
import { compareFile } from './compare.js'
import { fileURL, maxEntries, readEntries } from './gateway.js'
import { join, showPath } from './paths.js'

/** @typedef {import('./gateway.js').Entry} Entry */

/** @type {Record<string, import('../../lib/widgets.js').Tone>} */
const tones = { added: 'ok', removed: 'bad', modified: 'warn' }

/**
 * @param {HTMLElement} root
 * @param {import('./actions.js').Place} place
 * @param {string} since a version
 * @param {AbortSignal} signal
 */
export async function showChanges(root, place, since, signal) {
  const actionsCell = (/** @type {Entry} */ change) => [
    change.what === 'modified' && change.type === 'file' &&
      button('Compare', () => compareFile(`${place.medium}@${since}`, place.source, join(place.path, change.path), signal), 'link'),
    // Restoring a directory for its attributes would also overwrite the files in it.
    may(place, 'write') && change.what !== 'added' && !(change.what === 'attributes' && change.type === 'dir') &&
      button('Restore…', () => restoreEntries(place, since, [change]).then(load), 'link'),
  ]
  const table = new Table(/** @type {import('../../lib/table.js').TableOptions<Entry>} */ ({
    noun: ['change', 'changes'],
    key: change => `${change.what} ${change.path}`,
    searchText: change => `${showPath(change.path)} ${change.what}`,
    sort: 'Path',
    empty: `Nothing has changed here since version ${since}.`,
    columns: [
      { title: 'Change', sortBy: change => change.what ?? '', cell: ({ what = '' }) => pill(what, tones[what]) },
      {
        title: 'Path', class: 'name', sortBy: change => showPath(change.path),
        cell: change => (showPath(change.path) || '.') + (change.type === 'dir' ? '/' : ''),
      },
      { title: 'Size', class: 'number minor', sortBy: change => change.size, cell: change => change.type === 'file' && bytes(change.size) },
      { title: 'Actions', class: 'actions', cell: actionsCell },
    ],
  }))
  const notice = h('p', { class: 'banner warn', hidden: true }, `Only ${maxEntries.toLocaleString('en')} changes are shown.`)
  const load = async () => {
    const { entries, truncated } = await readEntries(`${fileURL(place.source, place.path)}?diff=${encodeURIComponent(since)}`, signal)
    table.setRows(entries)
    notice.hidden = !truncated
  }
  add(root, card(notice, table.element))
  await load()
}
