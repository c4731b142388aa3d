// A medium's figures and settings.
import { isBucket } from '../../lib/buckets.js'
import { copyLine } from '../../lib/copies.js'
import { h } from '../../lib/dom.js'
import { bytes, diskClasses, redundancy } from '../../lib/format.js'
import { mediumLink } from '../../lib/links.js'
import { isAdmin } from '../../lib/session.js'
import { button, facts, when } from '../../lib/widgets.js'
import { changeMinReplicas, changeQuota, changeRedundancy, resize, toggleBucket } from './edit.js'
import { changeLimits, describeLimits } from './limits.js'
import { changeSchedule, describeSchedule } from './schedule.js'

/** @typedef {import('../../lib/types.js').Medium} Medium */

/**
 * @param {string} parent NAME@VERSION, or the ID of a deleted medium
 * @returns {import('../../lib/dom.js').Leaf}
 */
export function parentLink(parent) {
  const [name, version] = parent.split('@')
  return version && !/^[0-9a-f]{16}$/.test(name) ? h('a', { href: mediumLink(name) }, parent) : 'a deleted medium'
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
   * @param {((medium: Medium) => Promise<boolean>) | false} dialog false if the user may not change it
   * @returns {[string, HTMLElement]}
   */
  const setting = (label, value, dialog) => {
    const change = !medium.granted && dialog && button('Edit', () => edit(dialog), 'link')
    if (change) change.ariaLabel = `Edit ${label.replace(/^[A-Z](?=[a-z])/, first => first.toLowerCase())}`
    return [label, h('div', { class: 'setting' }, h('span', { class: !value && 'soft' }, value || 'none'), change)]
  }
  const volume = medium.kind === 'volume'
  const minimum = medium.effectiveMinReplicas ? `${medium.effectiveMinReplicas}${medium.minReplicas ? '' : ', set by the cluster'}` : undefined
  return [h('h2', {}, 'Details'), facts([
    ['State', medium.incomplete && 'not restored in full yet; clients are refused'],
    volume && setting('Size', bytes(medium.sizeBytes), resize),
    ['Used', medium.mappedBytes && bytes(medium.mappedBytes)],
    setting('Redundancy', redundancy(medium.redundancy), changeRedundancy),
    setting('Minimum replicas', minimum, changeMinReplicas),
    ['Disk class', diskClasses(medium)],
    ['Compression', compressionLine(medium)],
    setting('Schedule', describeSchedule(medium.schedule), changeSchedule),
    ['Last copy', medium.remoteCopies?.map(copyLine)],
    setting('Quota', medium.quotaBytes && bytes(medium.quotaBytes), isAdmin() && changeQuota),
    volume && setting('Limits', describeLimits(medium), isAdmin() && changeLimits),
    medium.kind === 'fs' && setting('S3 bucket', isBucket(medium) ? 'yes' : 'no', toggleBucket),
    ['Owner', medium.owner],
    ['Primary', medium.server],
    ['Clone of', medium.parent && parentLink(medium.parent)],
    ['Description', medium.description],
    ['Created', when(medium.created)],
  ])]
}
