// The media that were removed and can still be restored.
import { call, pagesOf } from '../lib/api.js'
import { askForEach } from '../lib/bulk.js'
import { ask } from '../lib/dialog.js'
import { add, h } from '../lib/dom.js'
import { atoll, bytes, dateTime, plural } from '../lib/format.js'
import { menuOf } from '../lib/menu.js'
import { poller } from '../lib/poll.js'
import { isAdmin } from '../lib/session.js'
import { Table } from '../lib/table.js'
import { toast } from '../lib/toast.js'
import { button, card, pageHead, pill, when } from '../lib/widgets.js'
import { kinds } from './media/kinds.js'

/**
 * @typedef {object} TrashEntry
 * @property {string} id
 * @property {string} path
 * @property {import('../lib/types.js').Kind} kind
 * @property {string} removed
 * @property {string} [expires]
 * @property {string} [owner]
 * @property {string} [bytes]
 * @property {boolean} [protected]
 * @property {string} [lockedUntil]
 */

/** @param {TrashEntry[]} entries */
const subject = entries => entries.length === 1 ? entries[0].path : plural(entries.length, 'medium', 'media')

/** @param {TrashEntry} entry */
const purgeable = entry => !entry.protected && !entry.lockedUntil

/** @param {TrashEntry} entry */
function nameCell({ path, lockedUntil, protected: kept }) {
  return [
    path,
    lockedUntil && [' ', pill('locked', 'warn'), h('div', { class: 'soft' }, `It cannot be deleted before ${dateTime(lockedUntil)}.`)],
    kept && !lockedUntil && [' ', pill('protected', 'warn'), h('div', { class: 'soft' }, 'To delete it, restore it and unprotect its versions.')],
  ]
}

/** @param {TrashEntry} entry */
function restoreOne({ id, path }) {
  return ask({
    title: `Restore ${path}`,
    button: 'Restore',
    fields: [{ name: 'name', label: 'Name', value: path }],
    run: async ({ name }) => {
      const restored = await call('TrashService/RestoreTrash', { id, newPath: name === path ? '' : name.trim() })
      toast(`Restored ${restored.path}.`, atoll('trash restore', [id], name !== path && ['--as', restored.path]))
    },
  })
}

/** @param {TrashEntry[]} entries */
async function restoreAll(entries) {
  const restored = await askForEach({
    title: `Restore ${subject(entries)}?`,
    button: 'Restore',
    items: entries,
    label: entry => entry.path,
    each: ({ id }) => call('TrashService/RestoreTrash', { id }),
  })
  if (restored.length > 0) toast(`Restored ${subject(restored)}.`)
}

/** @param {TrashEntry[]} entries */
async function purge(entries) {
  const purged = await askForEach({
    title: `Permanently delete ${subject(entries)}?`,
    note: 'The data and all versions are lost. This cannot be undone.',
    button: 'Delete permanently',
    danger: true,
    items: entries,
    label: entry => entry.path,
    each: ({ id }) => call('TrashService/PurgeTrash', { id }),
  })
  if (purged.length > 0) toast(`Permanently deleted ${subject(purged)}.`)
}

/** @type {import('../lib/types.js').Page} */
export async function trashPage({ root, signal }) {
  const noun = (/** @type {TrashEntry} */ entry) => kinds[entry.kind].noun
  const table = new Table(/** @type {import('../lib/table.js').TableOptions<TrashEntry>} */ ({
    noun: ['medium', 'media'],
    key: entry => entry.id,
    label: entry => entry.path,
    searchText: entry => `${entry.path} ${noun(entry)} ${entry.owner ?? ''}`,
    sort: 'Removed',
    descending: true,
    empty: [h('h2', {}, 'The trash is empty'), h('p', {}, 'Removed volumes, file systems and databases stay here, by default for a day.')],
    bulkActions: [
      { label: 'Restore…', run: entries => restoreAll(entries).then(refresh) },
      { label: 'Delete permanently…', run: entries => purge(entries).then(refresh), applies: purgeable, danger: true },
    ],
    columns: [
      { title: 'Name', class: 'name', sortBy: entry => entry.path, cell: nameCell },
      { title: 'Kind', class: 'minor', sortBy: noun, cell: noun },
      isAdmin() && { title: 'Owner', class: 'minor', sortBy: entry => entry.owner ?? '', cell: entry => entry.owner },
      { title: 'Holds', class: 'number minor', sortBy: entry => Number(entry.bytes ?? 0), cell: entry => entry.bytes && bytes(entry.bytes) },
      { title: 'Removed', class: 'minor', sortBy: entry => Date.parse(entry.removed), cell: entry => when(entry.removed) },
      { title: 'Expires', sortBy: entry => entry.expires ?? 'never', cell: entry => when(entry.expires) ?? 'never' },
      {
        title: 'Actions', class: 'actions',
        cell: entry => [
          button('Restore…', () => restoreOne(entry).then(refresh), 'link'),
          menuOf(entry.path, [purgeable(entry) && { label: 'Delete permanently…', run: () => purge([entry]).then(refresh), danger: true }]),
        ],
      },
    ],
  }))
  add(root, pageHead('Trash'), card(table.element))
  const { start, refresh } = poller(10, signal, async () => {
    const entries = []
    for await (const page of pagesOf('TrashService/ListTrash', {}, signal)) entries.push(...page.entries ?? [])
    table.setRows(entries)
  })
  await start()
}
