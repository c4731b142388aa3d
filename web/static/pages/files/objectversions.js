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
 * @param {string} source NAME or NAME@NUMBER
 * @param {string} path "" asks only whether there is versioning
 * @param {AbortSignal} [signal]
 * @returns {Promise<{versioning: boolean, versions: ObjectVersion[], more?: boolean}>}
 */
export async function readObjectVersions(source, path, signal) {
  const response = await request('GET', `${fileURL(source, path)}?object-versions`, { signal })
  return response.json()
}

/** @param {ObjectVersion} version */
function item({ id, time, size, marker, mode, until, hold }) {
  return h('li', {},
    h('span', { class: 'mono' }, id), ' ', marker ? pill('delete marker') : bytes(size), ', ', when(time), ' ', !!hold && pill('legal hold'),
    !!until && h('div', { class: 'soft' }, `${mode} until ${dateTime(until)}`))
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
    note: `${more ? 'Only the newest are shown. ' : ''}An S3 client reads, locks and deletes them by their IDs.`,
    body: h('ul', { class: 'names' }, versions.map(item)),
  })
}
