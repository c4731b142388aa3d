// The dialogs that verify and restore copies.
import { call } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { atoll, plural } from '../../lib/format.js'
import { parseLimit } from '../../lib/quantity.js'
import { toast } from '../../lib/toast.js'
import { facts } from '../../lib/widgets.js'
import { redundancyField } from '../media/redundancy.js'
import { noteList } from './tasks.js'

/** @typedef {import('./types.js').Copy} Copy */
/** @typedef {import('../../lib/dialog.js').Field} Field */

/** @type {Field} */
const rateField = { name: 'rate', label: 'Rate limit', optional: true, placeholder: 'such as 50M', help: 'Per second and task.' }

/**
 * @param {Copy} copy
 * @returns {string} such as "disk1@3"
 */
export function copyLabel({ id, name, currentName = name, version }) {
  return currentName && version ? `${currentName}@${version}` : id
}

/**
 * @param {string} remote
 * @param {Copy} [copy] by default, all
 * @returns {Promise<boolean>}
 */
export function verify(remote, copy) {
  const subject = copy ? copyLabel(copy) : `all copies at ${remote}`
  return ask({
    title: `Verify ${subject}`,
    note: 'This checks that all objects exist and that the indexes are intact.',
    fields: [{ name: 'read', type: 'checkbox', label: 'Also download and check all data' }, rateField],
    button: 'Verify',
    run: async ({ read, rate }) => {
      await call('RemoteService/VerifyRemote', { remote, copy: copy?.id, read: Boolean(read), rate: await parseLimit('rate', rate) })
      toast(`Verifying ${subject}.`, atoll('remote verify', [remote, copy?.id], read && '--read', rate && ['--rate', rate]))
    },
  })
}

/** @returns {Promise<Field[]>} the fields that all restores have */
async function restoreFields() {
  const redundancy = await redundancyField()
  return [
    { name: 'versions', type: 'checkbox', label: 'Also restore earlier copies, as versions' },
    { ...redundancy, options: redundancy.options?.map(([value, text]) => [value, value ? text : 'As the original']) },
    rateField,
  ]
}

/**
 * Starts a restore. No task records what it left out or changed, so a dialog reports that.
 * @param {string} remote
 * @param {Record<string, string>} values of restoreFields
 * @param {Record<string, unknown> & {copies?: string[]}} selection the rest of the request
 * @param {Parameters<typeof import('../../lib/format.js').shell>} flags the same for the command line
 */
async function startRestore(remote, { versions, redundancy, rate }, selection, flags) {
  const { tasks = [], notes, omitted = 0, cluster = {} } = await call('RemoteService/RestoreFromRemote',
    { remote, ...selection, versions: Boolean(versions), redundancy, rate: await parseLimit('rate', rate) })
  const title = tasks.length > 0 ? `Restoring ${plural(tasks.length, 'medium', 'media')}` : 'No medium is being restored'
  toast(`${title}.`, atoll('remote restore', [remote, ...selection.copies ?? []], ...flags,
    versions && '--versions', redundancy && ['--redundancy', redundancy], rate && ['--rate', rate]))
  if (!notes && !cluster.id) return
  const failures = omitted + (cluster.omitted ?? 0)
  ask({
    title,
    body: [
      failures > 0 && h('p', { class: 'error' }, `The restore is incomplete: ${plural(failures, 'item')} could not be restored.`),
      facts([['Users', cluster.users?.join(', ')], ['Directories', cluster.directories], ['Rules (paused)', cluster.rules?.join(', ')]]),
      noteList(notes),
    ],
  })
}

/**
 * @param {string} remote
 * @param {Copy} copy
 * @returns {Promise<boolean>}
 */
export async function restoreCopy(remote, copy) {
  return ask({
    title: `Restore ${copyLabel(copy)}`,
    note: 'A restore creates a new medium and never overwrites one. To resume a failed restore, give the same name.',
    button: 'Restore',
    fields: [
      { name: 'name', label: 'Restore as', value: copy.currentName ?? copy.name },
      { name: 'holes', type: 'checkbox', label: 'Allow holes: damaged data read as zeros', advanced: !copy.damaged },
      ...await restoreFields(),
    ],
    run: ({ name, holes, ...values }) => startRestore(remote, values,
      { copies: [copy.id], newName: name, allowHoles: Boolean(holes) }, ['--as', name, holes && '--allow-holes']),
  })
}

/**
 * @param {string} remote
 * @param {Copy[]} copies all that the store has
 * @returns {Promise<boolean>}
 */
export async function restoreAll(remote, copies) {
  const clusters = [...new Set(copies.flatMap(copy => copy.source?.split('/')[0] || []))]
  return ask({
    title: `Restore everything from ${remote}`,
    note: 'This restores the media, users, access keys, settings, directories and rules that are missing here. The rules stay paused until you resume them.',
    button: 'Restore',
    fields: [
      clusters.length > 1 && { name: 'cluster', label: 'From cluster', options: ['', ...clusters].map(id => [id, id.slice(0, 8) || 'Any']) },
      { name: 'time', label: 'As of', type: 'datetime-local', optional: true, help: 'In your time zone. Leave it empty for the newest copies.' },
      { name: 'mediaOnly', type: 'checkbox', label: 'Restore only media' },
      ...await restoreFields(),
    ],
    run: ({ cluster, time, mediaOnly, ...values }) => {
      const at = time ? new Date(time).toISOString() : undefined
      return startRestore(remote, values, { all: true, cluster, at, mediaOnly: Boolean(mediaOnly) },
        ['--all', cluster && ['--from', cluster], at && ['--at', at], mediaOnly && '--media-only'])
    },
  })
}
