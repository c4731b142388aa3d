// The versions and locks of an object in a bucket with versioning.
import { request } from '../../lib/api.js'
import { ask } from '../../lib/dialog.js'
import { h } from '../../lib/dom.js'
import { bytes, dateTime } from '../../lib/format.js'
import { pill, when } from '../../lib/widgets.js'
import { fileURL } from './gateway.js'
import { showPath } from './paths.js'

/**
 * @typedef {object} ObjectVersion
 * @property {string} id
 * @property {string} time
 * @property {number} size
 * @property {boolean} [marker]
 * @property {'governance' | 'compliance'} [mode]
 * @property {string} [until]
 * @property {boolean} [hold]
 */

/**
 * @typedef {object} Versioning
 * @property {boolean} versioning
 * @property {boolean} [suspended]
 * @property {boolean} [object_lock]
 * @property {{mode: string, days?: number, years?: number}} [default_retention]
 */

/**
 * @param {string} source NAME or NAME@NUMBER
 * @param {string} path "" asks only whether there is versioning
 * @param {AbortSignal} [signal]
 * @returns {Promise<Versioning & {versions: ObjectVersion[], more?: boolean}>}
 */
export async function readObjectVersions(source, path, signal) {
  const response = await request('GET', `${fileURL(source, path)}?object-versions`, { signal })
  return response.json()
}

/**
 * @param {ObjectVersion} version
 * @param {number} index 0 for the newest
 */
function item({ id, time, size, marker, mode, until, hold }, index) {
  const locked = !!until && Date.parse(until) > Date.now()
  return h('li', {},
    h('div', { class: 'row' }, h('span', { class: 'mono' }, id),
      index === 0 && pill('latest', 'accent'), marker && pill('delete marker'), locked && pill('locked', 'warn'), hold && pill('legal hold', 'warn')),
    h('div', { class: 'soft' }, !marker && `${bytes(size)}, `, when(time), until && `; ${mode} until ${dateTime(until)}`))
}

/**
 * @param {string} source NAME or NAME@NUMBER
 * @param {string} path
 * @returns {Promise<boolean>}
 */
export async function showObjectVersions(source, path) {
  const { versions, more } = await readObjectVersions(source, path)
  return ask({
    title: `Versions of ${showPath(path)}`,
    note: `${more ? 'Only the newest are shown. ' : ''}An S3 client reads, locks and deletes them by their IDs.` +
      (versions[0]?.marker ? ' Deleting the marker brings the object back.' : ''),
    body: h('ul', { class: 'object-versions' }, versions.map(item)),
  })
}
