// A medium's figures and settings.
import { isBucket } from '../../lib/buckets.js'
import { copyLine } from '../../lib/copies.js'
import { h } from '../../lib/dom.js'
import { bytes, dateTime, diskClasses, redundancy } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { may } from '../../lib/permissions.js'
import { button, facts, when } from '../../lib/widgets.js'
import { changeMinReplicas, changeQuota, changeRedundancy, resize, toggleBucket } from './edit.js'
import { changeLimits, describeLimits } from './limits.js'
import { changeSchedule, describeScheduleOf } from './schedule.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */

/**
 * @param {Medium} medium a clone, whose parent is NAME@VERSION or the ID of a deleted medium
 * @returns {import('../../lib/dom.js').Leaf}
 */
export function parentLink({ parent = '', parentReadable }) {
  const [name, version] = parent.split('@')
  if (parentReadable) return h('a', { href: mediumLink(name) }, parent)
  return version && !/^[0-9a-f]{16}$/.test(name) ? parent : 'a deleted medium'
}

/**
 * @param {Medium} medium
 * @returns {string | undefined}
 */
function compressionLine({ compress, compression }) {
  const state = compress ? 'on' : 'off'
  if (Number(compression?.savedBytes) > 0) return `${state}; saves ${bytes(compression?.savedBytes)} of ${bytes(compression?.plainBytes)}`
  return compress ? state : undefined
}

/**
 * @param {Medium} medium
 * @param {import('./page.js').Edit} edit
 * @returns {HTMLElement[]}
 */
export function details(medium, edit) {
  /**
   * @param {string} label
   * @param {string | undefined} value
   * @param {import('./edit.js').Dialog} dialog
   * @param {import('../../lib/permissions.js').Call} call the one that the dialog makes
   * @returns {[string, HTMLElement]}
   */
  const setting = (label, value, dialog, call) => {
    const change = may(medium, call) && button('Edit', () => edit(dialog), 'link')
    if (change) change.ariaLabel = `Edit ${label.replace(/^[A-Z](?=[a-z])/, first => first.toLowerCase())}`
    return [label, h('div', { class: 'setting' }, h('span', { class: !value && 'soft' }, value || 'none'), change)]
  }
  const volume = medium.kind === 'volume'
  const minimum = medium.effectiveMinReplicas ? `${medium.effectiveMinReplicas}${medium.minReplicas ? '' : ', set by the cluster'}` : undefined
  return [h('h2', {}, 'Details'), facts([
    ['State', medium.incomplete && 'not restored in full yet; clients are refused'],
    ['Access', medium.permissions?.readOnly && `read-only, because ${medium.permissions.readOnly}`],
    ['Public', medium.public && 'anyone can read or list some of it over S3'],
    volume && setting('Size', bytes(medium.sizeBytes), resize, 'ResizeVolume'),
    ['Used', medium.mappedBytes && bytes(medium.mappedBytes)],
    setting('Redundancy', redundancy(medium.redundancy), changeRedundancy, 'SetSettings'),
    setting('Minimum replicas', minimum, changeMinReplicas, 'SetSettings'),
    ['Disk class', diskClasses(medium)],
    ['Compression', compressionLine(medium)],
    setting('Schedule', describeScheduleOf(medium), changeSchedule, 'SetSchedule'),
    ['Last lock ends', medium.lockedUntil && dateTime(medium.lockedUntil)],
    ['Last copy', medium.remoteCopies?.map(copyLine)],
    setting('Quota', medium.quotaBytes && bytes(medium.quotaBytes), changeQuota, 'SetQuota'),
    volume && setting('Limits', describeLimits(medium), changeLimits, 'SetLimits'),
    medium.kind === 'fs' && setting('S3 bucket', isBucket(medium) ? 'yes' : 'no', toggleBucket, 'SetProperties'),
    ['Owner', medium.owner],
    ['Primary', medium.server],
    ['Clone of', medium.parent && parentLink(medium)],
    ['Description', medium.description],
    ['Created', when(medium.created)],
  ])]
}
