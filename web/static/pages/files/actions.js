// The dialogs that change files.
import { call, confirming, request, UserError } from '../../lib/api.js'
import { askForEach } from '../../lib/bulk.js'
import { ask } from '../../lib/dialog.js'
import { plural } from '../../lib/format.js'
import { toast } from '../../lib/toast.js'
import { fileURL, readEntries } from './gateway.js'
import { encodePath, fileCommand, hasEscapes, join, showPath } from './paths.js'

/** @typedef {import('./gateway.js').Entry} Entry */

/**
 * A directory of a file system, or of one of its versions.
 * @typedef {object} Place
 * @property {string} medium
 * @property {string} version its number, or "" for the current state
 * @property {string} name NAME or NAME@VERSION, as the user wrote it
 * @property {string} source NAME or NAME@NUMBER, for requests
 * @property {string} path
 * @property {string} [remote] is set for a copy, whose medium need not exist here
 * @property {string} [title] is shown instead of a copy's name
 * @property {import('../../lib/permissions.js').Permissions} [permissions] those for the medium; a copy has none
 */

/** @param {Entry} entry */
const label = entry => showPath(entry.path) + (entry.type === 'dir' ? '/' : '')

/** @param {Entry[]} entries */
const subject = entries => entries.length === 1 ? label(entries[0]) : plural(entries.length, 'item')

/**
 * @param {string} name as typed
 * @returns {string} encoded
 */
function checkName(name) {
  if (name.includes('/') || name === '.' || name === '..') throw new UserError('A name cannot contain "/", or be "." or "..".')
  return encodePath(name)
}

/**
 * @param {Place} place
 * @returns {Promise<boolean>}
 */
export function makeDirectory({ medium, path }) {
  return ask({
    title: 'New directory',
    button: 'Create',
    fields: [{ name: 'name', label: 'Name' }],
    run: async ({ name }) => {
      const directory = join(path, checkName(name))
      await request('MKCOL', fileURL(medium, directory))
      toast(`Created ${name}/.`, fileCommand(['fs', 'mkdir'], [medium, directory]))
    },
  })
}

/**
 * @param {Place} place
 * @param {Entry} entry
 * @returns {Promise<boolean>}
 */
export function renameEntry({ medium, path }, entry) {
  return ask({
    title: `Rename ${label(entry)}`,
    button: 'Rename',
    fields: [{ name: 'name', label: 'New name', value: showPath(entry.path) }],
    run: async ({ name }) => {
      if (name === showPath(entry.path)) return
      const from = join(path, entry.path)
      const typed = checkName(name)
      const to = join(path, hasEscapes(entry.path) ? typed.replace(/%5Cx([0-9A-F]{2})/g, '%$1') : typed)
      await request('MOVE', fileURL(medium, from), { headers: { Destination: fileURL(medium, to), Overwrite: 'F' } })
      toast(`Renamed ${label(entry)} to ${name}.`, fileCommand(['fs', 'mv'], [medium, from], [medium, to]))
    },
  })
}

/**
 * @param {Place} place
 * @param {Entry[]} entries
 */
export async function deleteEntries({ medium, path }, entries) {
  const directories = entries.some(entry => entry.type === 'dir')
  const deleted = await askForEach({
    title: `Delete ${subject(entries)}?`,
    note: `${directories ? 'A directory is deleted with everything in it. ' : ''}Existing versions keep their copies.`,
    button: 'Delete',
    danger: true,
    items: entries,
    label,
    each: entry => request('DELETE', fileURL(medium, join(path, entry.path)) + (entry.type === 'dir' ? '?all' : '')),
  })
  if (deleted.length === 0) return
  toast(`Deleted ${subject(deleted)}.`,
    deleted.length === 1 ? fileCommand(['fs', 'rm', directories ? '-r' : ''], [medium, join(path, deleted[0].path)]) : undefined)
}

/**
 * Saves a file system as "atoll fs restore" does. The property keeps the version from becoming NAME@last.
 * @param {string} medium
 * @param {string} version from which files are about to be restored
 * @returns {Promise<string>} NAME@NUMBER
 */
async function saveBeforeRestore(medium, version) {
  try {
    const { versions } = await call('VersionService/CreateVersion',
      { media: [medium], memo: `before the restore of files from ${version}`, properties: { 'atoll.before-restore': 'true' } })
    return `${medium}@${versions[0].number}`
  } catch (error) {
    if (!(error instanceof UserError)) throw error
    throw new UserError(`Nothing was restored, because no version could be saved: ${error.message}`,
      { code: error.code, status: error.status, hint: 'choose "Discard the replaced files" to restore without one' })
  }
}

/** After any other error, a restore may still be running. */
const refusals = ['DENIED', 'EXIST', 'INVALID', 'NO_SPACE', 'CORRUPT', 'BUSY']

/**
 * Deletes the version that was saved for a refused restore, unless one of its paths has changed.
 * @param {string} medium
 * @param {string} saved NAME@NUMBER
 * @param {string[]} paths
 */
async function dropUnneeded(medium, saved, paths) {
  const number = saved.slice(medium.length + 1)
  try {
    for (const path of paths) {
      const changes = await readEntries(`${fileURL(medium, path)}?diff=${number}`).catch(error => {
        if (error instanceof UserError && error.code === 'NOT_EXIST') return { entries: [] }
        throw error
      })
      if (changes.entries.length > 0) throw new UserError('The restore has changed files.')
    }
    await call('VersionService/DeleteVersion', { name: saved })
  } catch (error) {
    if (!(error instanceof UserError)) throw error
    toast(`The state before the restore is saved as ${saved}.`)
  }
}

/**
 * Saves the current state as a version, and copies entries of an older one back to where they were.
 * @param {Place} place
 * @param {string} version
 * @param {Entry[]} entries
 */
export async function restoreEntries(place, version, entries) {
  const { medium, path } = place
  const source = `${medium}@${version}`
  let saved = ''
  let unrefused = 0 // These requests may have changed something.
  const restored = await askForEach({
    title: `Restore ${subject(entries)} from ${source}?`,
    note: `The current state of ${medium} is saved as a version first. Files of the same name are then replaced, and other files stay.`,
    fields: [{ name: 'discard', type: 'checkbox', label: 'Discard the replaced files: save no version' }],
    button: 'Restore',
    danger: true,
    items: entries,
    label,
    before: async ({ discard }) => {
      if (!discard && !saved) saved = await saveBeforeRestore(medium, version)
    },
    each: entry => confirming(async headers => {
      const file = join(path, entry.path)
      unrefused++
      try {
        return await request('COPY', fileURL(source, file), { headers: { Destination: fileURL(medium, file), ...headers } })
      } catch (error) {
        if (error instanceof UserError && (error.loss || refusals.includes(error.code))) unrefused--
        throw error
      }
    }),
  })
  if (saved && unrefused === 0) await dropUnneeded(medium, saved, entries.map(entry => join(path, entry.path)))
  if (restored.length === 0) return
  toast(`Restored ${subject(restored)} from ${source}.${saved && ` The state before is saved as ${saved}.`}`,
    restored.length === 1 ? fileCommand(['fs', 'restore', saved ? '' : '--discard'], [source, join(path, restored[0].path)]) : undefined)
}
