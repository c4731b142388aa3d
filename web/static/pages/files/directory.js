// The entries of one directory.
import { UserError } from '../../lib/api.js'
import { add, h } from '../../lib/dom.js'
import { bytes } from '../../lib/format.js'
import { filesLink, titleQuery } from '../../lib/links.js'
import { menuOf } from '../../lib/menu.js'
import { may } from '../../lib/permissions.js'
import { poller } from '../../lib/poll.js'
import { Table } from '../../lib/table.js'
import { attempt, button, card, pill, when } from '../../lib/widgets.js'
import { deleteEntries, makeDirectory, renameEntry, restoreEntries } from './actions.js'
import { acceptDrops } from './drop.js'
import { fileURL, maxEntries, readEntries } from './gateway.js'
import { readObjectVersions, showObjectVersions } from './objectversions.js'
import { join, showPath } from './paths.js'
import { upload } from './upload.js'

/** @typedef {import('./gateway.js').Entry} Entry */
/** @typedef {import('./actions.js').Place} Place */

/**
 * @param {Place} place
 * @param {Entry} entry
 */
function nameCell({ name, source, path, title, version }, entry) {
  const text = showPath(entry.path)
  const file = join(path, entry.path)
  if (entry.type === 'dir') return h('a', { class: 'directory', href: filesLink(name, file) + titleQuery(title) }, text + '/')
  if (entry.type === 'other') return [text, ' ', pill('special file')]
  return [
    h('a', { href: fileURL(source, file), target: '_blank', rel: 'noopener' }, text),
    entry.versioned && !version && [' ', Object.assign(pill('versioned'), { title: 'Only an S3 client can change or delete it.' })],
    entry.target && h('span', { class: 'soft' }, ' → ', entry.target),
  ]
}

/**
 * @param {Place} place
 * @param {() => Promise<void>} refresh
 * @param {() => boolean} versioned whether the file system has versions of objects
 * @returns {Table<Entry>}
 */
function entryTable(place, refresh, versioned) {
  const restore = (/** @type {Entry[]} */ entries) => restoreEntries(place, place.version, entries)
  const remove = (/** @type {Entry[]} */ entries) => deleteEntries(place, entries).then(refresh)
  const changeable = (/** @type {Entry} */ entry) => may(place, 'write') && !entry.versioned
  const bulkAction = place.version ? { label: 'Restore…', run: restore } : { label: 'Delete…', run: remove, danger: true }
  const actionsCell = (/** @type {Entry} */ entry) => {
    const download = `${fileURL(place.source, join(place.path, entry.path))}?download`
    return [
      entry.type === 'file' && h('a', { class: 'minor', href: download, download: true }, 'Download'),
      !!place.version && changeable(entry) && button('Restore…', () => restore([entry]), 'link'),
      menuOf(showPath(entry.path), [
        entry.type === 'file' && { label: 'Download', run: () => h('a', { href: download, download: true }).click() },
        entry.type === 'file' && versioned() && { label: 'Versions and lock…', run: () => showObjectVersions(place.source, join(place.path, entry.path)) },
        !place.version && changeable(entry) && { label: 'Rename…', run: () => renameEntry(place, entry).then(refresh) },
        !place.version && changeable(entry) && { label: 'Delete…', run: () => remove([entry]), danger: true },
      ]),
    ]
  }
  return new Table(/** @type {import('../../lib/table.js').TableOptions<Entry>} */ ({
    noun: ['item', 'items'],
    key: entry => entry.path,
    label: entry => showPath(entry.path),
    searchText: entry => showPath(entry.path),
    sort: 'Name',
    empty: place.version ? 'This directory was empty.' : `This directory is empty.${may(place, 'write') ? ' Drop files or folders here to upload them.' : ''}`,
    bulkActions: may(place, 'write') ? [{ ...bulkAction, applies: changeable }] : undefined,
    columns: [
      { title: 'Name', class: 'name', sortBy: entry => (entry.type === 'dir' ? 'd ' : 'f ') + showPath(entry.path), cell: entry => nameCell(place, entry) },
      { title: 'Size', class: 'number', sortBy: entry => entry.type === 'file' ? entry.size : -1, cell: entry => entry.type === 'file' && bytes(entry.size) },
      { title: 'Modified', class: 'minor', sortBy: entry => Date.parse(entry.time ?? ''), cell: entry => when(entry.time) },
      { title: 'Mode', class: 'minor', cell: entry => h('span', { class: 'soft mono' }, entry.mode) },
      { title: 'Actions', class: 'actions', cell: actionsCell },
    ],
  }))
}

/**
 * @param {HTMLElement} root
 * @param {HTMLElement} buttons in the page's head
 * @param {Place} place
 * @param {AbortSignal} signal
 */
export async function showDirectory(root, buttons, place, signal) {
  let versioned = false
  const probe = place.remote ? undefined : readObjectVersions(place.source, '', signal).catch(() => undefined) // The listing reports errors.
  const table = entryTable(place, () => refresh(), () => versioned)
  const notice = h('p', { class: 'banner warn', hidden: true })
  const listing = card(notice, table.element)
  root.append(listing)

  let missing = false
  const load = async () => {
    try {
      const { entries, truncated } = await readEntries(`${fileURL(place.source, place.path)}?list${place.version ? '' : '&versioned'}`, signal)
      versioned = !!(await probe)?.versioning
      table.setRows(entries)
      notice.textContent = `Only ${maxEntries.toLocaleString('en')} entries of this directory are shown.`
      notice.hidden = !truncated
      missing = false
    } catch (error) {
      // The page stays, so that the user can pick another version or go up.
      if (!(error instanceof UserError) || error.status !== 404) throw error
      notice.textContent = `There is no directory ${place.name}:/${showPath(place.path)}.`
      notice.hidden = false
      missing = true
    }
    table.element.hidden = missing
  }
  const { start, refresh } = poller(15, signal, load)
  await (place.version ? load() : start()) // a version does not change
  if ((await probe)?.versioning) add(buttons, h('a', { class: 'button', href: `${filesLink(place.name, place.path)}?deleted` }, 'Deleted objects'))
  if (place.version || missing || !may(place, 'write')) return

  const send = (/** @type {import('./upload.js').LocalFile[]} */ files) => upload(place, files).then(refresh)
  const picker = h('input', {
    type: 'file', multiple: true, hidden: true,
    onchange: () => {
      const files = [...picker.files ?? []].map(file => ({ file, path: file.name }))
      picker.value = '' // This lets the user choose the same files again.
      attempt(() => send(files))
    },
  })
  add(buttons, button('New directory…', () => makeDirectory(place).then(refresh)), button('Upload…', () => picker.click(), 'main'), picker)
  acceptDrops(listing, signal, send)
}
